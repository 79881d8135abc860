//! MULTI, WATCH and EXEC: a connection gathers commands until they go through the log as one.
//!
//! Before EXEC a transaction exists only here: the connection queues its commands, and keeps the versions
//! that a linearizable read returned for its watched keys. So nothing is lost or moved with a slot, and a
//! closed connection leaves nothing behind. EXEC sends it as one write, even if it only reads: its shard
//! checks atomically that the versions still hold.
//!
//! Requests after WATCH wait for its answer, so the versions are older than all values that the client reads.
//!
//! A queued SELECT applies to the keys of the later commands. The connection switches to that database only
//! if EXEC runs, so the client's next request waits for the outcome.
//!
//! A cluster client's command is queued only where its slot is served, since such clients expect the redirect
//! there. A version is the value of a per-slot counter that each change increments. An absent key has the
//! version of the slot's last removal, and versions move with their slot. So equal versions prove that the
//! key is untouched.

use kvorum_kv::command::table;
use kvorum_kv::permissions::Denial;
use kvorum_kv::{
    CrossSlot, NodeCommand, Run, ScriptCommand, Spec, Transaction, is_about_all, keys_of,
    slot_of_keys,
};
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, ArgsBuf, Replies, TransactionLimits};

use super::Clients;
use super::client::Client;
use super::command::select;
use crate::backend::local::Groups;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::{QUEUE_COPIES, WATCHED_BYTES_MAX, WATCHED_KEYS_MAX};
use crate::outcome::{Outcome, RequestRefusal};
use crate::request::{Call, RequestId};
use crate::scripts::Scripts;
use crate::settings::Setting;

pub(crate) const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
const NOT_ALLOWED: &str = "ERR Command not allowed inside a transaction";

const NO_SEARCH: &str = "ERR Command not allowed inside a transaction: a search is not one moment in all \
    shards. Send FT.* commands without MULTI; in redis-py, use pipeline(transaction=False)";

/// The state of a connection's transaction, which EXEC takes.
pub(crate) struct Queued {
    pub(crate) commands: kvorum_resp::Transaction,
    pub(crate) database: Option<u8>,
    pub(crate) watched: Vec<(Vec<u8>, i64)>,
}

impl Client {
    pub(crate) fn begin_transaction(&mut self) -> Result<(), &'static str> {
        if !self.connection.begin_transaction() {
            return Err("ERR MULTI calls can not be nested");
        }
        (self.has_new_permissions, self.queued_lines) = (false, Vec::new());
        Ok(())
    }

    /// Returns true if adding the keys of this WATCH keeps the connection within the limits on watched keys.
    pub(crate) fn has_room_to_watch(&self, args: Args<'_>) -> bool {
        let bytes: usize = self.watched.iter().map(|(key, _)| key.len()).sum();
        self.watched.len() + args.len() - 1 <= WATCHED_KEYS_MAX
            && bytes + args.payload_bytes() <= WATCHED_BYTES_MAX
    }

    /// Returns true if a cluster client sends CLUSTER GETKEYSINSLOT, or has queued it.
    pub(crate) fn lists_local_keys(&mut self, call: &Call<'_>) -> bool {
        let lists = |spec: &Spec| matches!(spec.run, Run::Node(NodeCommand::ClusterGetkeysinslot));
        let queue = self.connection.transaction();
        let queued = queue.iter().flat_map(|queue| queue.queued());
        call.mode != PortMode::Redis
            && (lists(call.spec)
                || queued
                    .filter_map(|args| table::of_request(args.as_args()))
                    .any(lists))
    }

    /// Returns true if the client's user may still run the queued commands. `Err` says why not.
    pub(crate) fn check_queue(&mut self) -> Result<(), &'static str> {
        if !self.has_new_permissions {
            return Ok(());
        }
        let (Some(user), Some(queue)) = (&self.restricted, self.connection.transaction()) else {
            return Ok(());
        };
        for args in queue.queued().iter().map(ArgsBuf::as_args) {
            let Ok(spec) = Transaction::spec_of(args) else {
                continue;
            };
            let denial = user.permissions.check(spec, args).err();
            let of_patterns = user.permissions.check_patterns(spec, args).err();
            match denial.or(of_patterns.map(|_| Denial::Key(0, b""))) {
                Some(Denial::Command(_)) => {
                    return Err("no permission to execute the command or subcommand");
                }
                Some(Denial::Key(..)) => return Err("no permission to touch the specified keys"),
                Some(Denial::Channel(..)) => {
                    return Err("no permission to access one of the channels used as arguments");
                }
                None => {}
            }
        }
        Ok(())
    }

    /// Takes the queued commands and watched keys for EXEC, which ends both. `Err` is the error reply.
    pub(crate) fn take_queued(&mut self) -> Result<Queued, &'static str> {
        let commands = self.connection.take_transaction();
        let commands = commands.ok_or("ERR EXEC without MULTI")?;
        let database = self.queued_database.take();
        let watched = std::mem::take(&mut self.watched);
        if commands.is_dirty() {
            return Err(ABORTED);
        }
        if let Some(user) = &self.restricted {
            let queued = commands.queued().iter().map(ArgsBuf::as_args);
            user.permissions.check_size(
                queued.filter_map(|args| Some((Transaction::spec_of(args).ok()?, args))),
            )?;
        }
        Ok(Queued {
            commands,
            database,
            watched,
        })
    }

    pub(crate) fn discard_transaction(&mut self) {
        self.connection.take_transaction();
        (self.watched, self.queued_database) = (Vec::new(), None);
    }
}

impl Clients {
    /// Queues a command in MULTI. Cluster clients expect a redirect here, and not at EXEC.
    pub(crate) fn queue(
        &mut self,
        env: &Env,
        scripts: &mut Scripts,
        call: &Call<'_>,
        groups: &mut dyn Groups,
    ) {
        let (request_id, spec, args) = (call.request_id, call.spec, call.args);
        let is_select = matches!(spec.run, Run::Node(NodeCommand::Select));
        let refusal = match () {
            _ if matches!(spec.run, Run::Node(NodeCommand::Search(_))) => {
                Some(RequestRefusal::error(NO_SEARCH))
            }
            _ if !spec.may_be_queued() && !is_select => Some(RequestRefusal::error(NOT_ALLOWED)),
            _ if call.mode == PortMode::Redis => None,
            _ if is_about_all(spec) => Some(RequestRefusal::error(NOT_ALLOWED)),
            _ => match slot_of_keys(keys_of(spec, args)) {
                Err(CrossSlot) => Some(RequestRefusal::CROSS_SLOT),
                Ok(slot) => slot.and_then(|slot| groups.redirection(call.mode, slot)),
            },
        };
        if let Some(request_refusal) = refusal {
            return self.refuse(request_id, args, request_refusal.text());
        }
        if let Run::Node(NodeCommand::Script(load @ ScriptCommand::Load)) = spec.run {
            // Cache the script now, since a later command of the transaction may call it.
            scripts.answer(load, args, &mut Replies::nobody());
        }
        let room = self.memory.headroom.unwrap_or(usize::MAX) / QUEUE_COPIES;
        let client = &mut self[request_id.conn];
        if is_select {
            let database = client
                .queued_database
                .get_or_insert(client.profile.database);
            select(database, args, &mut Replies::nobody());
        }
        let mut limits = TransactionLimits::default();
        let request_bytes = client.input_limits(env).request_bytes_max as usize;
        limits.bytes_max = limits.bytes_max.min(room).max(request_bytes);
        let connection = &mut client.connection;
        let queue = connection.transaction().expect("MULTI came before");
        if let Some(most) = env.tuning.get(Setting::MultiCommandsLimit) {
            limits.commands_max = most as usize;
        }
        if queue.queue(args, &limits).is_err() {
            let text = format!(
                "ERR the transaction has too many commands or bytes: at most {} commands \
                 ('multi-commands-limit') and {} MiB ('proto-max-bulk-len')",
                limits.commands_max,
                request_bytes >> 20
            );
            return self.refuse(request_id, args, text.as_bytes());
        }
        // QUEUED is not counted in the statistics: EXEC is counted for the whole transaction.
        connection.reply(request_id.seq, |replies| replies.simple("QUEUED"));
        let lines = self.audit.take(request_id.key());
        self[request_id.conn].queued_lines.extend(lines);
    }

    /// Stores the key versions that WATCH has read, and replies. A key already watched keeps its version.
    pub(crate) fn watch_answered(
        &mut self,
        request_id: RequestId,
        request: Args<'_>,
        outcome: &Outcome<'_>,
    ) {
        let mut elements = match outcome.value() {
            Ok(reply) => Elements::new(reply),
            Err(text) => return self.reply_error(request_id, text),
        };
        elements.array();
        let keys = request.iter().skip(1);
        let versions: Option<Vec<_>> = keys.map(|key| Some((key, elements.integer()?))).collect();
        if let Some(client) = self.get_mut(request_id.conn) {
            for (key, version) in versions.iter().flatten() {
                if client.watched.iter().all(|(known, _)| known != key) {
                    client.watched.push((key.to_vec(), *version));
                }
            }
        }
        let unread = "ERR the versions of the watched keys could not be read";
        self.reply_ok(request_id, versions.map(drop).ok_or(unread));
    }
}
