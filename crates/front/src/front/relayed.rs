//! Commands that a one-Redis client sends to one process, and that all nodes and routers run
//! ([`crate::fanout::rows`]). A process of an older release ignores those that it does not know.

use kvorum_kv::{AclCommand, NodeCommand as Is, Run};
use kvorum_resp::{Args, Replies, store};

use super::Front;
use crate::backend::local::{Groups, NoGroups};
use crate::backend::remote::link::Awaited;
use crate::connection::command;
use crate::event::{LinkId, PortMode};
use crate::fanout::rows::Rows;
use crate::monitor::Watcher;
use crate::request::{Call, Cause, NO_CLIENT, Ran};

/// The row in which a paused process counts its clients with unfinished writes.
const WRITING: &[u8] = b"writing";

const STILL_WRITING: &str =
    "TRYAGAIN the clients are paused, but earlier writes have not ended yet";

impl Front {
    /// Answers KVORUM.LINK CLIENTS, by which another process runs a command such as CLIENT LIST here.
    pub(super) fn answer_front_end(&mut self, call: &Call<'_>, groups: &dyn Groups) {
        let command = call.args.skip(3);
        let rows = self.run_for_other(Watcher::FrontEnd(call.request_id.conn), command, groups);
        match call.args.get(2) {
            b"ROUTERS" => self
                .fanout
                .relay(&mut self.cx, call.request_id, command, rows),
            _ => (self.cx.clients).reply(call.request_id, |replies| rows.write_reply(replies)),
        }
    }

    /// Answers a command such as CLIENT LIST that a node pushed to this router. `args[0]` is a request id.
    pub(super) fn answer_node(&mut self, link: LinkId, args: Args<'_>) {
        if args.len() > 1 {
            let rows = self.run_for_other(Watcher::Node(link), args.skip(1), &NoGroups);
            let rows = store(|replies| rows.write_reply(replies));
            let answer: [&[u8]; 4] = [b"KVORUM.LINK", b"ROWS", args.get(0), &rows];
            let link = self.cx.router.remote.touch(link.index);
            link.put(answer.into_iter(), Awaited::Nobody, self.cx.env.now_tick);
        }
    }

    /// Runs a command for another process. Ignores errors, which that process reports.
    fn run_for_other(&mut self, sender: Watcher, command: Args<'_>, groups: &dyn Groups) -> Rows {
        let Ok(spec) = kvorum_kv::find(command) else {
            return Rows::default();
        };
        let (env, clients) = (&self.cx.env, &mut self.cx.clients);
        match spec.run {
            Run::Node(Is::ClientPause) => {
                if let Ok(pause) = command::pause(command) {
                    clients.pause.extend(env, pause, true);
                    return Rows([(WRITING.to_vec(), clients.writing_count(None))].into());
                }
            }
            Run::Node(Is::ClientUnpause) => clients.end_pause(env),
            Run::Node(Is::Monitor) => self.monitors.lease(env, sender),
            Run::Node(Is::Acl(AclCommand::Log)) => return Rows(self.acl.run_log(command)),
            Run::Node(Is::ConfigResetstat) => {
                self.reset_statistics(NO_CLIENT, groups);
                self.fanout.request_baselines(&mut self.cx);
            }
            _ if kvorum_kv::is_repeatable(spec) => self.receive_catalog(command.get(2)),
            _ => return self.client_commands().run_for_other(spec, command),
        }
        Rows::default()
    }

    /// Runs a client's MONITOR, CLIENT UNPAUSE, CONFIG RESETSTAT or ACL command in its own process.
    pub(super) fn answer_relayed(
        &mut self,
        call: &Call<'_>,
        command: Is,
        groups: &dyn Groups,
        replies: &mut Replies<'_>,
    ) {
        let conn = call.request_id.conn;
        match command {
            Is::Acl(command) => {
                let others = (self.fanout.findings(conn)).and_then(|found| found.rows(call.args));
                let others = others.map(|rows| &rows.0);
                return self
                    .acl
                    .answer_acl(&self.cx, call, command, others, replies);
            }
            Is::Monitor => self.monitors.begin(conn),
            Is::ClientUnpause => self.cx.clients.end_pause(&self.cx.env),
            _ => self.reset_statistics(conn, groups),
        }
        replies.ok();
    }

    /// Runs CLIENT PAUSE. At a one-Redis port the other processes have already paused. As in Redis, no write
    /// may take effect after the reply, so they are asked again until their earlier writes have ended.
    pub(super) fn pause(&mut self, call: &Call<'_>) -> Ran {
        let (env, clients, conn) = (&self.cx.env, &mut self.cx.clients, call.request_id.conn);
        let parsed = command::pause(call.args);
        if let Ok(pause @ (ms, _)) = parsed {
            clients
                .pause
                .extend(env, pause, call.mode == PortMode::Redis);
            let rows = self
                .fanout
                .findings(conn)
                .and_then(|found| found.rows(call.args));
            let elsewhere = rows.and_then(|rows| rows.0.get(WRITING));
            let is_writing =
                elsewhere.is_some_and(|count| *count > 0) || clients.writing_count(Some(conn)) > 0;
            if call.mode == PortMode::Redis && ms > 0 && is_writing {
                if (self.fanout).repeat_broadcast(conn, env.now_tick, env.config.deadline_ticks) {
                    return Err(Cause::Broadcast);
                }
                clients.reply_error(call.request_id, STILL_WRITING);
                return Ok(());
            }
        }
        clients.reply_ok(call.request_id, parsed.map(drop));
        Ok(())
    }
}
