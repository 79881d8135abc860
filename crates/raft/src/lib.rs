//! Consensus for one group: Raft as a pure state machine.
//!
//! A group of replicas keeps one log of entries in one order. An entry that a majority has on disk is
//! *committed*: it survives the crash of a minority, a power cut of all and any partition, and every replica
//! applies the same entries in the same order. This crate elects the leader and decides what is committed. It
//! has no socket, file, thread, clock or randomness of its own, and only the caller interprets commands.
//!
//! # The contract
//!
//! All input comes through the methods of [`Raft`]: messages by [`Raft::step`], time by [`Raft::tick`],
//! commands by [`Raft::propose`], finished syncs by [`Raft::persisted`]. All output is [`Effect`]s, fetched
//! by [`Raft::effects`] and carried out in order. The caller
//!
//! - writes the records of [`Effect::Persist`] in order, and reports the highest durable sequence number
//!   whenever it likes: in the next turn, or a hundred calls later;
//! - sends each [`Effect::Send`] immediately; messages may be lost, duplicated, delayed and reordered;
//! - applies entries up to [`Raft::commit`] and reports it by [`Raft::applied_to`];
//! - has a durable snapshot of its state before it drops entries by [`Raft::compact`], and never adopts a
//!   snapshot that is ahead of its log on disk ([`Raft::may_count_snapshot`]).
//!
//! The caller cannot send a promise before its sync. A vote, an acknowledgement and the leader's own share in
//! a commit wait inside until their data is durable, and every message waits until its term is
//! (`promises.rs`). A leader sends entries without waiting for its own disk: they promise nothing, and two
//! followers are a majority of three without the leader.
//!
//! # The protocol
//!
//! Time is cut into *terms*, each with at most one leader, since a replica votes once in a term and a
//! leader needs a majority. A follower that hears no leader for an election timeout, drawn anew each
//! time, first asks whether it would win (*pre-vote*), and only then moves to a new term and asks for
//! votes. A vote goes only to a log that is at least as complete as the voter's, so a leader always
//! has everything that is committed (`election.rs`).
//!
//! The leader appends commands to its log and replicates them. Each append names the preceding entry. A
//! follower that lacks that entry refuses, and says where the logs may agree, term by term rather than entry
//! by entry. Once they agree, appends are pipelined within a window (`progress.rs`, `replication.rs`,
//! `following.rs`). An entry is committed when a majority has synced it *and* it is of the leader's own term,
//! or precedes such an entry. So a new leader begins with an empty entry.
//!
//! Reads need neither entry nor clock: the leader gives a batch of them a fresh number, and runs them when a
//! majority has answered heartbeats with it (`read_index.rs`). A leader that loses its majority steps down. A
//! leader can also transfer the leadership (`transfer.rs`).
//!
//! Members change while the group works. Learners receive the log and do not vote. Voters change through
//! joint consensus, in which every decision needs both majorities, and which the leader ends by itself
//! (`membership.rs`). A follower whose next entry is no longer in memory gets it from the caller's disk
//! (`backlog.rs`), or else gets a snapshot, which the caller cuts into chunks (`snapshot.rs`). If a majority
//! is lost for good, an operator can make one replica continue alone (`recovery.rs`).
//!
//! # A write, step by step
//!
//! 1. The caller encodes an entry for [`Raft::next_index`] and [`Raft::term`] and proposes it.
//! 2. `Persist` and a `Send` per follower leave together; the bytes are shared, never copied.
//! 3. A follower checks that the entry fits its log, emits its own `Persist`, and holds its reply back.
//! 4. The follower's caller reports `persisted`, and the reply is sent.
//! 5. The leader counts it; with a majority [`Raft::commit`] rises, and the caller applies.
//! 6. Followers learn the commit index from the next append, or from a heartbeat a tick later.
//!
//! # Caveats
//!
//! - A replica that has lost any data reported as durable must never come back under its id: it has forgotten
//!   votes or acknowledgements. This crate cannot detect that.
//! - [`Restored`] must be durable before [`Raft::new`]. Data read back from the page cache may not be.
//! - A replica with a damaged state and an intact log votes and acknowledges, also while it receives a
//!   snapshot, but does not campaign ([`Raft::state_lost`]). If its log is the only complete one, an operator
//!   has to give it a state first.
//! - A snapshot's membership is that of its index, not the newest ([`Raft::membership_at`]).
//! - The caller must authenticate senders as replicas of the group. Malformed messages are ignored and never
//!   stop a replica, but lies are believed: this is not Byzantine consensus.
//!
//! # Not built
//!
//! Sections of Ongaro's thesis: leases that answer reads by the clock (6.4.1); reads at a follower by
//! itself (6.4; the caller can ask the leader for a confirmed index); single-server membership changes
//! (4.1; the joint phase of 4.3 does all); witnesses that vote and hold no state; changing a voter into a
//! learner. Batching of commands into entries is the caller's: one proposal is one entry here.
//!
//! # How it is tested
//!
//! [`Raft::check`] asserts the invariants after every step of every test. `testscripts/` are readable
//! scenarios, and `tests/it/paper.rs` follows the Raft paper. `tests/it/walk.rs` takes random steps and
//! compares all replicas; with the feature `planted` it must find each planted bug.

mod backlog;
pub mod bugs;
mod check;
mod config;
mod effect;
mod election;
mod following;
mod log;
mod membership;
mod message;
mod progress;
mod promises;
mod propose;
mod quorum;
mod raft;
mod read_index;
mod recovery;
mod replication;
mod snapshot;
mod transfer;
mod types;

pub use check::{FlowName, PeerStatus, RoleName, Status};
pub use config::{Config, Restored};
pub use effect::{Effect, Persist, PersistSeq};
pub use membership::{MembershipRefused, Target};
pub use message::{AppendOutcome, Body, Chunk, Message, NO_CHUNK, SnapshotId};
pub use raft::{NotLeader, ProposeRefused, Raft};
pub use recovery::{RecoveryRefused, TERMS_SKIPPED};
pub use transfer::TransferRefused;
pub use types::{Entry, HardState, Membership, Payload};
