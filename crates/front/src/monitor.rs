//! MONITOR: shows every request, and every command that a script calls, as a line to monitoring clients.
//!
//! A script runs at its shard, so a front end with a MONITOR client has the nodes push its calls over links.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use kvorum_base::{ConnId, UnixMillis};
use kvorum_kv::spec::Flags;
use kvorum_kv::{ScriptCall, Spec};
use kvorum_resp::Args;

use crate::backend::remote::wire::CALLED;
use crate::context::Context;
use crate::event::PortMode;
use crate::request::ReplyTo;

/// The most bytes shown of one argument: a request can have megabytes, and each monitor gets a copy.
const ARG_BYTES_MAX: usize = 1024;

/// The clients that run MONITOR. Each of them is sent a copy of every request.
#[derive(Default, Debug)]
pub(crate) struct Monitors {
    clients: BTreeSet<ConnId>,
    /// The connections of other front ends that want the commands that their scripts call, for MONITOR.
    links: BTreeSet<ConnId>,
}

impl Monitors {
    /// Shows a request to the monitors, unless it is an admin command or may contain a password.
    #[inline]
    pub(crate) fn show_request(&self, cx: &mut Context, conn: ConnId, spec: &Spec, args: Args<'_>) {
        if self.has_clients() && !spec.flags.has(Flags::ADMIN) && !spec.flags.has(Flags::NO_AUTH) {
            let client = &cx.clients[conn];
            let line = line(
                cx.env.wall,
                client.database(),
                &client.profile.address,
                args.iter(),
            );
            self.show(cx, Some(conn), &line);
        }
    }

    pub(crate) fn wants_calls(&self) -> bool {
        self.has_clients() || !self.links.is_empty()
    }

    /// Shows the monitors the commands that a request's scripts have called.
    pub(crate) fn show_calls(&self, cx: &mut Context, to: ReplyTo, calls: Vec<ScriptCall>) {
        for (database, args) in calls {
            let line = line(cx.env.wall, database, "lua", args.iter().map(Vec::as_slice));
            self.show(cx, Some(to.conn), &line);
            if self.links.contains(&to.conn) && !cx.clients.is_choked(to) {
                cx.clients
                    .push_on_link(to.conn, CALLED, |replies| replies.bulk(line.as_bytes()));
            }
        }
    }

    /// Sends a line to all MONITOR clients except `of`, the connection that ran the command. Commands from
    /// another front end are hidden from monitors on the port that acts as a standalone Redis.
    pub(crate) fn show(&self, cx: &mut Context, of: Option<ConnId>, line: &str) {
        let is_of_link = of.is_some_and(|conn| cx.clients.is_link(conn));
        for &conn in &self.clients {
            if Some(conn) != of && !(is_of_link && cx.clients[conn].profile.mode == PortMode::Redis)
            {
                cx.clients
                    .notice_unstamped(conn, |replies| replies.simple(line));
            }
        }
    }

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
        self.links.remove(&conn);
    }

    pub(crate) fn set_link(&mut self, conn: ConnId, wants_calls: bool) {
        self.links.remove(&conn);
        self.links.extend(wants_calls.then_some(conn));
    }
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
