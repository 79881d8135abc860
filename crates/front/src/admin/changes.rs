//! Changes of the [`crate::catalog`], from a client's command to its reply: libraries, users, settings and
//! indexes.

use std::collections::BTreeMap;

use kvorum_base::ConnId;
use kvorum_kv::catalog::{USER_ROW, rows_of};
use kvorum_kv::search::DATABASE;
use kvorum_kv::spec::AllKeys;
use kvorum_kv::{AclCommand, NodeCommand, Run, SearchCommand};
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, ArgsBuf, Replies, replay};

use super::config::change_of_settings;
use super::installs::{Installs, Then};
use crate::acl::Acl;
use crate::catalog::Change;
use crate::connection::writes::flushed_database;
use crate::context::{Context, spec_of};
use crate::dispatch::table::SubRequest;
use crate::event::{Effect, PortMode};
use crate::fanout::Fanout;
use crate::limits::SETTING_SPREAD_TICKS;
use crate::outcome::Outcome;
use crate::request::{Call, NO_CLIENT, Ran, RequestId};
use crate::search::definitions;
use crate::settings::{NOTIFICATIONS, is_of_shards, must_spread};
use crate::users::{DEFAULT, file};

const CONTENDED: &str = "TRYAGAIN other clients change the same users, settings or indexes";

const OLD_MANAGER: &str =
    "ERR this command or option works once all nodes run this version; nothing was done";

/// The sequence number for a metadata change that no client waits for. The numbers 0 and 1 are taken by the
/// two requests that store a new cluster's initial ACL users.
const UNAWAITED_SEQ: u32 = u32::MAX;

/// A committed change that is on its way to the other nodes and routers. Otherwise the client's next
/// connection could come to one that lacks the new user, setting or index.
#[derive(Debug)]
struct Spreading {
    request_id: RequestId,
    /// The earliest tick at which the change continues.
    due_tick: u64,
    /// True if the shards need the change before `then`.
    is_of_shards: bool,
    then: Then,
}

/// The changes of users, settings and indexes whose clients have no reply yet.
#[derive(Default, Debug)]
pub(crate) struct Changes {
    /// The changes sent to the shard manager (the Raft group for metadata), each with the client's request.
    sent: BTreeMap<ConnId, (ArgsBuf, Change)>,
    spreading: Vec<Spreading>,
    pub(crate) installs: Installs,
}

impl Changes {
    pub(crate) fn begin(&mut self, cx: &mut Context, acl: &Acl, call: &Call<'_>) -> Ran {
        cx.clients.go_alone(call)?;
        let (request_id, deadline_tick) = (call.request_id, call.deadline_tick);
        if !call.spec.is(NodeCommand::Function) {
            self.send(cx, acl, request_id, call.args.into(), deadline_tick);
            return Ok(());
        }
        let args = kvorum_kv::change_of_catalog(call.args, call.mode != PortMode::Redis);
        self.sent.remove(&request_id.conn);
        (self.installs).change_if_all_answer(cx, request_id, args, deadline_tick);
        Ok(())
    }

    /// Begins an ACL command that changes users or uses their file.
    pub(crate) fn run_acl(
        &mut self,
        cx: &mut Context,
        acl: &Acl,
        call: &Call<'_>,
        command: AclCommand,
    ) -> Ran {
        if !matches!(command, AclCommand::Load | AclCommand::Save) {
            return self.begin(cx, acl, call);
        }
        cx.clients.go_alone(call)?;
        let conn = call.request_id.conn;
        cx.clients[conn].at_file = Some(call.request_id);
        cx.env.effects.push(match command {
            AclCommand::Load => Effect::ReadUsers(conn),
            _ => Effect::WriteUsers(conn, file::write(acl.users())),
        });
        Ok(())
    }

    /// Continues ACL LOAD or SAVE after the I/O loop has read the ACL file, or has written it (`Ok(None)`).
    pub(crate) fn file_is_done(
        &mut self,
        cx: &mut Context,
        acl: &Acl,
        conn: ConnId,
        done: Result<Option<&[u8]>, &str>,
    ) {
        let client = cx.clients.get_mut(conn);
        let Some(asked) = client.and_then(|client| client.at_file.take()) else {
            return;
        };
        match done {
            Ok(Some(text)) => {
                let request = [b"ACL", &b"LOAD"[..], text].iter().collect();
                self.send(cx, acl, asked, request, cx.env.deadline_tick());
            }
            Ok(None) => cx.clients.reply_ok(asked, Ok(())),
            Err(why) => cx.clients.reply_error(asked, format!("ERR {why}")),
        }
    }

    /// Computes a change of the catalog (users, settings, indexes) from the local copy, and sends it to the
    /// shard manager, the Raft group that stores the catalog.
    fn send(
        &mut self,
        cx: &mut Context,
        acl: &Acl,
        request_id: RequestId,
        request: ArgsBuf,
        deadline_tick: u64,
    ) {
        let (spec, args) = (spec_of(&request), request.as_args());
        let change = match spec.run {
            Run::Node(NodeCommand::Acl(_)) => {
                let mode = cx.clients[request_id.conn].profile.mode;
                acl.change_of_users(cx, args, mode != PortMode::Redis)
            }
            Run::Node(NodeCommand::ConfigSet) => change_of_settings(cx, acl, args),
            _ => definitions::change(&cx.env.catalog, &cx.clients[request_id.conn], (spec, args)),
        };
        if change.rows.is_empty() && !change.rests_on_all {
            return cx.clients.reply_stored(request_id, &change.reply);
        }
        let argv = kvorum_kv::putting(&change.rows);
        self.sent.insert(request_id.conn, (request, change));
        match spec.all_keys {
            // A flush that cannot remove the keys must not drop their indexes.
            Some(_) => (self.installs).change_if_all_answer(cx, request_id, argv, deadline_tick),
            None => cx.send_to_manager(request_id, &argv, deadline_tick),
        }
    }

    /// Handles the metadata group's answer to a change of users, settings or indexes. The caller has already
    /// adopted the new metadata in that answer.
    pub(crate) fn answered(
        &mut self,
        cx: &mut Context,
        acl: &mut Acl,
        fanout: &mut Fanout,
        sub_request: &SubRequest,
        outcome: &Outcome<'_>,
    ) {
        let (request_id, answer) = (sub_request.request_id, read_answer(outcome));
        let was_put = answer.map(|(result, _)| Elements::new(result).integer() == Some(1));
        if request_id.key() == (NO_CLIENT, UNAWAITED_SEQ) {
            return;
        }
        if self.installs.has(request_id) {
            return self.installs.answered(cx, request_id, outcome);
        }
        if request_id.conn == NO_CLIENT {
            return acl.first_users_answered(cx, sub_request, outcome, was_put);
        }
        let change = self.sent.remove(&request_id.conn);
        // This front end built the request, so a syntax error means that the node is too old for this change.
        if change.is_some() && outcome.value() == Err(b"ERR syntax error") {
            return cx.clients.reply_error(request_id, OLD_MANAGER);
        }
        let Some((result, catalog)) = answer else {
            return cx
                .clients
                .reply(request_id, |replies| outcome.write_reply(replies));
        };
        match change {
            Some((request, change)) if was_put == Some(false) || has_missed_users(cx, &change) => {
                match cx.env.now_tick < sub_request.deadline_tick {
                    true => self.send(cx, acl, request_id, request, sub_request.deadline_tick),
                    false => cx.clients.reply_error(request_id, CONTENDED),
                }
            }
            Some((request, change)) => {
                let rows = || change.rows.iter();
                if rows().any(|[_, before, after]| before != after) {
                    fanout.announce_catalog(cx, request_id);
                }
                let is_of_shards = !catalog.is_empty() && rows().any(|[row, ..]| is_of_shards(row));
                let waits = !is_of_shards && rows().any(must_spread);
                self.spreading.push(Spreading {
                    request_id,
                    due_tick: cx.env.now_tick + u64::from(waits) * SETTING_SPREAD_TICKS,
                    is_of_shards,
                    then: match spec_of(&request).all_keys.filter(|_| is_of_shards) {
                        Some(_) => Then::Rerun(request),
                        None => Then::Reply(change.reply),
                    },
                });
                self.go_on(cx, fanout, false);
            }
            None if catalog.is_empty() || needs_no_shard(sub_request) => {
                (cx.clients).reply(request_id, |replies| {
                    Outcome::Done(result).write_reply(replies);
                });
            }
            None => (self.installs).install(cx, request_id, Then::Reply(result.to_vec())),
        }
    }

    /// Continues the changes that have reached the other nodes and routers; all changes if `is_stopping`.
    pub(crate) fn go_on(&mut self, cx: &mut Context, fanout: &Fanout, is_stopping: bool) {
        let now_tick = cx.env.now_tick;
        let has_spread = |change: &mut Spreading| {
            is_stopping || change.due_tick <= now_tick && !fanout.awaits_answers(change.request_id)
        };
        for change in self.spreading.extract_if(.., has_spread) {
            match change.then {
                Then::Reply(reply) if !change.is_of_shards => {
                    cx.clients.reply_stored(change.request_id, &reply);
                }
                then => self.installs.install(cx, change.request_id, then),
            }
        }
    }

    pub(crate) fn closed(&mut self, conn: ConnId) {
        self.sent.remove(&conn);
    }
}

/// Runs CONFIG SET inside MULTI, where it cannot wait for Raft, and so refuses changes. The exception is
/// `notify-keyspace-events`, which applications do set inside MULTI. That change is sent without waiting or
/// retry.
pub(crate) fn config_set_queued(
    cx: &mut Context,
    acl: &Acl,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let change = change_of_settings(cx, acl, args);
    match &change.rows[..] {
        [] => {}
        [[row, ..]] if row[1..] == *NOTIFICATIONS.as_bytes() => {
            let request_id = RequestId::by_nobody(UNAWAITED_SEQ);
            let argv = kvorum_kv::putting(&change.rows);
            cx.send_to_manager(request_id, &argv, cx.env.deadline_tick());
        }
        _ => {
            return replies
                .error("ERR CONFIG SET changes the whole cluster: send it outside MULTI");
        }
    }
    replay(&change.reply, replies);
}

/// Returns true if an FT.* command changes only index metadata. FT.DROPINDEX DD also deletes keys.
pub(crate) fn changes_indexes(command: SearchCommand, args: Args<'_>) -> bool {
    use SearchCommand::{
        AliasAdd, AliasDel, AliasUpdate, Alter, Create, DictAdd, DictDel, DropIndex, SynUpdate,
    };
    let deletes = args.len() == 3 && args.get(2).eq_ignore_ascii_case(b"DD");
    match command {
        Create | Alter | AliasAdd | AliasUpdate | AliasDel | SynUpdate | DictAdd | DictDel => true,
        DropIndex => !deletes,
        _ => false,
    }
}

/// Returns true if a request flushes the database that has the search indexes. As in Redis, that drops them.
pub(crate) fn flushes_indexes(cx: &Context, call: &Call<'_>) -> bool {
    let is_flush = call.spec.all_keys == Some(AllKeys::FlushAll)
        || flushed_database(call.spec, call.args) == Some(DATABASE);
    is_flush
        && call.mode != PortMode::Replica
        && !cx.env.is_loading
        && !cx.clients.is_link(call.request_id.conn)
        && kvorum_kv::resolve(call.spec, call.args, &mut Vec::new()).is_ok()
}

/// Splits the metadata group's answer into the command's result and the encoded catalog (all metadata).
pub(crate) fn read_answer<'a>(outcome: &'a Outcome<'_>) -> Option<(&'a [u8], &'a [u8])> {
    let mut elements = Elements::new(outcome.value().unwrap_or_default());
    elements.array()?;
    elements.raw().zip(elements.text())
}

fn has_missed_users(cx: &Context, change: &Change) -> bool {
    let is_known = |name: &[u8]| change.rows.iter().any(|[row, ..]| row[1..] == *name);
    let mut names = rows_of(cx.env.catalog.rows(), USER_ROW).map(|(name, _)| name);
    change.rests_on_all && !names.all(|name| name == DEFAULT || is_known(name))
}

/// Returns true if a metadata write changes nothing that the shards keep a copy of. All other metadata writes
/// must be passed on to the shards, even if their client has disconnected.
fn needs_no_shard(request: &SubRequest) -> bool {
    let mut rows = request.args.as_args().iter().skip(2).step_by(3);
    kvorum_kv::is_put(request.spec) && !rows.any(is_of_shards)
}
