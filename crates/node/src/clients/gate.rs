//! The door: is the command known, may this client send it, whose slot is it, and can it go on here?
//!
//! What the door decides about ownership is only to save work: a group checks again when it applies. A
//! command that is refused here was never proposed, so texts that clients retry on are in place.

use kvorum_base::slot::slot_of;
use kvorum_base::{Bug, ConnId, MoveId, NodeId, Slot, SlotSet};
use kvorum_clients::{listeners, monitor, transaction};
use kvorum_kv::command::spec::Flags;
use kvorum_kv::{CrossSlot, Keys, NodeCommand, Refusal, Run, Spec};
use kvorum_resp::{Args, ArgsBuf, InputLimits, Replies, Request};

use super::connections::Client;
use super::held::Held;
use super::{face, links, local};
use crate::event::Door;
use crate::format::entry::EntryBuilder;
use crate::group::Group;
use crate::group::batch::ReplyTo;
use crate::limits::VALUE_BYTES_MAX;
use crate::moves::state::Whereabouts;
use crate::node::Node;

/// What the door did with a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Passed {
    /// Answered, or in a group's hands.
    Yes,
    /// No primary is known, or its group has no room: it waits, and so does what comes behind it.
    Wait,
}

/// Where a slot is that is not served here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Elsewhere {
    /// This node is to be asked.
    At(NodeId),
    /// On its way, or nobody knows yet.
    Unknown,
    /// No shard has it.
    Nowhere,
}

pub(crate) const INPUT_LIMITS: InputLimits = InputLimits {
    args_max: 1024 * 1024,
    bulk_bytes_max: VALUE_BYTES_MAX as u32,
    request_bytes_max: (VALUE_BYTES_MAX * 2) as u32,
};

/// Said of a slot that is just being moved. Nothing was done.
pub(crate) const MOVING: &str = "TRYAGAIN the slot is being moved to another shard";

/// Why a command does not get into a batch.
enum LogRefusal {
    /// Its arguments are wrong.
    Arguments(Refusal),
    /// It is more than an entry can hold.
    TooLarge(usize),
}

impl LogRefusal {
    fn text(&self) -> Vec<u8> {
        match self {
            Self::Arguments(refusal) => refusal.text().to_vec(),
            Self::TooLarge(bytes) => {
                format!("ERR the command has {bytes} bytes, more than one entry can hold")
                    .into_bytes()
            }
        }
    }
}

/// Encodes a command into an entry, if it is right and fits.
fn encode(
    builder: &mut EntryBuilder,
    spec: &'static Spec,
    args: Args<'_>,
    bytes_max: usize,
) -> Result<(), LogRefusal> {
    builder.push_command(|out| {
        let before = out.len();
        kvorum_kv::resolve(spec, args, out).map_err(LogRefusal::Arguments)?;
        let bytes = out.len() - before;
        if bytes > bytes_max {
            Err(LogRefusal::TooLarge(bytes))
        } else {
            Ok(())
        }
    })
}

/// Whether a request is a line of HTTP that a web page can make a browser send, with commands behind
/// it. As in Redis, such a connection ends without a word.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

impl Node {
    /// Runs all requests that these bytes complete.
    pub(crate) fn client_bytes(&mut self, conn: ConnId, mut data: &[u8]) {
        let Some(mut client) = self.shared.table.take(conn) else {
            return;
        };
        client.profile.active_tick = self.shared.now_tick;
        self.shared.counters.input_bytes += data.len() as u64;
        self.run_requests(&mut client, &mut data);
        self.shared.table.put_back(client);
    }

    fn run_requests(&mut self, client: &mut Client, data: &mut &[u8]) {
        let mut scratch = std::mem::take(&mut self.scratch);
        loop {
            if client.must_wait() {
                client.connection.hold(data);
                break;
            }
            let request =
                client
                    .connection
                    .next_request_or_reply(&INPUT_LIMITS, data, &mut scratch);
            let Some(request) = request else { break };
            if client.is_overfull() {
                // It is closed at the end of the turn.
                break;
            }
            self.shared.counters.commands += 1;
            self.run_request(client, &request);
        }
        self.scratch = scratch;
    }

    fn run_request(&mut self, client: &mut Client, request: &Request<'_>) {
        let Request { seq, args } = *request;
        let figures = &self.shared.table.figures;
        client.stamp = figures.stamp_of_nothing();
        if is_http(args.get(0)) {
            // Everything before it is answered, it and what is behind it are not.
            client.connection.close_after(seq.wrapping_sub(1));
            return self.refuse_request(client, seq, b"ERR this is no HTTP server");
        }
        let spec = match kvorum_kv::find(args) {
            Ok(spec) => spec,
            Err(_) if links::asks_for_api(args) => {
                let text = links::http_port_refusal(&self.shared.config);
                return self.refuse_unrun(client, seq, args, text.as_bytes());
            }
            Err(refusal) => return self.refuse_unrun(client, seq, args, refusal.text()),
        };
        client.stamp = figures.stamp(spec);
        if !client.connection.is_authenticated() && !spec.flags.has(Flags::NO_AUTH) {
            return self.refuse_unrun(client, seq, args, b"NOAUTH Authentication required.");
        }
        if client.profile.only_listens() && !listeners::may_send(spec) {
            let text = listeners::only_listens(spec);
            return self.refuse_unrun(client, seq, args, text.as_bytes());
        }
        client.profile.last_command = spec.name;
        let spelled_out = self.shared.table.scripts.spelled_out(spec, args);
        if !self.shared.table.monitors.is_empty() && monitor::is_shown(spec) {
            let line = monitor::line(self.own_clock(), &client.profile, args);
            self.shared.table.show(client.profile.conn, &line);
        }
        let (spec, args) = match &spelled_out {
            Some((spec, args)) => (*spec, args.as_args()),
            None => (spec, args),
        };
        let database = client.profile.database;
        // A router sends names.
        let named = match client.is_router {
            true => Ok(None),
            false => kvorum_kv::named(spec, args, database),
        };
        let named = match named {
            Ok(named) => named,
            Err(refusal) => return self.refuse_unrun(client, seq, args, refusal.text()),
        };
        let args = named.as_ref().map_or(args, ArgsBuf::as_args);
        if client.connection.transaction().is_some() && !transaction::is_run_at_once(spec) {
            return self.queue(client, seq, spec, args);
        }
        let begins = spec.waits.filter(|_| !client.is_router);
        let begun = begins.and_then(|_| kvorum_kv::begin_waiting(args));
        let args = begun.as_ref().map_or(args, ArgsBuf::as_args);
        if begins.is_some() && !self.line_up(client, seq, spec, args) {
            return;
        }
        if self.pass(client, seq, spec, args) == Passed::Wait {
            self.hold(client, seq, spec, args);
        }
    }

    /// Keeps a request until a primary is known; one of a router is refused.
    pub(super) fn hold(
        &mut self,
        client: &mut Client,
        seq: u32,
        spec: &'static Spec,
        args: Args<'_>,
    ) {
        if client.is_router {
            return self.refuse_request(client, seq, links::NO_PRIMARY.as_bytes());
        }
        client.is_held = true;
        let asked = (client.profile.conn, seq, client.stamp);
        let held = Held::new(asked, spec, args, self.shared.now_tick);
        self.shared.held.push(held);
    }

    /// Refuses a request that is wrong, which a transaction being queued does not survive.
    fn refuse_unrun(&mut self, client: &mut Client, seq: u32, args: Args<'_>, text: &[u8]) {
        let Client {
            connection,
            watches,
            ..
        } = client;
        let text = transaction::refused(connection, watches, args.get(0), text);
        self.refuse_request(client, seq, &text);
    }

    pub(super) fn refuse_request(&mut self, client: &mut Client, seq: u32, text: &[u8]) {
        self.reply_now(client, seq, |replies| replies.error_bytes(text));
    }

    /// Answers the request that is being let in.
    pub(super) fn reply_now(
        &mut self,
        client: &mut Client,
        seq: u32,
        write: impl FnOnce(&mut Replies<'_>),
    ) {
        let table = &mut self.shared.table;
        if let Some(place) = table.lines.trying((client.profile.conn, seq, client.stamp)) {
            table.lines.leave(place);
        }
        if !table.unsent.is_empty() {
            table.unsent.remove(&(client.profile.conn, seq));
        }
        let outcome = client.reply(seq, write);
        table.figures.answered(client.stamp, outcome);
    }

    /// Lets an admitted command through to whoever runs it.
    pub(super) fn pass(
        &mut self,
        client: &mut Client,
        seq: u32,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Passed {
        if !client.is_router && self.shared.pause.holds(spec, self.shared.now_tick) {
            return Passed::Wait;
        }
        match spec.run {
            Run::Pure(run) => {
                self.reply_now(client, seq, |replies| run(args, replies));
                Passed::Yes
            }
            Run::Node(command) if command.is_of_transactions() => {
                self.transact(client, seq, command, args)
            }
            Run::Node(NodeCommand::Listen(command)) => {
                self.listen(client, seq, (spec, command), args)
            }
            Run::Node(NodeCommand::Await) => self.await_for_router(client, seq, args),
            Run::Node(command) => {
                if let Some(outcome) = local::run(self, client, seq, command, args) {
                    self.shared.table.figures.answered(client.stamp, outcome);
                }
                Passed::Yes
            }
            Run::Read(_) | Run::Long(_) | Run::Write { .. } => {
                self.pass_to_group(client, seq, spec, args)
            }
            Run::Container => unreachable!("{} was found without a subcommand", spec.name),
        }
    }

    pub(super) fn pass_to_group(
        &mut self,
        client: &mut Client,
        seq: u32,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Passed {
        if let Some(reason) = &self.lost {
            let text = format!("CLUSTERDOWN this node is out of service: {reason}");
            self.refuse_request(client, seq, text.as_bytes());
            return Passed::Yes;
        }
        if !self.serving() {
            return Passed::Wait;
        }
        if let Some(view) = kvorum_kv::named_view(spec, args) {
            return self.pass_to_view(client, seq, view, spec, args);
        }
        let named = match links::first_slot(spec, args) {
            Ok(slot) => slot,
            Err(text) => {
                self.refuse_request(client, seq, text.as_bytes());
                return Passed::Yes;
            }
        };
        let slot = kvorum_kv::slot_of_keys(kvorum_kv::keys_of(spec, args));
        match slot.map(|slot| slot.or(named)) {
            Ok(Some(slot)) => self.pass_to_slot(client, seq, slot, spec, args),
            Ok(None) if spec.keys == Keys::Transaction && self.run_messages(client, seq, args) => {
                Passed::Yes
            }
            Ok(None) => self.pass_to_all(client, seq, spec, args),
            // Other clients are to learn it before there are more shards.
            Err(CrossSlot) if client.is_router && self.may_be_one_shard() => {
                let first = kvorum_kv::keys_of(spec, args).next().map(slot_of);
                self.pass_to_slot(client, seq, first.unwrap_or_default(), spec, args)
            }
            Err(CrossSlot) => {
                self.refuse_request(client, seq, CrossSlot::TEXT.as_bytes());
                Passed::Yes
            }
        }
    }

    /// Whether one group serves all slots: then any keys can be in one step. Where it is not led here,
    /// whoever leads it knows.
    fn may_be_one_shard(&self) -> bool {
        let mut led = self.groups.iter().filter(|group| group.leading());
        led.all(|group| group.served().is_empty() || **group.served() == SlotSet::all())
    }

    pub(super) fn pass_to_slot(
        &mut self,
        client: &mut Client,
        seq: u32,
        slot: Slot,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Passed {
        let Some(at) = self.places.group_of(slot) else {
            return self.pass_elsewhere(client, seq, slot);
        };
        let group = &self.groups[at];
        let narrowed = links::narrowed(group, spec, args);
        let args = narrowed.as_ref().map_or(args, ArgsBuf::as_args);
        if spec.is_write() && client.door == Door::Replica {
            return match group.primary() {
                Some(primary) => self.redirect(client, seq, slot, primary),
                None => Passed::Wait,
            };
        }
        if spec.is_write() && group.driver.holds_back(slot, self.shared.now_tick) {
            return Passed::Wait;
        }
        if spec.is_write()
            && (group.raft.transferring() || self.stopping.is_some() && group.leading())
        {
            // Soon somebody else leads, or it is clear that nobody does.
            return Passed::Wait;
        }
        if !group.leading() && !self.may_read_here(client, group, spec) {
            return match group.primary() {
                Some(primary) if primary != self.shared.config.node => {
                    self.redirect(client, seq, slot, primary)
                }
                _ => Passed::Wait,
            };
        }
        if let Some(passed) = self.turn_away(client, seq, at, spec, args) {
            return passed;
        }
        let reply_to = ReplyTo {
            conn: client.profile.conn,
            seq,
            stamp: client.stamp,
            slot,
            is_read: false,
            is_part: false,
        };
        self.count(spec);
        self.give_to_group(client, reply_to, at, spec, args);
        Passed::Yes
    }

    /// Whether a follower here may answer: not behind a write of the same connection of which this replica
    /// does not know yet what became, and not somebody who waits, since the lines are the primary's.
    fn may_read_here(&self, client: &Client, group: &Group, spec: &'static Spec) -> bool {
        let may = client.reads_at_replicas() && !spec.is_write() && client.in_line.is_none();
        let knows_its_writes = client.last_write(group.id) <= group.batches.resolved();
        may && knows_its_writes && group.follows(self.shared.config.node)
    }

    /// No group here serves the slot: it is on its way, or elsewhere.
    fn pass_elsewhere(&mut self, client: &mut Client, seq: u32, slot: Slot) -> Passed {
        match self.elsewhere(slot) {
            Elsewhere::At(node) => self.redirect(client, seq, slot, node),
            Elsewhere::Unknown => Passed::Wait,
            Elsewhere::Nowhere => {
                self.refuse_request(client, seq, b"CLUSTERDOWN Hash slot not served");
                Passed::Yes
            }
        }
    }

    /// Where a slot is that no group here serves.
    pub(super) fn elsewhere(&self, slot: Slot) -> Elsewhere {
        let states = self.groups.iter().filter_map(|group| group.state.as_ref());
        let newest = states
            .filter_map(|state| state.moves.whereabouts(slot))
            .max();
        // The logs here know nothing of what the next owners did with it.
        let cluster = self.shared.cluster.as_ref();
        let told = cluster.map_or(MoveId::ZERO, |cluster| cluster.brought_by(slot));
        let newest = newest.filter(|(id, _)| *id >= told);
        let own = self.shared.config.node;
        let node = match newest.map(|(_, whose)| whose) {
            Some(Whereabouts::Moving) => None,
            // A primary that is here has not applied as much: soon it has.
            Some(Whereabouts::At(group)) => {
                self.shared.primary_of(group).filter(|node| *node != own)
            }
            None => match self.shard_elsewhere(slot) {
                Some(group) => self.node_to_ask(group),
                None => return Elsewhere::Nowhere,
            },
        };
        node.map_or(Elsewhere::Unknown, Elsewhere::At)
    }

    pub(super) fn redirect(
        &mut self,
        client: &mut Client,
        seq: u32,
        slot: Slot,
        primary: NodeId,
    ) -> Passed {
        self.shared.counters.redirects += 1;
        let text = face::redirect(&self.shared.config, slot, Some(primary));
        self.refuse_request(client, seq, text.as_bytes());
        Passed::Yes
    }

    /// Gives a command to a group led here.
    pub(super) fn give_to_group(
        &mut self,
        client: &mut Client,
        reply_to: ReplyTo,
        at: usize,
        spec: &'static Spec,
        args: Args<'_>,
    ) {
        if !spec.is_write() || self.looks_first(client, reply_to, at, spec, args) {
            return self.read(client, reply_to, at, spec, args);
        }
        let rest = self.take_messages_of(reply_to, spec, args);
        let args = rest.as_ref().map_or(args, ArgsBuf::as_args);
        if client.unanswered_reads > 0 && !client.is_router {
            self.log_reads_before(client, at);
        }
        self.log(client, reply_to, at, spec, args);
    }

    /// Counts a request that gets to the keys, of however many groups.
    pub(super) fn count(&mut self, spec: &Spec) {
        let counters = &mut self.shared.counters;
        match spec.is_write() {
            true => counters.writes += 1,
            false => counters.reads += 1,
        }
    }

    /// Adds a command to the open batch of a group.
    fn log(
        &mut self,
        client: &mut Client,
        reply_to: ReplyTo,
        at: usize,
        spec: &'static Spec,
        args: Args<'_>,
    ) {
        let group = &mut self.groups[at];
        let builder = group.batches.open(self.shared.now_tick);
        match encode(builder, spec, args, self.command_bytes_max) {
            Ok(()) => {
                let batch = group.batches.added(reply_to);
                client.wrote(group.id, batch);
            }
            Err(refusal) if reply_to.is_part => {
                let (gathers, text) = (&mut self.shared.table.gathers, refusal.text());
                gathers.answer(reply_to, |replies| replies.error_bytes(&text));
            }
            Err(refusal) => self.refuse_request(client, reply_to.seq, &refusal.text()),
        }
    }

    /// Unanswered reads of this connection must not see the write that comes now: they take their
    /// place before it in the log.
    fn log_reads_before(&mut self, client: &mut Client, at: usize) {
        let Group {
            reads, batches, id, ..
        } = &mut self.groups[at];
        let (conn, now_tick) = (client.profile.conn, self.shared.now_tick);
        let bytes_max = self.command_bytes_max;
        let mut taken = 0;
        reads.take_of(conn, |reply_to, spec, args| {
            taken += 1;
            let reply_to = ReplyTo {
                is_read: true,
                ..reply_to
            };
            let builder = batches.open(now_tick);
            match encode(builder, spec, args, bytes_max) {
                Ok(()) => client.wrote(*id, batches.added(reply_to)),
                Err(refusal) => {
                    let text = refusal.text();
                    client.reply(reply_to.seq, |replies| replies.error_bytes(&text));
                }
            }
        });
        // Others may wait in other groups: what is there has no order with what is here.
        client.unanswered_reads -= taken;
    }

    fn read(
        &mut self,
        client: &mut Client,
        reply_to: ReplyTo,
        at: usize,
        spec: &'static Spec,
        args: Args<'_>,
    ) {
        let group = &mut self.groups[at];
        let behind_write = !client.is_router
            && client.last_write(group.id) > group.batches.resolved()
            && !self.shared.config.planted.has(Bug::ReadOvertakesWrite);
        if behind_write {
            let is_read = true;
            self.log(
                client,
                ReplyTo {
                    is_read,
                    ..reply_to
                },
                at,
                spec,
                args,
            );
        } else {
            client.unanswered_reads += 1;
            let now_tick = self.shared.now_tick;
            let since_tick = client.held_since.unwrap_or(now_tick);
            (group.reads).push(reply_to, spec, args, (since_tick, now_tick));
        }
    }

    /// Tries everything that is held again: somebody leads now, or leads no more.
    pub(crate) fn retry_held(&mut self) {
        let mut freed = Vec::new();
        let mut blocked = None;
        self.look_for_room();
        for mut held in self.shared.held.take() {
            let Some(mut client) = self.shared.table.take(held.conn) else {
                continue;
            };
            client.held_since = Some(held.since_tick);
            client.stamp = held.stamp;
            // Behind a request that waits again the later ones of its connection wait too.
            let waits = blocked == Some(held.conn)
                || self.pass(&mut client, held.seq, held.spec, held.args.as_args()) == Passed::Wait;
            held.since_tick = client.held_since.take().unwrap_or(held.since_tick);
            self.shared.table.put_back(client);
            if waits {
                blocked = Some(held.conn);
                self.shared.held.push(held);
            } else if freed.last() != Some(&held.conn) {
                freed.push(held.conn);
            }
        }
        self.resume(&freed);
    }

    /// Refuses what was held for too long.
    pub(crate) fn refuse_overdue_held(&mut self) {
        self.shared.put_off_paused();
        let deadline_ticks = self.shared.config.deadline_ticks;
        let Some(tick) = self.shared.now_tick.checked_sub(deadline_ticks) else {
            return;
        };
        let mut freed = Vec::new();
        for held in self.shared.held.take_overdue(tick) {
            self.shared.table.reply(held.asked(), |replies| {
                replies.error(face::NO_PRIMARY);
            });
            freed.push(held.conn);
        }
        self.resume(&freed);
    }

    /// Refuses everything that is held: the node ends.
    pub(crate) fn refuse_all_held(&mut self) {
        for held in self.shared.held.take() {
            self.shared.table.reply(held.asked(), |replies| {
                replies.error(face::NO_PRIMARY);
            });
        }
    }

    /// Goes on with what was kept behind held requests, where none is left, or behind one that awaited its
    /// reply.
    pub(crate) fn resume(&mut self, conns: &[ConnId]) {
        for conn in conns {
            if self.shared.held.holds(*conn) {
                continue;
            }
            let Some(mut client) = self.shared.table.take(*conn) else {
                continue;
            };
            client.is_held = false;
            if client.connection.outstanding() == 1
                && let Some(held) = client.behind.take()
            {
                client.stamp = held.stamp;
                let (seq, spec, args) = (held.seq, held.spec, held.args.as_args());
                if self.pass(&mut client, seq, spec, args) == Passed::Wait {
                    self.hold(&mut client, seq, spec, args);
                }
            }
            let kept = client.connection.take_held();
            self.run_requests(&mut client, &mut kept.as_slice());
            client.end_when_answered();
            self.shared.table.put_back(client);
        }
    }
}
