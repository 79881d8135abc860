//! MONITOR: shows every request, and every command that a script calls, as a line to monitoring clients.
//!
//! A monitor at a one-Redis port sees the whole cluster. Its front end asks all others for their lines, and
//! [repeats](crate::fanout::rows) that request a few times a second. Each request grants a lease, so nobody
//! has to end the subscription, and a new process joins it by itself.
//!
//! A front end makes the lines of its own clients' requests, and of the scripts that run in its process. A
//! node pushes them to the front ends that have asked. Nobody dials a router, so a router sends its lines to
//! the node that has relayed the request, and that node passes them on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use kvorum_base::{ConnId, UnixMillis};
use kvorum_kv::spec::Flags;
use kvorum_kv::{NodeCommand, ScriptCall, Spec};
use kvorum_resp::Args;

use crate::backend::remote::link::Awaited;
use crate::backend::remote::wire::{LINK_NAMES, MONITORED};
use crate::context::Context;
use crate::env::Env;
use crate::event::{LinkId, PortMode};
use crate::limits::{
    LINK_OUTPUT_BYTES_PAUSE, MONITOR_BATCH_BYTES_MAX, MONITOR_LEASE_TICKS, MONITOR_RENEW_TICKS,
};
use crate::request::ReplyTo;

/// The most bytes shown of one argument: a request can have megabytes, and each monitor gets a copy.
const ARG_BYTES_MAX: usize = 1024;

const GAP: &[u8] =
    b"some commands are missing here, since a node or router could not send them in time";

/// Another process that wants the lines of this one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Watcher {
    /// At a node: the link of a front end with a monitor.
    FrontEnd(ConnId),
    /// At a router: the link to the node that has relayed the request of such a front end.
    Node(LinkId),
}

#[derive(Default, Debug)]
struct Lease {
    until_tick: u64,
    /// True if lines were dropped, and the watcher has not been told so yet.
    has_gap: bool,
}

impl Lease {
    /// Returns the text that sends `lines` to the watcher; `None` if there is nothing to send, or no room.
    fn text(&mut self, env: &Env, lines: &[u8], has_room: bool) -> Option<Vec<u8>> {
        let fits = has_room && lines.len() <= MONITOR_BATCH_BYTES_MAX;
        let mut text = if fits { lines.to_vec() } else { Vec::new() };
        self.has_gap |= !fits && !lines.is_empty();
        if has_room && std::mem::take(&mut self.has_gap) {
            let notice = line(env.wall, 0, "kvorum", [GAP].into_iter()) + "\n";
            text.splice(..0, notice.bytes());
        }
        Some(text).filter(|text| !text.is_empty())
    }
}

/// The clients that run MONITOR, and the other processes that want lines for theirs.
#[derive(Default, Debug)]
pub(crate) struct Monitors {
    clients: BTreeSet<ConnId>,
    front_ends: BTreeMap<ConnId, Lease>,
    node: Option<(LinkId, Lease)>,
    /// The lines of this turn for the other processes, each with a line feed.
    unsent: Vec<u8>,
}

impl Monitors {
    /// Shows a request to the monitors, unless it is an admin command or may contain a password.
    #[inline]
    pub(crate) fn show_request(
        &mut self,
        cx: &mut Context,
        conn: ConnId,
        spec: &Spec,
        args: Args<'_>,
    ) {
        if !self.wants_calls() || spec.flags.has(Flags::ADMIN) || spec.flags.has(Flags::NO_AUTH) {
            return;
        }
        // A one-Redis monitor gets a forwarded request from the front end of its client.
        let client = &cx.clients[conn];
        let opens_link = || {
            spec.is(NodeCommand::ClientSetname)
                && LINK_NAMES.iter().any(|name| name.as_bytes() == args.get(2))
        };
        let is_forwarded = client.is_front_end() || opens_link();
        if !is_forwarded || self.has_clients() {
            let address = &client.profile.address;
            let line = line(cx.env.wall, client.database(), address, args.iter());
            self.show(cx, conn, &line, is_forwarded);
        }
    }

    /// Returns true if a monitor here is shown the requests that other front ends forward.
    pub(crate) fn shows_forwarded(&self, cx: &Context) -> bool {
        self.clients.iter().any(|conn| !is_one_redis(cx, *conn))
    }

    /// Returns true if a monitor in this process or in another one wants the commands that run here.
    #[inline]
    pub(crate) fn wants_calls(&self) -> bool {
        self.has_clients() || self.has_watchers()
    }

    #[inline]
    fn has_watchers(&self) -> bool {
        !self.front_ends.is_empty() || self.node.is_some()
    }

    /// Shows the monitors the commands that a request's scripts have called.
    pub(crate) fn show_calls(&mut self, cx: &mut Context, to: ReplyTo, calls: Vec<ScriptCall>) {
        for (database, args) in calls {
            let line = line(cx.env.wall, database, "lua", args.iter().map(Vec::as_slice));
            self.show(cx, to.conn, &line, false);
        }
    }

    /// Sends a line to the monitors except `of`, the connection that ran the command.
    fn show(&mut self, cx: &mut Context, of: ConnId, line: &str, is_forwarded: bool) {
        for &conn in &self.clients {
            if conn != of && !(is_forwarded && is_one_redis(cx, conn)) {
                cx.clients
                    .notice_unstamped(conn, |replies| replies.simple(line));
            }
        }
        if !is_forwarded && self.has_watchers() && self.unsent.len() <= MONITOR_BATCH_BYTES_MAX {
            self.unsent.extend(line.bytes().chain(*b"\n"));
        }
    }

    /// Shows the lines of another process to the monitors at the one-Redis port.
    pub(crate) fn receive(&self, cx: &mut Context, lines: &[u8]) {
        let lines = String::from_utf8_lossy(lines);
        for &conn in &self.clients {
            if is_one_redis(cx, conn) {
                for line in lines.split(['\r', '\n']).filter(|line| !line.is_empty()) {
                    cx.clients
                        .notice_unstamped(conn, |replies| replies.simple(line));
                }
            }
        }
    }

    /// Handles KVORUM.LINK MONITORED: shows a router's lines here, and at all other front ends that want
    /// them.
    pub(crate) fn pass_on(&mut self, cx: &mut Context, from: ConnId, lines: &[u8]) {
        self.receive(cx, lines);
        self.push(cx, cx.clients[from].incarnation, lines);
    }

    /// Pushes lines to the front ends that want them, except the one whose incarnation is `source`.
    fn push(&mut self, cx: &mut Context, source: Option<u64>, lines: &[u8]) {
        for (&conn, lease) in &mut self.front_ends {
            let link = &cx.clients[conn];
            let has_room = link.connection.output_bytes() <= LINK_OUTPUT_BYTES_PAUSE;
            if (source.is_none() || link.incarnation != source)
                && let Some(text) = lease.text(&cx.env, lines, has_room)
            {
                (cx.clients).push_on_link(conn, MONITORED, |replies| replies.bulk(&text));
            }
        }
    }

    /// Sends the lines of this turn to the other processes.
    pub(crate) fn flush(&mut self, cx: &mut Context) {
        let lines = std::mem::take(&mut self.unsent);
        self.push(cx, None, &lines);
        if let Some((id, lease)) = &mut self.node {
            let has_room = cx
                .dispatcher
                .remote
                .link(*id)
                .is_some_and(|link| link.has_room());
            if let Some(text) = lease.text(&cx.env, &lines, has_room) {
                let args: [&[u8]; 3] = [b"KVORUM.LINK", b"MONITORED", &text];
                let link = cx.dispatcher.remote.touch(id.index);
                link.put(args.into_iter(), Awaited::Nobody, cx.env.now_tick);
            }
        }
    }

    /// Starts or prolongs sending lines to another process.
    pub(crate) fn lease(&mut self, env: &Env, watcher: Watcher) {
        let lease = match watcher {
            Watcher::FrontEnd(conn) => self.front_ends.entry(conn).or_default(),
            // Any node will do, since a monitor's front end asks them all.
            Watcher::Node(link) => {
                let lease = self.node.take().map(|(_, lease)| lease);
                &mut self.node.insert((link, lease.unwrap_or_default())).1
            }
        };
        lease.until_tick = env.now_tick + MONITOR_LEASE_TICKS;
    }

    /// Ends the leases that were not renewed. Returns true if this front end must renew its own now.
    pub(crate) fn tick(&mut self, cx: &Context) -> bool {
        (self.front_ends).retain(|_, lease| !cx.env.has_passed(lease.until_tick));
        (self.node).take_if(|(_, lease)| cx.env.has_passed(lease.until_tick));
        cx.env.now_tick.is_multiple_of(MONITOR_RENEW_TICKS)
            && self.clients.iter().any(|conn| is_one_redis(cx, *conn))
    }

    #[inline]
    pub(crate) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    pub(crate) fn has(&self, conn: ConnId) -> bool {
        self.clients.contains(&conn)
    }

    pub(crate) fn begin(&mut self, conn: ConnId) {
        self.clients.insert(conn);
    }

    pub(crate) fn end(&mut self, conn: ConnId) {
        self.clients.remove(&conn);
        self.front_ends.remove(&conn);
    }
}

fn is_one_redis(cx: &Context, conn: ConnId) -> bool {
    cx.clients[conn].profile.mode == PortMode::Redis
}

/// Formats a MONITOR line as Redis does: the time, the client's address, and the arguments.
fn line<'a>(
    now: UnixMillis,
    database: u8,
    from: &str,
    args: impl Iterator<Item = &'a [u8]>,
) -> String {
    let (seconds, ms) = (now.get() / 1000, now.get() % 1000);
    let mut line = format!("{seconds}.{ms:03}000 [{database} {from}]");
    for arg in args {
        line.push_str(" \"");
        for byte in &arg[..arg.len().min(ARG_BYTES_MAX)] {
            match byte {
                b'\\' | b'"' => line.extend(['\\', char::from(*byte)]),
                b' '..=b'~' => line.push(char::from(*byte)),
                b'\n' => line.push_str("\\n"),
                b'\r' => line.push_str("\\r"),
                b'\t' => line.push_str("\\t"),
                0x07 => line.push_str("\\a"),
                0x08 => line.push_str("\\b"),
                _ => {
                    let _ = write!(line, "\\x{byte:02x}");
                }
            }
        }
        line.push('"');
        if arg.len() > ARG_BYTES_MAX {
            let _ = write!(line, "... ({} more bytes)", arg.len() - ARG_BYTES_MAX);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_one_line_whatever_is_in_it() {
        let args: [&[u8]; 3] = [b"SET", b"a \"key\"", b"\\\r\n\0\xff"];
        assert_eq!(
            line(
                UnixMillis(1_700_000_000_005),
                0,
                "10.0.0.1:5",
                args.into_iter()
            ),
            r#"1700000000.005000 [0 10.0.0.1:5] "SET" "a \"key\"" "\\\r\n\x00\xff""#
        );
    }
}
