//! The links of other front ends at this node: how they open, and the pushes that keep them informed.
//!
//! Every link is told which groups are led here, and at which IP addresses the peers are. A router also gets
//! the catalog, the ranges, the members, the cluster's level, and pauses of deadlines.

pub(crate) mod handshake;

use std::sync::Arc;

use kvorum_base::ConnId;
use kvorum_kv::catalog::RequestLimits;

use crate::backend::remote::wire;
use crate::config::Config;
use crate::context::Context;
use crate::event::PortMode;
use crate::limits::{LED_INDEX_TICKS, PAUSE_REPORT_TICKS, PAUSE_WORK_LIMITS_MAX};
use crate::pause::Stall;
use crate::ranges::RangeTable;
use crate::receipt::Led;

#[derive(Default, Debug)]
pub(crate) struct Links {
    /// True if the log of a Raft group that this node leads has grown since the last report to front ends.
    has_unreported_index: bool,
}

impl Links {
    /// Records the Raft groups that this node leads. Connected front ends are told at once if a term or a
    /// group's slots have changed, but only periodically if a log has grown.
    pub(crate) fn set_led(&mut self, cx: &mut Context, led: Vec<Led>) {
        self.has_unreported_index |= cx.dispatcher.remote.own_led.as_ref() != Some(&led);
        let is_news = cx.dispatcher.follow_own_lead(&cx.env, led);
        if is_news || self.has_unreported_index && cx.env.now_tick.is_multiple_of(LED_INDEX_TICKS) {
            self.has_unreported_index = false;
            for conn in cx.clients.links.clone() {
                push_led(cx, conn, is_news);
            }
        }
    }
}

/// Adopts the addresses and ports in `config`, and pushes the list of members to the routers.
pub(crate) fn readdress(cx: &mut Context, config: &Config) {
    (cx.dispatcher.remote).learn(config.own_address.as_deref(), &config.seeds);
    let own = &mut cx.env.config;
    (own.port, own.http_port, own.seeds) = (config.port, config.http_port, config.seeds.clone());
    push_to_routers(cx, push_members);
}

/// Adopts the node's table of key ranges, and pushes it to the routers if it has changed.
pub(crate) fn take_ranges(cx: &mut Context, table: &Arc<RangeTable>) {
    if !Arc::ptr_eq(table, &cx.env.ranges)
        && std::mem::replace(&mut cx.env.ranges, Arc::clone(table)).changes != table.changes
    {
        cx.void_rounds();
        cx.dispatcher.follow_ranges();
        announce_ranges(cx);
    }
}

pub(crate) fn announce_ranges(cx: &mut Context) {
    if cx.env.ranges.ordered() != 0 {
        push_to_routers(cx, push_ranges);
    }
}

pub(crate) fn announce_catalog(cx: &mut Context) {
    push_to_routers(cx, push_catalog);
}

/// Records which features all nodes support (the feature level), and notifies routers of a change.
pub(crate) fn set_level(cx: &mut Context, level: u32, expected: u32) {
    if (cx.env.level, cx.env.expected_level) != (level, expected) {
        (cx.env.level, cx.env.expected_level) = (level, expected);
        push_to_routers(cx, push_level);
    }
}

/// Updates how long this node has been [busy](crate::pause), which postpones request deadlines. It tells the
/// routers periodically. Returns the delay if the caller must announce it to the other nodes.
pub(crate) fn tick_pause(cx: &mut Context) -> Option<Stall> {
    let Context { env, clients, .. } = cx;
    let work_ms = (env.catalog.limits().work_ms).max(RequestLimits::default().work_ms);
    let is_news = env.pause.tick(
        env.clock_tick(),
        work_ms.saturating_mul(PAUSE_WORK_LIMITS_MAX) / env.config.tick_ms,
    );
    if env.pause.ticks() < PAUSE_REPORT_TICKS
        || !(is_news || env.now_tick.is_multiple_of(PAUSE_REPORT_TICKS))
    {
        return None;
    }
    for conn in clients.routers() {
        clients.push_on_link(conn, wire::BUSY, |replies| {
            replies.integer(env.pause.ticks() as i64);
        });
    }
    Some(env.pause.own()).filter(|own| own.ticks >= PAUSE_REPORT_TICKS)
}

fn push_to_routers(cx: &mut Context, push: fn(&mut Context, ConnId)) {
    for conn in cx.clients.routers() {
        push(cx, conn);
    }
}

/// Sends the cluster's state to a newly connected router, before it sends requests. The users and settings
/// are sent even if there are none, since the router may remember some that were removed meanwhile.
fn brief(cx: &mut Context, conn: ConnId) {
    if cx.env.catalog.version() > 0 {
        push_catalog(cx, conn);
    }
    push_ranges(cx, conn);
    for kind in wire::ABILITIES {
        (cx.clients).push_on_link(conn, kind, |replies| replies.integer(1));
    }
    push_level(cx, conn);
    push_members(cx, conn);
    push_client_pause(cx, conn);
}

pub(crate) fn announce_client_pause(cx: &mut Context) {
    push_to_routers(cx, push_client_pause);
}

fn push_client_pause(cx: &mut Context, conn: ConnId) {
    let notice = cx.clients.pause.notice(&cx.env);
    if notice.stamp > 0 {
        cx.clients.push_on_link(conn, wire::PAUSED, |replies| {
            replies.array(3);
            for number in <[u64; 3]>::from(notice) {
                replies.integer(number.try_into().unwrap_or(i64::MAX));
            }
        });
    }
}

fn push_led(cx: &mut Context, conn: ConnId, has_slots: bool) {
    let link = &cx.clients[conn];
    if link.incarnation.is_some()
        && link.profile.mode == PortMode::Primary
        && let Some(led) = &cx.dispatcher.remote.own_led
    {
        cx.clients.push_on_link(conn, wire::LEADS, |replies| {
            wire::put_led(led, has_slots, replies);
        });
    }
}

/// Records the IP address of a connected peer's host. If it has changed, sends it to all front ends.
pub(crate) fn note_peer(cx: &mut Context, host: &str, ip: Option<String>) {
    let Some(ip) = ip else {
        cx.env.peer_ips.remove(host);
        return;
    };
    cx.dispatcher.remote.learn_ip(host, &ip);
    if cx.env.peer_ips.insert(host.to_owned(), ip.clone()) != Some(ip) {
        for conn in cx.clients.links.clone() {
            push_hosts(cx, conn);
        }
    }
}

fn push_hosts(cx: &mut Context, conn: ConnId) {
    let ips = &cx.env.peer_ips;
    if cx.clients[conn].incarnation.is_some() && !ips.is_empty() {
        let args = Vec::from_iter(ips.iter().flat_map(|(host, ip)| [host, ip]));
        (cx.clients).push_on_link(conn, wire::HOSTS, |replies| {
            replies.bulk_array(args.iter());
        });
    }
}

fn push_catalog(cx: &mut Context, conn: ConnId) {
    let encoded = cx.env.catalog.encoded();
    (cx.clients).push_on_link(conn, wire::CATALOG, |replies| replies.bulk(encoded));
}

fn push_ranges(cx: &mut Context, conn: ConnId) {
    let mut report = Vec::new();
    cx.env.ranges.notes().for_each(|note| note.put(&mut report));
    if !report.is_empty() {
        (cx.clients).push_on_link(conn, wire::RANGES, |replies| replies.bulk(&report));
    }
}

/// Sends a router the cluster's feature level, and the expected one.
fn push_level(cx: &mut Context, conn: ConnId) {
    for (kind, level) in [
        (wire::LEVEL, cx.env.level),
        (wire::EXPECTED_LEVEL, cx.env.expected_level),
    ] {
        (cx.clients).push_on_link(conn, kind, |replies| replies.integer(level.into()));
    }
}

/// Sends a router all nodes' addresses. It links to each, so that it learns of a new primary immediately.
fn push_members(cx: &mut Context, conn: ConnId) {
    let members = &cx.env.config.seeds;
    cx.clients.push_on_link(conn, wire::MEMBERS, |replies| {
        replies.bulk_array(members.iter());
    });
}
