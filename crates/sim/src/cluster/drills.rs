//! *Drills*: one fault at a time, which the clients of a router may notice only as a pause.
//!
//! Under random faults any request may fail. Here a majority is always back in time, so every error fails the
//! run, and so does a counter that does not rise by exactly one. Slots move meanwhile. Several drills stage a
//! race for one rule of *receipts*, the stored replies that make a retry after a failover safe.

use std::cell::Cell;
use std::rc::Rc;

use kvorum_node::Control;

use super::Cluster;
use super::client::{Answer, Client, Connection, Request};
use super::host::{End, Host};
use super::manager::Manager;
use super::options::{GROUP, node_id};
use super::reply::Reply;
use super::scenario::wait;
use super::schedule::leads;
use super::workload::request;
use crate::world::ms;

/// How long a failed node stays unavailable, which is longer than a request's timeout.
const OUTAGE_MS: u64 = 6_000;

/// A single scripted fault of the node that leads the first shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Drill {
    Kill,
    /// The node's process is paused.
    Freeze,
    /// The node is cut off from the other nodes, but not from the router.
    Isolate,
    /// The router's connections to the node break, and the requests in flight arrive afterwards.
    LateWrites,
    /// The router's requests arrive late, after the node has lost and regained its leadership.
    WritesOfAnOldTerm,
    /// The node's replies are dropped for 1.8 seconds, and then its connections break.
    LostAnswers,
    /// The node's replies are dropped. Then all nodes restart from snapshots, and so lose the replies that
    /// they had saved for retries. This is the only fault after which a client may not know a request's
    /// outcome.
    LostReceipts,
    /// The node's whole zone loses power, once every group has voters in all three zones.
    LoseZone,
}

impl Drill {
    /// The faults that suit a cluster of three nodes.
    pub const FAILOVERS: &[Self] = &[
        Self::Kill,
        Self::Freeze,
        Self::Isolate,
        Self::LateWrites,
        Self::WritesOfAnOldTerm,
        Self::LostAnswers,
        Self::LostReceipts,
    ];
}

pub(super) async fn play(cluster: &Rc<Cluster>) {
    let has_zones = cluster.options.zone_of(0).is_some();
    cluster.is_calm.set(has_zones);
    let (manager, may_be_unknown) = (Manager::start(cluster), Rc::new(Cell::new(false)));
    cluster.world.sleep(ms(3_000)).await;
    let counting = |number| {
        cluster.world.spawn(count(
            Client::new(cluster, 2 * number),
            Rc::clone(&may_be_unknown),
        ))
    };
    let clients: Vec<_> = (0..cluster.options.clients).map(counting).collect();
    let is_spread = |(_, voters): &(_, Vec<usize>)| {
        ["a", "b", "c"].iter().all(|zone| {
            voters
                .iter()
                .any(|voter| cluster.options.zone_of(*voter) == Some(zone))
        })
    };
    for drill in cluster.options.drills {
        cluster.world.sleep(ms(500)).await;
        let primary = || cluster.hosts().into_iter().find(|host| leads(host, GROUP));
        let is_ready = || {
            primary().is_some()
                && (!has_zones || manager.is_idle() && manager.groups().iter().all(is_spread))
        };
        if !wait(cluster, "a primary, and groups that are spread", is_ready).await {
            return;
        }
        cluster.trace(|| format!("drill: {drill:?}"));
        may_be_unknown.set(*drill == Drill::LostReceipts);
        strike(cluster, *drill, &primary().expect("just seen")).await;
        cluster.world.sleep(ms(3_000)).await;
    }
    cluster.is_closing.set(true);
    wait(cluster, "the clients' last requests", || {
        clients.iter().all(|client| client.is_over())
    })
    .await;
}

pub(super) async fn strike(cluster: &Rc<Cluster>, drill: Drill, host: &Rc<Host>) {
    let (sleep, links, own, hosts) = (
        |time| cluster.world.sleep(ms(time)),
        host.connections(),
        host.index(),
        cluster.hosts(),
    );
    let hand_over = |from, to| {
        cluster.control(
            from,
            Control::Transfer {
                group: GROUP,
                to: Some(node_id(to)),
            },
        );
    };
    match drill {
        Drill::Kill => host.end(End::Killed),
        Drill::Freeze => host.pause(),
        Drill::Isolate => (0..hosts.len()).for_each(|other| {
            cluster.enable(own, other, false);
            cluster.enable(other, own, false);
        }),
        Drill::LoseZone => {
            let zone = hosts.iter().filter(|other| {
                cluster.options.zone_of(other.index()) == cluster.options.zone_of(own)
            });
            zone.for_each(|other| other.end(End::PowerCut));
        }
        Drill::LateWrites | Drill::WritesOfAnOldTerm => {
            links.iter().for_each(|link| link.stall(ms(1_000)));
        }
        Drill::LostAnswers | Drill::LostReceipts => {
            links.iter().for_each(|link| link.is_deaf.set(true));
        }
    }
    sleep(300).await;
    match drill {
        Drill::Kill | Drill::Freeze | Drill::Isolate | Drill::LoseZone => sleep(OUTAGE_MS).await,
        Drill::WritesOfAnOldTerm => {
            hand_over(own, (own + 1) % 3);
            sleep(500).await;
            hand_over((own + 1) % 3, own);
        }
        Drill::LateWrites | Drill::LostAnswers => {
            sleep(if drill == Drill::LostAnswers {
                1_500
            } else {
                0
            })
            .await;
            links.iter().for_each(Connection::broken_by_server);
            links.iter().for_each(Connection::close);
        }
        Drill::LostReceipts => {
            (0..3).for_each(|machine| cluster.control(machine, Control::Snapshot { group: GROUP }));
            sleep(300).await;
            hosts.iter().for_each(|host| host.end(End::Killed));
        }
    }
    cluster.heal();
    host.resume();
    hosts.iter().for_each(Host::start);
}

/// Increments two keys and checks the results, singly, pipelined or in MULTI; also tests blocking pops.
async fn count(client: Client, may_be_unknown: Rc<Cell<bool>>) {
    let (cluster, own) = (&client.cluster, (client.number / 2).to_string());
    let (other, list) = (format!("other {own}"), format!("{{{own}}} list"));
    // The lowest and the highest value that each key may have.
    let mut counts = [(0, 0); 2];
    while !cluster.is_closing.get() && cluster.failure().is_none() {
        cluster.world.sleep(ms(client.below(60))).await;
        let incr = |key: usize| request(&["INCR", [&own, &other][key]]);
        let (keys, requests): (&[usize], Vec<Request>) = match client.below(5) {
            0 => (&[0, 1, 0, 1], vec![incr(0), incr(1), incr(0), incr(1)]),
            1 => (
                &[1, 0],
                vec![request(&["MULTI"]), incr(1), incr(0), request(&["EXEC"])],
            ),
            2 if !may_be_unknown.get() => (
                &[],
                vec![
                    request(&["RPUSH", &list, "job"]),
                    request(&["BLPOP", "empty", &list, "0.05"]),
                ],
            ),
            _ => (&[0], vec![incr(0)]),
        };
        let answers = client.query_within(&requests, ms(20_000)).await;
        if may_be_unknown.get() && answers.contains(&Answer::Unknown) {
            keys.iter().for_each(|key| counts[*key].1 += 1);
            continue;
        }
        let Some(numbers) = numbers_in(&answers) else {
            cluster.trace_status();
            return cluster.fail("failover", format!("client {own} got {answers:?}"));
        };
        if keys.is_empty() && !may_be_unknown.get() && numbers != [1] {
            return cluster.fail(
                "exactly-once",
                format!("client {own} has more than its one job: {answers:?}"),
            );
        }
        for (key, number) in keys.iter().zip(numbers) {
            let (least, most) = std::mem::replace(&mut counts[*key], (number, number));
            if !(least..=most).contains(&(number - 1)) {
                return cluster.fail(
                    "exactly-once",
                    format!("client {own} counted from {most} to {number}"),
                );
            }
        }
    }
}

/// Returns the integers in the replies; `None` if any is an error, or a pop that found nothing.
fn numbers_in(answers: &[Answer]) -> Option<Vec<i64>> {
    let mut numbers = Vec::new();
    for answer in answers {
        match answer {
            Answer::Done(Reply::Simple(_)) => {}
            Answer::Done(Reply::Int(number)) => numbers.push(*number),
            Answer::Done(Reply::Array(replies)) if !replies.is_empty() => {
                numbers.extend(replies.iter().filter_map(|reply| match reply {
                    Reply::Int(number) => Some(*number),
                    _ => None,
                }));
            }
            _ => return None,
        }
    }
    Some(numbers)
}
