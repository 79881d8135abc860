//! Whoever takes part in a slot move may die at any moment of it: nothing is lost, done twice or stuck.
//!
//! One move of one slot, with clerks that append to its keys and to others all the time. Each test is a
//! *moment* of the move, seen in the logs and states of those who take part; at that moment, in turn, the
//! source's primary dies, the target's, the shard manager's, or all servers lose their power at once; or an
//! operator asks to cancel the move. Then all come back, and the slots must get where they are wanted, with
//! every append there exactly once.
//!
//! | moment | what the logs say |
//! |---|---|
//! | ordered | the manager has opened the move, the source knows nothing of it |
//! | sending | the source streams, and some of it is staged at the target |
//! | sealing | the entry that seals is in the source's log, and not applied: it may be overwritten |
//! | sealed | the source serves the slot no more, the target does not yet |
//! | received | the target serves; the source was not told |
//! | unclosed | the source has dropped what it gave; the manager does not know that the move is over |
//! | undropped | the manager has closed the move; the source does not know, since it was cut off |

use std::cell::Cell;
use std::time::Duration;

use kvorum_base::{GroupId, MoveId, Slot};
use kvorum_manager::{Command, MANAGER, ShardRef, SlotRuns};
use kvorum_node::Node;
use kvorum_node::format::entry::{Content, content};
use kvorum_node::format::moves::MoveEntry;
use kvorum_node::inspect::Inspection;
use kvorum_shard::moves::Ended;
use kvorum_sim::labs::shard_ground::name_of;
use kvorum_sim::labs::shard_work::Table;
use kvorum_sim::labs::shards::{Leaving, ShardCluster, ShardSetup, run_sharded};
use kvorum_sim::on_seeds;
use kvorum_sim::world::ms;

const SEEDS: u64 = 2;
const SHARDS: u16 = 4;
/// In every slot.
const KEYS: usize = 6;
const VALUE_BYTES: usize = 1000;
/// So much that a slot is not sealed at once (`MOVE_SEAL_BYTES`).
const LONG_VALUE_BYTES: usize = 60_000;
const SOURCE: usize = 0;
const TARGET: usize = 1;
/// A step of a move takes a sync at least, which is longer.
const POLL_EVERY: Duration = Duration::from_micros(20);
/// How long somebody is dead: long enough for another primary to go on.
const DEAD: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Moment {
    Ordered,
    Sending,
    Sealing,
    Sealed,
    Received,
    Unclosed,
    Undropped,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Blow {
    SourceDies,
    TargetDies,
    ManagerDies,
    AllLosePower,
    Cancelled,
}

const BLOWS: [Blow; 5] = [
    Blow::SourceDies,
    Blow::TargetDies,
    Blow::ManagerDies,
    Blow::AllLosePower,
    Blow::Cancelled,
];

/// The group that the shard manager knows a lab's group by.
fn id_of(group: usize) -> GroupId {
    GroupId(1 + group as u64)
}

/// What a look into the replica of a group that has applied most says.
fn newest<T>(
    shards: &ShardCluster,
    group: usize,
    look: impl Fn(&Inspection<'_>) -> T,
) -> Option<T> {
    let hosts = shards.cluster().hosts();
    let replicas = shards.ground().servers_of(group).filter_map(|server| {
        let inspect = |node: &Node| {
            let inspection = node.inspect(id_of(group))?;
            let applied = inspection.summary?.applied();
            Some((applied, look(&inspection)))
        };
        hosts[server].with_node(inspect).flatten()
    });
    replicas
        .max_by_key(|(applied, _)| *applied)
        .map(|(_, found)| found)
}

/// The server that leads a group.
fn primary(shards: &ShardCluster, group: GroupId) -> Option<usize> {
    let hosts = shards.cluster().hosts();
    let term = |server: &usize| {
        let look = |node: &Node| {
            let raft = node.inspect(group)?.raft;
            raft.is_leader().then(|| raft.term())
        };
        hosts[*server].with_node(look).flatten()
    };
    let leaders = (0..shards.size()).filter(|server| term(server).is_some());
    leaders.max_by_key(term)
}

/// Whether this group's primary has an entry about a move in its log that is not applied.
fn is_ahead(
    shards: &ShardCluster,
    group: usize,
    is_looked_up: impl Fn(&MoveEntry<'_>) -> bool,
) -> bool {
    let Some(primary) = primary(shards, id_of(group)) else {
        return false;
    };
    let look = |node: &Node| {
        let raft = node.inspect(id_of(group))?.raft;
        let mut ahead = raft.entries(raft.applied().next()..=raft.last_index());
        Some(ahead.any(|entry| match content(entry) {
            Content::Move(entry) => is_looked_up(&entry),
            _ => false,
        }))
    };
    let hosts = shards.cluster().hosts();
    hosts[primary].with_node(look).flatten().unwrap_or_default()
}

impl Moment {
    fn is_now(self, shards: &ShardCluster, id: MoveId) -> bool {
        let is_open = shards.state().moves().contains_key(&id);
        let of_source = |look: &dyn Fn(&Inspection<'_>) -> bool| {
            newest(shards, SOURCE, look).unwrap_or_default()
        };
        let outgoing = |is_sealed: bool| {
            of_source(&|source| {
                let out = source.moves.and_then(|moves| moves.outgoing.get(&id));
                out.is_some_and(|out| out.sealed.is_some() == is_sealed)
            })
        };
        let is_dropped = || {
            of_source(&|source| {
                let ended = source.moves.and_then(|moves| moves.ended.get(&id));
                ended == Some(&Ended::Dropped)
            })
        };
        let of_target = |look: &dyn Fn(&Inspection<'_>) -> bool| {
            newest(shards, TARGET, look).unwrap_or_default()
        };
        let is_received = of_target(&|target| {
            let ended = target.moves.and_then(|moves| moves.ended.get(&id));
            ended == Some(&Ended::Received)
        });
        match self {
            Self::Ordered => is_open && !outgoing(false) && !outgoing(true) && !is_dropped(),
            Self::Sending => {
                let is_staging = of_target(&|target| {
                    let into = target.moves.and_then(|moves| moves.incoming.get(&id));
                    into.is_some_and(|into| into.next > 0)
                });
                outgoing(false) && is_staging
            }
            Self::Sealing => {
                let seals = |entry: &MoveEntry<'_>| match entry {
                    MoveEntry::Sealed { id: other, .. } => *other == id,
                    _ => false,
                };
                outgoing(false) && is_ahead(shards, SOURCE, seals)
            }
            Self::Sealed => outgoing(true) && !is_received,
            Self::Received => outgoing(true) && is_received,
            Self::Unclosed => is_dropped() && is_open,
            Self::Undropped => outgoing(true) && is_received && !is_open,
        }
    }

    /// Waits for this moment of a move that was just ordered.
    async fn arrive(self, shards: &ShardCluster, id: MoveId) {
        if self == Self::Undropped {
            // The target cannot tell the source what it is about to decide, only the manager.
            let receives = |entry: &MoveEntry<'_>| match entry {
                MoveEntry::Received(whole) => whole.id == id,
                _ => false,
            };
            wait_for(shards, self, || is_ahead(shards, TARGET, receives)).await;
            let source = shards.ground().servers_of(SOURCE);
            shards.partition(|server| source.contains(&server));
        }
        wait_for(shards, self, || self.is_now(shards, id)).await;
    }

    fn value_bytes(self) -> usize {
        match self {
            Self::Sending => LONG_VALUE_BYTES,
            _ => VALUE_BYTES,
        }
    }
}

async fn wait_for(shards: &ShardCluster, moment: Moment, has_come: impl Fn() -> bool) {
    let begun = shards.world().now();
    while !has_come() {
        let waited = shards.world().now() - begun;
        assert!(waited < Duration::from_secs(20), "{moment:?} never came");
        shards.sleep(POLL_EVERY).await;
    }
}

impl Blow {
    async fn strike(self, shards: &ShardCluster, id: MoveId) {
        let struck: Vec<usize> = match self {
            Self::SourceDies => primary(shards, id_of(SOURCE)).into_iter().collect(),
            Self::TargetDies => primary(shards, id_of(TARGET)).into_iter().collect(),
            Self::ManagerDies => primary(shards, MANAGER).into_iter().collect(),
            Self::AllLosePower => shards.all(),
            Self::Cancelled => {
                shards.connect_all();
                let cancel = Command::CancelMove { id };
                // Refused if it is over: that is an answer too.
                let _ = shards.operator().order(cancel).await;
                return;
            }
        };
        assert!(!struck.is_empty(), "nobody leads");
        for server in &struck {
            shards.shut_down(*server);
        }
        shards.sleep(DEAD).await;
        shards.start_servers(struck);
        // A replica says nothing about its state before it knows what of its log is decided.
        shards.sleep(DEAD).await;
    }
}

/// Moves one slot, strikes at this moment, and says whether the slot stayed where it was.
async fn play(shards: &ShardCluster, moment: Moment, blow: Blow) -> bool {
    let named = (0..usize::from(SHARDS) * KEYS).map(|number| {
        let shard = number % usize::from(SHARDS);
        (shard as u16, number.to_string())
    });
    let table = Table::new(shards, named);
    let clerk = shards.clerk(&shards.all());
    table.put_all(&clerk, moment.value_bytes()).await;
    let slot = *(shards.owned_by(SOURCE).iter().next()).expect("the source has slots");
    let working = table.keep_appending(10, ms(20));

    let wish = Command::Assign {
        slots: SlotRuns::of_slots([Slot(slot)]),
        shard: ShardRef::Name(name_of(TARGET)),
    };
    let _ = shards.operator().order(wish).await;
    let open = || shards.state().moves().keys().next().copied();
    wait_for(shards, Moment::Ordered, || open().is_some()).await;
    let id = open().expect("a move is open");
    moment.arrive(shards, id).await;
    blow.strike(shards, id).await;

    shards.settle().await;
    working.end().await;
    table.check_all(&clerk).await;
    let stayed = shards.owned_by(SOURCE).contains(&slot);
    assert_ne!(stayed, shards.owned_by(TARGET).contains(&slot));
    stayed
}

fn each_blow_at(moment: Moment) {
    let cancelled = Cell::new(0);
    on_seeds(SEEDS, |seed| {
        for blow in BLOWS {
            let setup = ShardSetup {
                groups: 2,
                shards: SHARDS,
                founders: 2,
                reliable: true,
                log_bytes: None,
                leaving: Leaving::Stays,
                node_dead_ms: None,
            };
            run_sharded(setup, seed, async |shards| {
                let stayed = play(shards, moment, blow).await;
                if blow == Blow::Cancelled {
                    cancelled.set(cancelled.get() + u64::from(stayed));
                } else {
                    assert!(
                        !stayed,
                        "{moment:?}, {blow:?}: the slot is not where it is wanted"
                    );
                }
            });
        }
    });
    match moment {
        // Nothing was decided: a move that is ended then has not happened.
        Moment::Ordered => assert!(cancelled.get() > 0, "no cancellation came in time"),
        Moment::Sending | Moment::Sealing | Moment::Sealed => {}
        // The target has the slots, whoever asks for what.
        _ => assert_eq!(cancelled.get(), 0, "a move was cancelled that was over"),
    }
}

#[test]
#[ignore = "takes long"]
fn a_blow_when_the_move_is_ordered() {
    each_blow_at(Moment::Ordered);
}

#[test]
#[ignore = "takes long"]
fn a_blow_while_the_source_sends() {
    each_blow_at(Moment::Sending);
}

#[test]
#[ignore = "takes long"]
fn a_blow_when_the_seal_is_proposed() {
    each_blow_at(Moment::Sealing);
}

#[test]
fn a_blow_when_the_slots_are_sealed() {
    each_blow_at(Moment::Sealed);
}

#[test]
#[ignore = "takes long"]
fn a_blow_when_the_target_has_received() {
    each_blow_at(Moment::Received);
}

#[test]
#[ignore = "takes long"]
fn a_blow_when_the_manager_has_not_closed_the_move() {
    each_blow_at(Moment::Unclosed);
}

#[test]
#[ignore = "takes long"]
fn a_blow_when_the_source_has_not_dropped_what_it_gave() {
    each_blow_at(Moment::Undropped);
}
