//! Runs MULTI, WATCH and EXEC. A [connection](crate::connection::transaction) queues the commands, and EXEC
//! makes one request of them.

use kvorum_kv::command::table;
use kvorum_kv::{CrossSlot, NodeCommand, Part, Run, Transaction, keys_of, slot_of_keys};
use kvorum_resp::{Args, ArgsBuf, Replies, replay};

use super::Front;
use super::run::TOO_LONG;
use crate::backend::local::Groups;
use crate::bugs;
use crate::connection::command::select;
use crate::connection::transaction::{ABORTED, Queued};
use crate::context::Context;
use crate::dispatch::table::Owner;
use crate::event::PortMode;
use crate::fanout::gather::Goal;
use crate::limits::{ANSWERS_BYTES_MAX, MESSAGE_BYTES_MAX};
use crate::pubsub::listeners::Message;
use crate::request::{Call, Cause, Ran};

const TOO_MANY_WATCHED: &str = "ERR too many keys or bytes of keys are watched";
const ACL_CHANGED: &str = "NOPERM ACLs rules changed between the moment the transaction was accumulated \
    and the EXEC call. This command is no longer allowed for the following reason: ";
const TOO_MUCH_SAID: &str = "EXECABORT Transaction discarded because of: the replies to its commands \
    that are about no key are longer than 16 MiB";

impl Front {
    pub(super) fn transact(
        &mut self,
        call: &Call<'_>,
        command: NodeCommand,
        groups: &mut dyn Groups,
    ) -> Ran {
        let client = &mut self.cx.clients[call.request_id.conn];
        let is_begun = client.connection.transaction().is_some();
        let result = match command {
            NodeCommand::Multi => client.begin_transaction(),
            NodeCommand::Watch if is_begun => Err("ERR WATCH inside MULTI is not allowed"),
            NodeCommand::Watch if !client.has_room_to_watch(call.args) => Err(TOO_MANY_WATCHED),
            NodeCommand::Watch => return self.watch(call),
            NodeCommand::Exec if let Err(why) = client.check_queue() => {
                client.discard_transaction();
                let text = [ACL_CHANGED, why].concat();
                self.cx.clients.reply_error(call.request_id, text);
                return Ok(());
            }
            NodeCommand::Exec => {
                let result = self.exec(call, groups);
                self.cx.clients.end_tracked_command(call.request_id.conn);
                if result.is_ok() {
                    return Ok(());
                }
                result
            }
            NodeCommand::Discard if !is_begun => Err("ERR DISCARD without MULTI"),
            _ => {
                client.discard_transaction();
                Ok(())
            }
        };
        self.cx.clients.reply_ok(call.request_id, result);
        Ok(())
    }

    /// Runs WATCH: reads the current versions of the keys.
    fn watch(&mut self, call: &Call<'_>) -> Ran {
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

    /// Runs EXEC. Queued commands that need no shard are answered now: they change no key, so no client can
    /// see that they ran early.
    fn exec(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Result<(), &'static str> {
        let Queued {
            commands: queue,
            database,
            mut watched,
        } = self.cx.clients[call.request_id.conn].take_queued()?;
        if self.cx.env.config.planted.has(bugs::WATCH_FORGOTTEN) {
            watched.clear();
        }
        let answers = self.answer_queued(call, queue.queued(), groups)?;
        let client = &mut self.cx.clients[call.request_id.conn];
        if database.is_some_and(|database| database != client.profile.database) {
            (client.awaits, client.database_after_exec) = (Some(call.request_id.seq), database);
        }
        let carry = |args: &ArgsBuf| {
            let spec = Transaction::spec_of(args.as_args()).ok()?;
            (self.cx.clients).with_script_prefix(call.request_id, spec, args.as_args())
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

    /// Runs those commands of a MULTI that need no shard. Returns their replies, and an empty one for each
    /// other.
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
                // Build only the reply: the connection switches its database when EXEC succeeds.
                Run::Node(NodeCommand::Select) => select(&mut 0, inner.args, &mut replies),
                Run::Node(command) if !inner.spec.is_message() => {
                    self.answer_local(&inner, command, groups, &mut replies);
                }
                _ => {
                    let Context { env, clients, .. } = &mut self.cx;
                    clients.track(&env.config, call.request_id, inner.spec, inner.args);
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
    fn run_transaction(
        &mut self,
        call: &Call<'_>,
        transaction: &Transaction<'_>,
        groups: &mut dyn Groups,
    ) {
        let Some(answers) = transaction.answers() else {
            return self.run_or_hold(&call.with(Transaction::spec(), &transaction.args()), groups);
        };
        self.cx.clients.reply(call.request_id, |replies| {
            replies.array(answers.len());
            answers.iter().for_each(|stored| replay(stored, replies));
        });
    }

    /// At a node: runs a transaction and defers its PUBLISH commands. Returns false if it has none.
    pub(super) fn run_with_messages(
        &mut self,
        call: &Call<'_>,
        groups: &mut dyn Groups,
    ) -> Result<bool, Cause> {
        let is_message = |args: &Args<'_>| Message::is_request(*args);
        let Some(Ok(transaction)) =
            (!self.cx.env.is_router()).then(|| Transaction::parse(call.args))
        else {
            return Ok(false);
        };
        let messages: Vec<Args<'_>> = transaction.commands().filter(is_message).collect();
        if messages.is_empty() {
            return Ok(false);
        }
        if (messages.iter()).any(|args| args.payload_bytes() > MESSAGE_BYTES_MAX) {
            self.cx.clients.reply_error(call.request_id, TOO_LONG);
            return Ok(true);
        }
        if self.pubsub.refuses_forwarded(&mut self.cx, call.request_id) {
            return Ok(true);
        }
        let count =
            |args: &Args<'_>| format!(":{}\r\n", self.pubsub.reached(&self.cx, call, *args));
        let counts: Vec<String> = messages.iter().map(count).collect();
        let mut rest = transaction;
        let places = rest.parts.iter_mut();
        let places = places.filter(|part| matches!(part, Part::Command(args) if is_message(args)));
        for (part, count) in places.zip(&counts) {
            *part = Part::Answered(count.as_bytes());
        }
        if rest.answers().is_some() {
            self.cx.clients.keep_message_behind(call.request_id)?;
        }
        // Delay the transaction if pub/sub is overloaded. A write from another front end is exempt: it is
        // slowed anyway, since a primary applies no log entries while it has a backlog of messages.
        if rest.answers().is_some() || !self.cx.clients.is_link(call.request_id.conn) {
            self.pubsub.admit_message(&self.cx, call)?;
        }
        let messages = messages.into_iter().map(Message::of).collect();
        self.pubsub.defer(&mut self.cx, call.request_id, messages);
        self.run_transaction(call, &rest, groups);
        Ok(true)
    }
}
