//! Collects data on the clients of other processes, for CLIENT, PUBSUB, SLOWLOG, ACL LOG and the like.
//!
//! Each process runs the command on its own clients, and answers with *rows*. A [broadcast](super::broadcast)
//! asks the nodes. Nobody dials a router, but each has a link to every node. So one node *relays* the command
//! to the routers, as a push. PUBSUB needs no relay: the node at which a router subscribes counts its
//! subscribers.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::ConnId;
use kvorum_kv::{AclCommand, NodeCommand, Run, Spec};
use kvorum_resp::answer::Elements;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::Fanout;
use super::roll_call::{Process, has_roll_call};
use crate::backend::remote::wire;
use crate::context::Context;
use crate::limits::{RELAY_TICKS_MAX, ROUTER_SILENT_MS};
use crate::request::RequestId;

/// Mergeable results of several processes: channels with subscriber counts, or the lines of CLIENT LIST.
#[derive(Clone, Default, Debug)]
pub(crate) struct Rows(pub(crate) BTreeMap<Vec<u8>, u64>);

/// A command such as CLIENT LIST that this node has relayed to the routers, with their answers so far.
#[derive(Debug)]
struct Relay {
    /// The original request, from a client here or from another front end.
    request_id: RequestId,
    command: ArgsBuf,
    rows: Rows,
    awaited: BTreeSet<ConnId>,
    until_tick: u64,
}

#[derive(Default, Debug)]
pub(super) struct Relays {
    all: BTreeMap<i64, Relay>,
    last_number: i64,
}

/// For a command that spans all processes, such as CLIENT LIST: returns whether routers must run it as well
/// as nodes. Returns `None` for any other command.
pub(crate) fn needs_routers(spec: &Spec) -> Option<bool> {
    match spec.run {
        Run::Node(
            NodeCommand::ClientList
            | NodeCommand::ClientKill
            | NodeCommand::ClientUnblock
            | NodeCommand::ClientPause
            | NodeCommand::ClientUnpause
            | NodeCommand::Monitor
            | NodeCommand::ConfigResetstat
            | NodeCommand::Acl(AclCommand::Log)
            | NodeCommand::Slow(_)
            | NodeCommand::HotKeys,
        ) => Some(true),
        Run::Node(NodeCommand::Listen(_)) if spec.name.starts_with("pubsub|") => Some(false),
        _ => None,
    }
}

impl Rows {
    pub(crate) fn add(&mut self, other: Self) {
        for (text, count) in other.0 {
            let sum = self.0.entry(text).or_default();
            *sum = sum.saturating_add(count);
        }
    }

    pub(crate) fn write_reply(&self, replies: &mut Replies<'_>) {
        replies.array(2 * self.0.len());
        for (text, count) in &self.0 {
            replies.bulk(text);
            replies.integer(*count as i64);
        }
    }

    pub(super) fn parse(reply: &[u8]) -> Option<Self> {
        let mut elements = Elements::new(reply);
        let rows = (0..elements.array()? / 2).map(|_| {
            Some((
                elements.text()?.to_vec(),
                elements.integer()?.try_into().ok()?,
            ))
        });
        rows.collect::<Option<_>>().map(Self)
    }
}

impl Fanout {
    /// Pushes a command such as CLIENT LIST to every router except the requester. The requester later gets
    /// `rows` plus the routers' results.
    pub(crate) fn relay(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        command: Args<'_>,
        mut rows: Rows,
    ) {
        let requester = (cx.clients.get(request_id.conn)).and_then(|client| client.incarnation);
        let mut links = cx.clients.routers();
        // A router has several links, and an old one may be dead. Use the most recently active one.
        links.sort_by_key(|conn| cx.clients[*conn].profile.active_tick);
        let by_router: BTreeMap<_, _> = links
            .into_iter()
            .map(|conn| (cx.clients[conn].incarnation, conn))
            .collect();
        let others = by_router
            .into_iter()
            .filter(|(router, _)| router.is_some() && *router != requester);
        let awaited: BTreeSet<_> = others.map(|(_, conn)| conn).collect();
        self.relays.last_number += 1;
        let number = self.relays.last_number;
        for conn in &awaited {
            let link = &mut cx.clients[*conn];
            if link.asked_tick <= link.profile.active_tick {
                link.asked_tick = cx.env.now_tick;
            }
            if has_roll_call(command) && cx.env.ms_since(link.asked_tick) < ROUTER_SILENT_MS {
                rows.expect(Process::Router(link));
            }
            cx.clients.push_on_link(*conn, wire::CLIENTS, |replies| {
                replies.array(1 + command.len());
                replies.bulk(number.to_string().as_bytes());
                command.iter().for_each(|arg| replies.bulk(arg));
            });
        }
        let until_tick = cx.env.now_tick + RELAY_TICKS_MAX;
        self.relays.all.insert(
            number,
            Relay {
                request_id,
                command: command.into(),
                rows,
                awaited,
                until_tick,
            },
        );
        self.tick_relays(cx);
    }

    /// Handles KVORUM.LINK ROWS: a router's answer to a relayed command.
    pub(crate) fn router_answered(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
        number: &[u8],
        rows: &[u8],
    ) {
        if let Some(relay) =
            parse_integer(number).and_then(|number| self.relays.all.get_mut(&number))
            && relay.awaited.remove(&conn)
        {
            relay.rows.add(Rows::parse(rows).unwrap_or_default());
            if has_roll_call(relay.command.as_args()) {
                relay.rows.note_present(Process::Router(&cx.clients[conn]));
            }
            self.tick_relays(cx);
        }
    }

    /// Finishes the relayed commands that all routers have answered, or that have timed out.
    pub(crate) fn tick_relays(&mut self, cx: &mut Context) {
        let is_over = |_: &i64, relay: &mut Relay| {
            relay.awaited.is_empty() || relay.until_tick <= cx.env.now_tick
        };
        for (_, relay) in Vec::from_iter(self.relays.all.extract_if(.., is_over)) {
            let Relay {
                request_id, rows, ..
            } = relay;
            match cx.clients.is_link(request_id.conn) {
                true => cx
                    .clients
                    .reply(request_id, |replies| rows.write_reply(replies)),
                false => self.found(cx, request_id, |findings| {
                    findings.add_rows(relay.command.as_args(), rows);
                }),
            }
        }
    }
}
