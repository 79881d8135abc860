//! Commands that a one-Redis client sends to one process, and that all nodes and routers run
//! ([`crate::fanout::rows`]). A process of an older release ignores those that it does not know.

use kvorum_base::ConnId;
use kvorum_kv::{AclCommand, NodeCommand as Is, Run, Spec};
use kvorum_resp::{Args, Replies, store};

use super::Front;
use crate::backend::local::{Groups, NoGroups};
use crate::backend::remote::link::Awaited;
use crate::connection::command;
use crate::event::{LinkId, PortMode};
use crate::fanout::roll_call::{Process, split_stamp};
use crate::fanout::rows::Rows;
use crate::monitor::Watcher;
use crate::request::{Call, Cause, NO_CLIENT, Ran};

/// The row in which a paused process counts its clients with unfinished writes.
const WRITING: &[u8] = b"writing";

/// The row of a process that has ignored a command, since it knows one with a higher stamp.
const OUTDATED: &[u8] = b"outdated";

const CONTENDED: &str =
    "UNKNOWN other clients pause and unpause the cluster at the same time; repeat the command";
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
            let link = self.cx.dispatcher.remote.touch(link.index);
            link.put(answer.into_iter(), Awaited::Nobody, self.cx.env.now_tick);
        }
    }

    /// Runs a command for another process. Ignores errors, which that process reports.
    fn run_for_other(&mut self, sender: Watcher, command: Args<'_>, groups: &dyn Groups) -> Rows {
        if let Some((command, stamp)) = split_stamp(command) {
            return (self.pause_for_other(command.as_args(), stamp)).unwrap_or_default();
        }
        let Ok(spec) = kvorum_kv::find(command) else {
            return Rows::default();
        };
        match spec.run {
            Run::Node(Is::Monitor) => self.monitors.lease(&self.cx.env, sender),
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

    /// Runs a client's MONITOR, CONFIG RESETSTAT or ACL command in its own process.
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
            _ => self.reset_statistics(conn, groups),
        }
        replies.ok();
    }

    /// Runs another process's CLIENT PAUSE or UNPAUSE. `None` if the command is wrong.
    fn pause_for_other(&mut self, command: Args<'_>, stamp: u64) -> Option<Rows> {
        let change = parse_pause(kvorum_kv::find(command).ok()?, command).ok()?;
        (self.cx.clients).change_pause(&self.cx.env, change, Some(stamp));
        let mut rows = self.rows_of_pause(None);
        if self.cx.clients.pause.is_past(stamp) {
            rows.0.insert(OUTDATED.to_vec(), 1);
        }
        Some(rows)
    }

    /// Returns this process's answer to CLIENT PAUSE or UNPAUSE. `own` is the client that has sent it.
    fn rows_of_pause(&self, own: Option<ConnId>) -> Rows {
        let mut rows = Rows([(WRITING.to_vec(), self.cx.clients.writing_count(own))].into());
        if !self.cx.env.is_router() {
            let (node, others) = self.pubsub.live_nodes();
            rows.note_present(Process::Node(node));
            others.for_each(|node| rows.expect(Process::Node(node)));
        }
        rows
    }

    /// Runs CLIENT PAUSE or UNPAUSE. At a one-Redis port the other processes were asked first. They are asked
    /// again until all have answered. As in Redis, no write may take effect after the reply to a pause, so
    /// their earlier writes must have ended too.
    pub(super) fn pause(&mut self, call: &Call<'_>) -> Ran {
        let (parsed, conn) = (parse_pause(call.spec, call.args), call.request_id.conn);
        let is_of_cluster = call.mode == PortMode::Redis;
        let mut failure = None;
        if let Ok(change) = parsed {
            let sent = (self.fanout.findings(conn)).and_then(|found| found.pause_stamp);
            let stamp = sent.unwrap_or_else(|| self.cx.clients.pause.next_stamp(&self.cx.env));
            (self.cx.clients).change_pause(&self.cx.env, change, is_of_cluster.then_some(stamp));
            if is_of_cluster && change.is_none_or(|(ms, _)| ms > 0) {
                failure = self.failure_of_pause(call, change.is_some(), stamp);
            }
        }
        let (env, clients) = (&self.cx.env, &mut self.cx.clients);
        match failure {
            None => clients.reply_ok(call.request_id, parsed.map(drop)),
            Some(_)
                if (self.fanout).repeat_broadcast(
                    conn,
                    env.now_tick,
                    env.config.deadline_ticks,
                ) =>
            {
                return Err(Cause::Broadcast);
            }
            Some(text) => clients.reply_error(call.request_id, text),
        }
        Ok(())
    }

    /// Returns the error for a pause, or for its end, that does not hold in the whole cluster yet.
    fn failure_of_pause(&self, call: &Call<'_>, begins: bool, stamp: u64) -> Option<String> {
        let mut rows = self.rows_of_pause(Some(call.request_id.conn));
        let findings = self.fanout.findings(call.request_id.conn);
        let others = findings.and_then(|found| found.rows(call.args));
        rows.add(others.cloned().unwrap_or_default());
        for address in self.cx.dispatcher.remote.existing_nodes() {
            rows.expect(Process::Address(address));
        }
        if rows.0.contains_key(OUTDATED) || self.cx.clients.pause.is_past(stamp) {
            return Some(CONTENDED.to_owned());
        }
        let Some(absent) = rows.first_absent() else {
            return (begins && rows.0[WRITING] > 0).then(|| STILL_WRITING.to_owned());
        };
        let state = if begins { "paused" } else { "unpaused" };
        Some(format!(
            "UNKNOWN the clients are {state}, except perhaps those of {absent}, which does not answer; \
             repeat the command once it answers or is stopped"
        ))
    }
}

/// Returns the milliseconds of a CLIENT PAUSE and whether reads wait too, or `None` for CLIENT UNPAUSE.
fn parse_pause(spec: &Spec, args: Args<'_>) -> Result<Option<(u64, bool)>, &'static str> {
    (spec.is(Is::ClientPause).then(|| command::pause(args))).transpose()
}
