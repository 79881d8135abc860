//! MULTI, WATCH and EXEC: what a connection gathers until all of it goes through the log as one command.
//!
//! Before EXEC a transaction is only here: the connection queues its commands, and keeps the versions that a
//! linearizable read gave for its watched keys. So nothing is lost or moved with a slot, and a connection
//! that ends leaves nothing behind. EXEC makes one write of it, even if it only reads: its shard decides at
//! one moment whether the versions still hold.
//!
//! What a client sends behind WATCH waits for the answer, so the versions are older than all that it reads.
//!
//! A queued SELECT names the keys of the commands behind it. The connection gets that database only if EXEC
//! runs, so the client's next request waits for the outcome.
//!
//! A cluster client's command is queued only where its slot is served, since such clients expect the
//! redirect there. A version is a number of the slot that each change counts up. An absent key has the
//! version of the slot's last removal, and versions move with their slot. So equal versions prove that the
//! key is untouched.

use kvorum_base::ConnId;
use kvorum_kv::command::table;
use kvorum_kv::rights::Denial;
use kvorum_kv::{
    CrossSlot, NodeCommand, Part, Run, ScriptCommand, Transaction, is_about_all, keys_of,
    slot_of_keys,
};
use kvorum_resp::{ArgsBuf, Replies, TransactionLimits, replay};

use crate::backend::local::Groups;
use crate::connection::command::select;
use crate::event::PortMode;
use crate::fanout::gather::Goal;
use crate::front::Front;
use crate::limits::{ANSWERS_BYTES_MAX, WATCHED_BYTES_MAX, WATCHED_KEYS_MAX};
use crate::outcome::Rejection;
use crate::request::{Call, Ran};
use crate::router::table::Owner;

const TOO_MANY_WATCHED: &str = "ERR too many keys or bytes of keys are watched";
const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
const RIGHTS_CHANGED: &str = "NOPERM ACLs rules changed between the moment the transaction was accumulated \
    and the EXEC call. This command is no longer allowed for the following reason: ";
const NOT_ALLOWED: &str = "ERR Command not allowed inside a transaction";
const TOO_MUCH_SAID: &str = "EXECABORT Transaction discarded because of: the replies to its commands \
    that are about no key are longer than 16 MiB";

impl Front {
    /// Runs one of these commands.
    pub(super) fn transact(
        &mut self,
        call: &Call<'_>,
        command: NodeCommand,
        groups: &mut dyn Groups,
    ) -> Ran {
        let connection = &mut self.cx.clients[call.asked.conn].connection;
        let is_begun = connection.transaction().is_some();
        let result = match command {
            NodeCommand::Multi if connection.begin_transaction() => {
                self.cx.clients[call.asked.conn].has_new_rights = false;
                Ok(())
            }
            NodeCommand::Multi => Err("ERR MULTI calls can not be nested"),
            NodeCommand::Watch if is_begun => Err("ERR WATCH inside MULTI is not allowed"),
            NodeCommand::Watch => return self.watch(call),
            NodeCommand::Exec if let Err(why) = self.check_queue(call.asked.conn) => {
                let client = &mut self.cx.clients[call.asked.conn];
                client.discard_transaction();
                self.cx.clients.reply_error(
                    call.asked,
                    [RIGHTS_CHANGED.as_bytes(), why.as_bytes()].concat(),
                );
                return Ok(());
            }
            NodeCommand::Exec => {
                let result = self.exec(call, groups);
                self.cx.clients.end_tracked_command(call.asked.conn);
                if result.is_ok() {
                    return Ok(());
                }
                result
            }
            NodeCommand::Discard if !is_begun => Err("ERR DISCARD without MULTI"),
            _ => {
                let client = &mut self.cx.clients[call.asked.conn];
                client.discard_transaction();
                Ok(())
            }
        };
        self.cx.clients.reply_ok(call.asked, result);
        Ok(())
    }

    /// Queues a command. Cluster clients look for the redirect here, and not at EXEC.
    pub(super) fn queue(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        let (asked, spec, args) = (call.asked, call.spec, call.args);
        let is_select = matches!(spec.run, Run::Node(NodeCommand::Select));
        let refusal = match slot_of_keys(keys_of(spec, args)) {
            _ if !spec.may_be_queued() && !is_select => Some(Rejection::error(NOT_ALLOWED)),
            _ if call.mode == PortMode::Redis => None,
            _ if is_about_all(spec) => Some(Rejection::error(NOT_ALLOWED)),
            Err(CrossSlot) => Some(Rejection::CROSS_SLOT),
            Ok(slot) => slot.and_then(|slot| groups.redirection(call.mode, slot)),
        };
        if let Some(rejection) = refusal {
            return self.cx.clients.reject(asked, args, rejection.text());
        }
        if let Run::Node(NodeCommand::Script(load @ ScriptCommand::Load)) = spec.run {
            // A later command of the transaction may call it.
            self.scripts
                .answer(load, args, |_| false, &mut Replies::nobody());
        }
        let client = &mut self.cx.clients[asked.conn];
        if is_select {
            let database = client
                .queued_database
                .get_or_insert(client.profile.database);
            select(database, args, &mut Replies::nobody());
        }
        let connection = &mut client.connection;
        let queue = connection.transaction().expect("MULTI came before");
        let mut limits = TransactionLimits::default();
        if let Some(most) = self.cx.env.tuning.get(crate::Setting::MultiCommandsLimit) {
            limits.commands_max = most as usize;
        }
        if queue.queue(args, &limits).is_err() {
            let text = format!(
                "ERR the transaction has too many commands or bytes: at most {} commands \
                 ('multi-commands-limit') and 32 MiB",
                limits.commands_max
            );
            return self.cx.clients.reject(asked, args, text.as_bytes());
        }
        // It is not done yet: EXEC is counted for all.
        connection.reply(asked.seq, |replies| replies.simple("QUEUED"));
    }

    /// Whether the client's user may still run what it has queued. `Err` says why not.
    fn check_queue(&mut self, conn: ConnId) -> Result<(), &'static str> {
        let client = &mut self.cx.clients[conn];
        if !client.has_new_rights {
            return Ok(());
        }
        let (Some(user), Some(queue)) = (&client.restricted, client.connection.transaction())
        else {
            return Ok(());
        };
        for words in queue.queued().iter().map(ArgsBuf::as_args) {
            let Ok(spec) = Transaction::spec_of(words) else {
                continue;
            };
            let denial = user.rights.check(spec, words).err();
            let of_patterns = user.rights.check_patterns(spec, words).err();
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

    /// Asks for the versions of the keys.
    fn watch(&mut self, call: &Call<'_>) -> Ran {
        let watched = &self.cx.clients[call.asked.conn].watched;
        let bytes: usize = watched.iter().map(|(key, _)| key.len()).sum();
        if watched.len() + call.args.len() - 1 > WATCHED_KEYS_MAX
            || bytes + call.args.payload_bytes() > WATCHED_BYTES_MAX
        {
            self.cx.clients.reply_error(call.asked, TOO_MANY_WATCHED);
            return Ok(());
        }
        self.cx.clients.go_alone(call)?;
        let spec = table::lookup(b"kvorum.versions").expect("a command of the table");
        let request = call.args.skip(1).behind(&[spec.name]);
        let call = call.with(spec, &request);
        match slot_of_keys(keys_of(spec, call.args)) {
            Err(CrossSlot) if call.mode == PortMode::Redis => {
                self.fanout.gather(&mut self.cx, &call, Goal::Watch);
            }
            _ => self
                .cx
                .send(&call, keys_of(spec, call.args).first_slot(), Owner::Watch),
        }
        Ok(())
    }

    /// Ends the queueing and the watching. Commands that need no shard are answered now: they change no key,
    /// so no client can see that they were early.
    fn exec(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Result<(), &'static str> {
        let client = &mut self.cx.clients[call.asked.conn];
        let queue = client.connection.take_transaction();
        let queue = queue.ok_or("ERR EXEC without MULTI")?;
        let database = client.queued_database.take();
        let mut watched = std::mem::take(&mut client.watched);
        if self.cx.env.config.planted.has(crate::bugs::WATCH_FORGOTTEN) {
            watched.clear();
        }
        if queue.is_dirty() {
            return Err(ABORTED);
        }
        if let Some(user) = &client.restricted {
            let queued = queue.queued().iter().map(ArgsBuf::as_args);
            user.rights.check_size(
                queued.filter_map(|args| Some((Transaction::spec_of(args).ok()?, args))),
            )?;
        }
        let answers = self.answer_queued(call, queue.queued(), groups)?;
        let client = &mut self.cx.clients[call.asked.conn];
        if database.is_some_and(|database| database != client.profile.database) {
            (client.awaits, client.database_after_exec) = (Some(call.asked.seq), database);
        }
        let carry = |args: &ArgsBuf| {
            self.cx.clients[call.asked.conn]
                .with_rights(Transaction::spec_of(args.as_args()).ok()?, args.as_args())
        };
        let carried: Vec<_> = queue.queued().iter().map(carry).collect();
        let parts = queue.queued().iter().zip(&carried).zip(&answers);
        let parts = parts.map(|((args, carried), stored)| match stored.is_empty() {
            true => Part::Command(carried.as_ref().unwrap_or(args).as_args()),
            false => Part::Answered(stored),
        });
        let versions = watched.iter().map(|(key, version)| (&key[..], *version));
        let (versions, parts) = (versions.collect(), parts.collect());
        self.run_transaction(call, &Transaction { versions, parts }, groups);
        Ok(())
    }

    /// The stored reply to each queued command that needs no shard, and no bytes for the others.
    fn answer_queued(
        &mut self,
        call: &Call<'_>,
        queued: &[ArgsBuf],
        groups: &mut dyn Groups,
    ) -> Result<Vec<Vec<u8>>, &'static str> {
        let (mut answers, mut room) = (Vec::new(), ANSWERS_BYTES_MAX);
        for args in queued {
            let inner = call.with(
                Transaction::spec_of(args.as_args()).map_err(|_| ABORTED)?,
                args,
            );
            let mut stored = Vec::new();
            let mut replies = Replies::stored_within(&mut stored, room.max(1));
            match inner.spec.run {
                Run::Pure(run) => run(inner.args, &mut replies),
                // Only the reply: the connection gets its database with the outcome of EXEC.
                Run::Node(NodeCommand::Select) => select(&mut 0, inner.args, &mut replies),
                Run::Node(command) if !inner.spec.is_message() => {
                    self.answer_local(&inner, command, groups, &mut replies);
                }
                _ => {
                    self.cx.clients.track(
                        &self.cx.env.config,
                        call.asked,
                        (inner.spec, inner.args),
                    );
                }
            }
            if replies.is_cut() {
                return Err(TOO_MUCH_SAID);
            }
            self.pubsub
                .spread_scripts(&mut self.cx, &inner, &stored, Owner::Nobody);
            room -= stored.len();
            answers.push(stored);
        }
        Ok(answers)
    }

    /// Sends a transaction to its shard, or answers it if it needs none.
    pub(super) fn run_transaction(
        &mut self,
        call: &Call<'_>,
        transaction: &Transaction<'_>,
        groups: &mut dyn Groups,
    ) {
        let Some(answers) = transaction.answers() else {
            return self.run_or_hold(
                &call.with(Transaction::spec(), &transaction.words()),
                groups,
            );
        };
        self.cx.clients.reply(call.asked, |replies| {
            replies.array(answers.len());
            answers.iter().for_each(|stored| replay(stored, replies));
        });
    }
}
