//! CLIENT LIST, KILL and UNBLOCK, PUBSUB, SLOWLOG and KVORUM.HOTKEYS.
//!
//! At a one-Redis port they cover the clients of all nodes and routers ([`crate::fanout::rows`]). At the
//! other ports they cover this node, as in a Redis Cluster.

use kvorum_base::ConnId;
use kvorum_base::name::key_of;
use kvorum_kv::{NodeCommand as Is, Run, Spec};
use kvorum_resp::{Args, Replies};

use crate::blocking::{Blocking, unblock};
use crate::connection::command;
use crate::connection::profile::Profile;
use crate::context::Context;
use crate::event::PortMode;
use crate::fanout::Fanout;
use crate::fanout::rows::{Rows, needs_routers};
use crate::limits::SLOW_ENTRIES_SHARED_MAX;
use crate::pubsub::listeners::{Listeners, reply_counts};
use crate::request::Call;
use crate::statistics::hot;
use crate::users::Users;

/// The parts of the front end that CLIENT LIST and the other commands about clients need.
pub(crate) struct ClientCommands<'a> {
    pub(crate) cx: &'a mut Context,
    pub(crate) blocking: &'a mut Blocking,
    pub(crate) fanout: &'a Fanout,
    pub(crate) listeners: &'a Listeners,
    pub(crate) users: &'a Users,
}

impl ClientCommands<'_> {
    pub(crate) fn answer_client(&mut self, call: &Call<'_>, replies: &mut Replies<'_>) {
        let (request_id, mode, spec, args) = (call.request_id, call.mode, call.spec, call.args);
        let mut rows = match self.run_on_clients(Some(request_id.conn), mode, spec, args) {
            Ok(rows) => rows,
            Err(text) => return replies.error_bytes(&text),
        };
        let findings = self.fanout.findings(request_id.conn);
        let findings = findings.filter(|_| mode == PortMode::Redis);
        match findings.and_then(|findings| findings.rows(args)).cloned() {
            // A node's PUBSUB result already includes this router's subscribers, so do not add them again.
            Some(all) if self.cx.env.is_router() && needs_routers(spec) == Some(false) => {
                rows = all;
            }
            others => rows.add(others.unwrap_or_default()),
        }
        match (spec.run, args.len(), rows.0.len()) {
            (Run::Node(Is::Listen(command)), ..) => reply_counts(command, args, &rows.0, replies),
            (Run::Node(Is::Slow(command)), ..) => {
                let slow = &self.cx.clients.statistics.slow;
                slow.write_reply(command, args, slow_entries_max(mode), &rows.0, replies);
            }
            (Run::Node(Is::HotKeys), ..) => {
                if let Some(user) = &self.cx.clients[request_id.conn].restricted {
                    rows.0
                        .retain(|name, _| user.permissions.may_read(key_of(name)));
                }
                hot::write_reply(&rows.0, replies);
            }
            (Run::Node(Is::ClientList), ..) => {
                let lines = (rows.0.keys()).map(|line| String::from_utf8_lossy(line) + "\n");
                replies.verbatim("txt", &lines.collect::<String>());
            }
            (Run::Node(Is::ClientKill), 3, 0) => replies.error("ERR No such client"),
            (Run::Node(Is::ClientKill), 3, _) => replies.ok(),
            (.., count) => replies.integer(count as i64),
        }
    }

    /// Runs a command such as CLIENT LIST for another process. Ignores errors, which that process reports.
    pub(crate) fn run_for_other(&mut self, spec: &Spec, command: Args<'_>) -> Rows {
        let rows =
            needs_routers(spec).map(|_| self.run_on_clients(None, PortMode::Redis, spec, command));
        rows.and_then(Result::ok).unwrap_or_default()
    }

    /// Runs a command on this process's clients; `own` is the client that sent it. `Err` is the error reply.
    fn run_on_clients(
        &mut self,
        own: Option<ConnId>,
        mode: PortMode,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<Rows, Vec<u8>> {
        let (now_tick, mut end) = (self.cx.env.now_tick, None);
        let is_meant = match spec.run {
            Run::Node(Is::Listen(command)) => {
                let is_counted = |conn| {
                    (self.cx.clients.get(conn)).is_some_and(|one| one.profile.is_counted_at(mode))
                };
                return Ok(Rows(self.listeners.counts_for(command, args, is_counted)));
            }
            Run::Node(Is::Slow(command)) => {
                let slow = &mut self.cx.clients.statistics.slow;
                return slow.run(command, args, slow_entries_max(mode)).map(Rows);
            }
            Run::Node(Is::HotKeys) => return Ok(Rows(self.cx.clients.statistics.hot.rows())),
            Run::Node(Is::ClientList) => command::listed(own, args)?,
            Run::Node(Is::ClientKill) => command::killed(own, args, self.users, now_tick)?,
            _ => {
                let (id, how) = unblock(args)?;
                end = Some(how);
                Box::new(move |other: &Profile| other.serial as i64 == id)
            }
        };
        let clients = &self.cx.clients;
        let meant = clients.seen_at(mode).filter(|other| is_meant(other));
        let mut meant: Vec<_> = meant
            .map(|other| (other.conn, clients[other.conn].line(now_tick)))
            .collect();
        if let Some(end) = end {
            meant.retain(|(conn, _)| self.blocking.end_wait(self.cx, *conn, end));
        } else if matches!(spec.run, Run::Node(Is::ClientKill)) {
            for (conn, _) in &meant {
                self.blocking.kill(self.cx, *conn);
            }
        }
        let lines = meant.into_iter().map(|(_, line)| (line.into_bytes(), 1));
        Ok(Rows(lines.collect()))
    }
}

fn slow_entries_max(mode: PortMode) -> usize {
    match mode {
        PortMode::Redis => SLOW_ENTRIES_SHARED_MAX,
        _ => usize::MAX,
    }
}
