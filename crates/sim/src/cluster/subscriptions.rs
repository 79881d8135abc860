//! A message that is published after a confirmed SUBSCRIBE reaches the subscriber, at whichever node.
//!
//! Faults close subscribers, so this is checked after they stop. A client publishes at the very moment at
//! which another gets its confirmation, before any further message can pass between their nodes. Sometimes
//! the subscriber's node cannot reach the publisher's for some time. That loses the reports of who
//! subscribes, but no published message.

use std::rc::Rc;

use kvorum_front::PortMode;
use kvorum_front::limits::{CONFIRMATION_MS_MAX, FIRST_CONTACT_MS_MAX};
use kvorum_node::Node;

use super::Cluster;
use super::coverage::Mark;
use super::host::Host;
use super::options::node_id;
use super::reply::Reply;
use super::workload::request;
use crate::world::ms;

/// The name under which this checker's failures are reported.
pub(crate) const CHECKER: &str = "subscriptions";

/// The time allowed for a request and its reply to travel, plus one timer tick.
const TRAVEL_MS_MAX: u64 = 100;

/// The time after a fault within which all nodes have exchanged their lists of subscriptions, and one that
/// has restarted has found the dead ones silent.
const RECOVERY_MS: u64 = FIRST_CONTACT_MS_MAX;

/// A command that subscribes, and the command that publishes to it.
struct Kind {
    subscribe: &'static str,
    /// The text appended to the channel's name when subscribing: `*` for a pattern.
    suffix: &'static str,
    publish: &'static str,
}

const KINDS: [Kind; 3] = [
    Kind {
        subscribe: "SUBSCRIBE",
        suffix: "",
        publish: "PUBLISH",
    },
    Kind {
        subscribe: "PSUBSCRIBE",
        suffix: "*",
        publish: "PUBLISH",
    },
    Kind {
        subscribe: "SSUBSCRIBE",
        suffix: "",
        publish: "SPUBLISH",
    },
];

pub(super) async fn judge(cluster: &Rc<Cluster>) {
    let (mut hosts, mut prng) = (cluster.hosts(), cluster.world.fork_prng());
    if hosts.len() < 2 {
        return;
    }
    cluster.world.sleep(ms(RECOVERY_MS)).await;
    // Cut the network only in the last of four attempts, so that no attempt starts during a reconnect.
    let cut_ms = prng.range(1, CONFIRMATION_MS_MAX * 3 / 2);
    for (number, cut_ms) in [0, 0, 0, cut_ms].into_iter().enumerate() {
        prng.shuffle(&mut hosts);
        let mut pairs = hosts
            .iter()
            .flat_map(|one| hosts.iter().map(move |other| (one, other)));
        let Some((first, second)) = pairs.find(|(one, other)| are_connected(one, other)) else {
            return;
        };
        let kind = &KINDS[prng.index(KINDS.len())];
        match race(
            cluster,
            first,
            second,
            kind,
            &format!("race.{number}"),
            cut_ms,
        )
        .await
        {
            Ok(()) => cluster.hit(Mark::MessagesBehindSubscriptions),
            // Not a failure: one of the nodes has shut down or left the cluster meanwhile.
            Err(_) if cut_ms == 0 && !are_connected(first, second) => return,
            // Nor this: pub/sub needs a majority of the nodes, even if each shard has its own.
            Err(_) if !hears_majority(second, &hosts) => return,
            Err(text) => {
                let (subscriber, publisher) = (node_id(first.index()), node_id(second.index()));
                let text = format!(
                    "{} at node {subscriber}, {} at node {publisher}: {text}",
                    kind.subscribe, kind.publish
                );
                return cluster.fail(CHECKER, text);
            }
        }
    }
}

/// Returns whether two nodes are in service, and have recently received messages from each other.
fn are_connected(one: &Host, other: &Host) -> bool {
    let hears = |host: &Host, peer: &Host| {
        let is_heard = |node: &Node| {
            let status = node.status();
            let known = status
                .peers
                .iter()
                .find(|known| known.node == node_id(peer.index()).get());
            status.lost.is_none()
                && !status.stopping
                && known.is_some_and(|known| known.silent_ms < 600)
        };
        host.with_node(is_heard) == Some(true)
    };
    hears(one, other) && hears(other, one)
}

/// Returns whether a node is connected to a majority of the nodes that it knows, itself included.
fn hears_majority(host: &Host, hosts: &[Rc<Host>]) -> bool {
    let connected = hosts.iter().filter(|other| are_connected(host, other));
    let others = host.with_node(|node| node.status().peers.len());
    2 * (1 + connected.count()) > 1 + others.unwrap_or(0)
}

/// Checks that a subscriber at node `first` gets a message that is published at node `second` right after the
/// subscription is confirmed. The link from `first` to `second` is down for the first `cut_ms`.
async fn race(
    cluster: &Rc<Cluster>,
    first: &Rc<Host>,
    second: &Rc<Host>,
    kind: &Kind,
    channel: &str,
    cut_ms: u64,
) -> Result<(), String> {
    let [Some(subscriber), Some(publisher)] =
        [first, second].map(|host| host.connect(PortMode::Redis, None))
    else {
        return Err("no connection".to_owned());
    };
    if cut_ms > 0 {
        let (healer, from, to) = (Rc::clone(cluster), first.index(), second.index());
        cluster.enable(from, to, false);
        cluster
            .world
            .after(ms(cut_ms), move || healer.enable(from, to, true));
    }
    let subscription = [request(&[
        kind.subscribe,
        &format!("{channel}{}", kind.suffix),
    ])];
    let confirmed = subscriber
        .exchange(&subscription, ms(CONFIRMATION_MS_MAX + TRAVEL_MS_MAX))
        .await;
    if !matches!(confirmed[..], [Reply::Array(_)]) {
        return Err(format!("no confirmation in time, but {confirmed:?}"));
    }
    // After a long cut the publisher's node gives the other up, which must then close its subscriber.
    let wait = ms(TRAVEL_MS_MAX
        + if cut_ms > 0 {
            2 * CONFIRMATION_MS_MAX
        } else {
            0
        });
    let hearing = cluster.world.spawn(async move {
        !subscriber.exchange(&[], wait).await.is_empty()
            || cut_ms > CONFIRMATION_MS_MAX / 2 && subscriber.is_broken()
    });
    let is_new = second.with_node(|node| node.status().uptime_ms < RECOVERY_MS) == Some(true);
    let counted = publisher
        .exchange(
            &[request(&[kind.publish, channel, "text"])],
            ms(TRAVEL_MS_MAX),
        )
        .await;
    if hearing.await != Some(true) {
        return Err(format!(
            "the message was missed, with reports lost for {cut_ms} ms"
        ));
    }
    // A late fault may have restarted the publisher's node, which then still waits for the dead ones.
    let may_wait = counted.is_empty() && is_new;
    match cut_ms > 0 || may_wait || counted == [Reply::Int(1)] {
        true => Ok(()),
        false => Err(format!("one subscriber was counted as {counted:?}")),
    }
}
