//! The shard manager's replicated state, as a pure value.
//!
//! Group 0 of a cluster is its shard manager. Its log holds [`Command`]s, its replicas apply them to a
//! [`State`], and all other nodes keep a copy. The state lists the nodes, the groups and their replicas, the
//! desired and the actual owner of each slot, and the orders that close the gap. The cluster never needs it
//! in order to serve: the log of a slot's or replica's own group decides what happens to it, and the manager
//! only records that, on evidence.
//!
//! ```text
//! operators ─ Join, Leave, Assign ─► numbered configs: the desired map
//!                                        │ differs
//!                     next_commands ─► OpenMove ─► an order to the source ─► both groups' logs
//!                                        ▲                                        │ proof
//!             the actual map ◄───────────┴──────────────── CloseMove ◄────────────┘
//!
//! nodes ─ RegisterNode, ReportDead ─► who may hold replicas
//!                                        │ lacks, surplus, uneven
//!                     next_commands ─► ChangeReplicas ─► orders, one at a time ─► nodes, groups
//!                                        ▲                                        │ evidence
//!            replicas of each group ◄────┴─────────────── CloseOrder ◄────────────┘
//! ```
//!
//! To use this crate:
//!
//! 1. Begin with [`State::initial`], the same plan on every node, or with a snapshot ([`State::decode`]).
//! 2. Apply entries by [`State::apply`], in order. It is deterministic and cannot fail; compare
//!    [`State::hash`] at checkpoints.
//! 3. As primary, propose the result of [`next_commands`] whenever the state has changed, and periodically.
//!    If that is empty, query the [`Balancer`]. Keep the nodes' unlogged reports in a [`ReportedState`].
//! 4. As primary of any group, carry out [`State::orders_for`] it by rising number, write the highest into
//!    the group's log, refuse lower ones, and propose [`Command::CloseOrder`] with the committed outcome.
//!    Moves have an order to begin them and are closed by [`Command::CloseMove`].
//! 5. As a node, carry out [`State::orders_for_node`]: nothing else ever creates or deletes a replica.
//! 6. Show clients [`State::owners`]. A cached encoding stays valid until [`State::epoch`] changes.
//!
//! Commands from operators and tools carry a sequence number ([`Request::once`]), so that a retry is applied
//! only once.
//!
//! ```
//! use kvorum_base::{ClusterId, GroupId, Index, NodeId, ReplicaId};
//! use kvorum_manager::*;
//!
//! let address = |port| Address { host: "10.0.0.1".to_owned(), port };
//! let node = PlannedNode {
//!     directory: 0x5eed,
//!     addresses: Addresses {
//!         client: address(7001),
//!         replica: address(7051),
//!         peer: address(7101),
//!         http: address(7201),
//!         labels: Vec::new(),
//!     },
//!     capacity: Capacity::default(),
//! };
//! let group = |replica, name: &str| PlannedGroup {
//!     name: name.to_owned(),
//!     replicas: [(ReplicaId(replica), NodeId(1))].into(),
//!     preferred: None,
//!     wanted: 1,
//! };
//! let mut state = State::initial(&Plan {
//!     cluster: ClusterId(7),
//!     slot_count: 16384,
//!     last_shard_may_leave: false,
//!     settings: Settings::default(),
//!     nodes: [(NodeId(1), node)].into(),
//!     manager: group(1, "manager"),
//!     shards: [(GroupId(1), group(2, "one"))].into(),
//! })?;
//!
//! // A second shard joins: half of the slots should be there now, and are not yet.
//! let two = NewShard { name: "two".to_owned(), nodes: vec![NodeId(1)], wanted: 1 };
//! let reply = state.apply(Index(1), &Command::Join { shards: vec![two] }.into());
//! assert_eq!(reply, Reply::Joined { config: ConfigNumber(2), groups: vec![GroupId(2)] });
//! assert_eq!(state.newest().slots_of(GroupId(2)).len(), 8192);
//! assert_eq!(state.slots_of(GroupId(2)).len(), 0);
//!
//! // A node gets the order to create its replica. Once that is done, slots can move.
//! let (order, _) = state.orders_for_node(NodeId(1)).next().expect("one order");
//! let made = Command::CloseOrder { order, outcome: Outcome::Created };
//! assert_eq!(state.apply(Index(2), &made.into()), Reply::Done);
//! let plan = next_commands(&state, &ReportedState::default());
//! assert_eq!(state.apply(Index(3), &plan[0].clone().into()), Reply::MoveOpened(MoveId(3)));
//!
//! // Only evidence from the target's log makes the target the owner of the slots.
//! let evidence = Evidence::Received { by: GroupId(2), at: Index(40) };
//! state.apply(Index(4), &Command::CloseMove { id: MoveId(3), evidence }.into());
//! assert_eq!(state.slots_of(GroupId(2)).len(), 64);
//! # Ok::<(), Refusal>(())
//! ```
//!
//! # Where to read
//!
//! - [`config`], `rebalance.rs`: the desired owner of each slot; [`maps`], `moving.rs`: the actual owner;
//! - [`nodes`], `registry.rs`; [`shards`], `replicas.rs`; [`orders`];
//! - `together.rs`, `co_access.rs`: slots that are used together, and so kept on one shard;
//! - `recovery.rs`: forced recovery, when a majority is lost for good;
//! - [`command`], [`reply`], `state.rs`: input, output, and the whole state;
//! - `plan.rs`, `placement.rs`, `primaries.rs`: the next commands to propose, from state and [`reported`];
//! - `balancer/`: steps for memory, ordered ranges and load (`load.rs`); `balancing.rs`: what they placed;
//! - `check.rs`: the invariants; `codec.rs`, `layout.rs`: the bytes; [`limits`].
//!
//! # Not built
//!
//! Weights that an operator gives to nodes or shards. Users are rows of the catalog, not of this state. The
//! code with which a group carries out an order is not in this crate.

mod balancer;
mod balancing;
mod check;
mod co_access;
mod codec;
pub mod command;
pub mod config;
mod initial;
mod issuers;
mod layout;
pub mod limits;
mod load;
pub mod maps;
mod moving;
pub mod nodes;
mod numbers;
pub mod orders;
mod placement;
mod plan;
mod primaries;
mod rebalance;
mod recovery;
mod registry;
mod replicas;
pub mod reply;
pub mod reported;
mod room;
mod runs;
mod sharding;
pub mod shards;
mod state;
mod together;
mod zones;

pub use balancer::{Balancer, Range, Ranges, Verdict};
pub use balancing::{Action, BalanceMode, Balancing, Cause, PlacedPrimary, Step};
pub use codec::{VERSION, fuzz};
pub use command::{Command, NewShard, Request, Settings, ShardRef, Witness};
pub use config::{Config, Configs, Founding, NoConfig};
pub use initial::{Plan, PlannedGroup, PlannedNode};
pub use load::{HotKey, HotSlot, NodeLoad, Requests, ShardLoad, Work};
pub use maps::{Evidence, Move, Owned};
pub use nodes::{Address, Addresses, Capacity, Health, Node, NodeState};
pub use numbers::{ConfigNumber, IssuerId, MoveId, OrderNumber};
pub use orders::{Addressee, Order, Outcome, Task};
pub use placement::place;
pub use plan::{next_commands, wait_for_room};
pub use primaries::preferred_primaries;
pub use rebalance::{rebalance, shares};
pub use recovery::Recovery;
pub use reply::{Refusal, Reply};
pub use reported::{Phase, Primary, Progress, ReportedState};
pub use room::reported_slot_bytes;
pub use runs::{SlotRuns, SlotTable};
pub use shards::{Change, MANAGER, Members, Replica, Role, Shard, Stage};
pub use state::State;
pub use together::{Bundle, Mode, Reason, Together};
pub use zones::{HOST_BYTES_MAX, count_vital_domains, far_apart};
