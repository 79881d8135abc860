//! A cluster in memory that behaves as kvorum's nodes do towards a router, with as many shards as wanted.
//!
//! Commands are run by the real keyspace, one for each shard. What is a model is who owns which slot, who
//! leads which shard, and who knows how much of that. These nodes lend no keys, and so refuse a burst over
//! several shards: the simulator tests those.

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::slot::slot_of;
use kvorum_base::{ConnId, Prng, Slot, SlotSet};
use kvorum_front::LinkId;
use kvorum_front::is_nothing;
use kvorum_front::listeners::{Kind, Listeners, Message, Subscriber, Weight};
use kvorum_kv::{
    Blocked, CrossSlot, Delta, Keys, Keyspace, Part, Run, Spec, Transaction, apply, burst, find,
    go_on_waiting, keys_of, narrow_sweep, read, resolve, slot_of_keys, swept_slots,
};
use kvorum_resp::{Args, ArgsBuf, Connection, Replies, Version};

/// Who owns and leads what, as somebody sees it.
#[derive(Clone)]
pub(crate) struct View {
    /// The shard of each slot.
    pub(crate) owner: Vec<usize>,
    /// The node that leads each shard; `None` while nobody does.
    pub(crate) primary: Vec<Option<usize>>,
}

/// One who waits for keys.
pub(crate) struct InLine {
    pub(crate) node: usize,
    pub(crate) link: LinkId,
    pub(crate) number: u64,
    request: ArgsBuf,
}

/// All nodes and shards.
pub(crate) struct Cluster {
    /// How it is.
    pub(crate) truth: View,
    /// How each node believes it is.
    pub(crate) views: Vec<View>,
    pub(crate) shards: Vec<Keyspace>,
    /// Slots on their way, with where they go: nobody serves them.
    pub(crate) moving: Vec<(SlotSet, usize)>,
    /// How many reads each node has answered at its port for replicas.
    pub(crate) replica_reads: Vec<u64>,
    /// Reads that take long are not answered yet.
    pub(crate) is_slow: bool,
    /// Who stands in line at a node: its link, its number, and what it wants.
    pub(crate) lines: Vec<InLine>,
    /// Which links listen to what.
    pub(crate) listeners: Listeners,
    /// Messages that nobody was told yet.
    pub(crate) published: Vec<Message>,
    /// Of a thousand requests, so many are refused for no reason, and so many writes end in -UNKNOWN.
    pub(crate) whims: u64,
    /// How many requests the groups of the front end's own node take at a time.
    pub(crate) room: usize,
    /// If false, all bursts are refused, so that commands come one by one.
    pub(crate) takes_bursts: bool,
}

pub(crate) fn address(node: usize) -> String {
    format!("node-{node}:7000")
}

/// A link as one who listens.
pub(crate) fn conn_of(link: LinkId) -> ConnId {
    ConnId {
        index: link.index,
        generation: link.generation,
    }
}

fn request(args: &[&[u8]]) -> ArgsBuf {
    args.iter().collect()
}

/// What a data command is refused with.
const NO_PRIMARY: &str = "TRYAGAIN no primary of this shard is known here; nothing was done";
const NO_BURSTS: &str = "TRYAGAIN send the commands one by one";
const SEALED: &str = "TRYAGAIN the slot is on its way; nothing was done";

impl Cluster {
    pub(crate) fn new(nodes: usize, shards: usize) -> Self {
        let width = usize::from(SLOT_COUNT).div_ceil(shards);
        let truth = View {
            owner: (0..usize::from(SLOT_COUNT))
                .map(|slot| slot / width)
                .collect(),
            primary: (0..shards).map(|shard| Some(shard % nodes)).collect(),
        };
        Self {
            views: vec![truth.clone(); nodes],
            truth,
            shards: (0..shards).map(|_| Keyspace::new([7; 16])).collect(),
            moving: Vec::new(),
            replica_reads: vec![0; nodes],
            is_slow: false,
            lines: Vec::new(),
            listeners: Listeners::default(),
            published: Vec::new(),
            whims: 0,
            room: usize::MAX,
            takes_bursts: true,
        }
    }

    /// Whether a request is not answered yet: replies to what is behind it on its link have to wait.
    pub(crate) fn keeps(&self, args: Args<'_>) -> bool {
        self.is_slow && find(args).is_ok_and(|spec| matches!(spec.run, Run::Long(_)))
    }

    pub(crate) fn nodes(&self) -> usize {
        self.views.len()
    }

    /// Everybody knows how it is.
    pub(crate) fn notify_all(&mut self) {
        for node in 0..self.nodes() {
            self.views[node] = self.truth.clone();
        }
    }

    fn is_moving(&self, slot: Slot) -> bool {
        self.moving.iter().any(|(slots, _)| slots.contains(slot))
    }

    /// Seals slots, to give them to another shard.
    pub(crate) fn begin_move(&mut self, slots: SlotSet, to: usize) {
        if slots.iter().all(|slot| !self.is_moving(slot)) {
            self.moving.push((slots, to));
        }
    }

    /// Ends the oldest move: the slots serve at their new shard, or at the old one as before.
    pub(crate) fn end_move(&mut self, happens: bool) {
        if self.moving.is_empty() {
            return;
        }
        let (slots, to) = self.moving.remove(0);
        for slot in slots.iter().filter(|_| happens) {
            let from = self.truth.owner[usize::from(slot.get())];
            if from == to {
                continue;
            }
            self.hand_over(slot, from, to);
            self.truth.owner[usize::from(slot.get())] = to;
            // Who gave it away knows to whom, and who has it knows that.
            for shard in [from, to] {
                if let Some(node) = self.truth.primary[shard] {
                    self.views[node].owner[usize::from(slot.get())] = to;
                    self.views[node].primary[to] = self.truth.primary[to];
                }
            }
        }
    }

    /// A slot with all that is in it, versions too, goes to another shard.
    fn hand_over(&mut self, slot: Slot, from: usize, to: usize) {
        let slots = SlotSet::of_runs([(slot.get(), slot.get())]);
        let mut all = Delta::new(None, self.shards[from].freeze(&slots));
        let target = &mut self.shards[to];
        target.table_mut().set_served(slot, false);
        target.table_mut().drop_slot(slot);
        while let Some(change) = all.next_change() {
            assert!(
                target.stage(&SlotSet::all(), change),
                "what another shard held"
            );
        }
        target.table_mut().set_served(slot, true);
        let source = &mut self.shards[from];
        source.table_mut().set_served(slot, false);
        source.table_mut().drop_slot(slot);
    }

    /// Something that no client of the router does, in the only shard.
    pub(crate) fn change(&mut self, args: &[&[u8]]) {
        run(&mut self.shards[0], request(args).as_args());
    }

    fn value(&self, shard: usize, key: &[u8]) -> Option<Vec<u8>> {
        let mut stored = Vec::new();
        let get = request(&[b"GET", key]);
        let spec = find(get.as_args()).expect("GET");
        let mut replies = Replies::stored(&mut stored);
        read(spec, get.as_args(), &self.shards[shard], &mut replies);
        let end = stored.windows(2).position(|pair| pair == b"\r\n")?;
        (stored[0] == b'$').then(|| stored[end + 2..stored.len() - 2].to_vec())
    }

    /// What a key holds in the end.
    pub(crate) fn final_value(&self, key: &str) -> Option<Vec<u8>> {
        let slot = kvorum_base::slot::slot_of(key.as_bytes());
        self.value(self.truth.owner[usize::from(slot.get())], key.as_bytes())
    }

    /// How many keys there are.
    pub(crate) fn len(&self) -> u64 {
        self.shards.iter().map(Keyspace::len).sum()
    }

    /// A node answers one request of a link.
    pub(crate) fn serve(
        &mut self,
        (node, is_replica): (usize, bool),
        (link, connection): (LinkId, &mut Connection),
        seq: u32,
        args: Args<'_>,
        prng: &mut Prng,
    ) {
        let name = args.get(0).to_ascii_uppercase();
        match name.as_slice() {
            b"HELLO" => {
                let version = if args.get(1) == b"3" {
                    Version::Resp3
                } else {
                    Version::Resp2
                };
                connection.set_version(seq, version);
                connection.reply(seq, |replies| replies.map(0));
            }
            b"KVORUM.LINK" if args.get(1) == b"CHALLENGE" => {
                connection.reply(seq, |replies| replies.bulk(b"challenge"));
            }
            b"KVORUM.LINK" if burst::checked(args).is_some() => {
                connection.reply(seq, |replies| {
                    self.data((node, is_replica), args, replies, prng);
                });
            }
            b"CLIENT" | b"KVORUM.LINK" => {
                if args.get(1) == b"ROUTER"
                    || args.get(1) == b"NUMBERED"
                    || args.get(1) == b"ORDERED"
                {
                    connection.push_in(Some(Version::Resp3), |replies| {
                        replies.push(2);
                        replies.bulk(b"kvorum.level");
                        replies.integer(kvorum_kv::LEVEL_FLOOR.into());
                    });
                }
                connection.reply(seq, |replies| replies.ok());
                if args.get(1) == b"NUMBERED" {
                    connection.number_replies();
                }
            }
            b"CLUSTER" => {
                connection.reply(seq, |replies| self.map(node, replies));
            }
            b"KVORUM.AWAIT" => {
                let number = std::str::from_utf8(args.get(1)).expect("digits");
                let number = number.parse().expect("a number");
                self.await_keys((node, link, number), (connection, seq), args, prng);
            }
            b"PING" => {
                connection.reply(seq, |replies| replies.simple("PONG"));
            }
            b"PUBLISH" | b"SPUBLISH" => {
                self.published.push(Message::of(args));
                let reached = self.listeners.reached(args) as i64;
                connection.reply(seq, |replies| replies.integer(reached));
            }
            _ => {
                connection.reply(seq, |replies| match Kind::of(&name) {
                    Some((kind, begins)) => {
                        let who = Subscriber {
                            conn: conn_of(link),
                            weight: Weight::Counted,
                        };
                        drop(self.listeners.change(who, kind, begins, args, replies));
                    }
                    None => self.data((node, is_replica), args, replies, prng),
                });
            }
        }
    }

    /// Tries a command that waits, or forgets who waited.
    fn await_keys(
        &mut self,
        (node, link, number): (usize, LinkId, u64),
        (connection, seq): (&mut Connection, u32),
        args: Args<'_>,
        prng: &mut Prng,
    ) {
        let is_this = |line: &InLine| (line.link, line.number) == (link, number);
        if args.len() == 3 {
            let stands = self.lines.iter().any(is_this);
            connection.reply(seq, |replies| replies.integer(i64::from(stands)));
            return;
        }
        self.lines.retain(|line| !is_this(line));
        if args.len() == 2 {
            connection.reply(seq, |replies| replies.ok());
            return;
        }
        if args.get(2) == b"LOOK" {
            let keys = keys_of(find(args.skip(3)).expect("a command"), args.skip(3));
            connection.reply(seq, |replies| offer_last(keys.count(), replies));
            return;
        }
        let mut answer = Vec::new();
        let mut replies = Replies::stored(&mut answer);
        self.data((node, false), args.skip(2), &mut replies, prng);
        let asks_on = go_on_waiting(args.skip(2), &answer);
        if asks_on.is_some() || is_nothing(&answer) {
            let request = asks_on.unwrap_or_else(|| ArgsBuf::from(args.skip(2)));
            self.lines.push(InLine {
                node,
                link,
                number,
                request,
            });
        }
        connection.reply(seq, |replies| {
            kvorum_resp::replay_stored(&answer, replies).expect("a stored reply");
        });
    }

    /// Somebody in line for whom there is something, or whose node does not serve the slot any more.
    pub(crate) fn take_ready(&mut self) -> Option<InLine> {
        let is_ready = |line: &InLine| {
            let args = line.request.as_args();
            let spec = find(args).expect("a command");
            let slot = slot_of_keys(keys_of(spec, args)).expect("one slot");
            let shard = self.truth.owner[usize::from(slot.unwrap_or_default().get())];
            let blocked = Blocked { spec, args };
            self.truth.primary[shard] != Some(line.node)
                || (blocked.keys().zip(blocked.demands()))
                    .any(|(key, demand)| demand.supply(&self.shards[shard], key) > Some(0))
        };
        let at = self.lines.iter().position(is_ready)?;
        Some(self.lines.remove(at))
    }

    /// CLUSTER SLOTS, as this node believes.
    fn map(&self, node: usize, replies: &mut Replies<'_>) {
        let view = &self.views[node];
        let mut ranges: Vec<(usize, usize, usize)> = Vec::new();
        for (slot, shard) in view.owner.iter().enumerate() {
            match ranges.last_mut() {
                Some((_, last, of)) if of == shard => *last = slot,
                _ => ranges.push((slot, slot, *shard)),
            }
        }
        replies.array(ranges.len());
        for (first, last, shard) in ranges {
            let primary = view.primary[shard].unwrap_or(node);
            let replicas = (0..self.nodes()).filter(|node| *node != primary);
            replies.array(3 + replicas.clone().count());
            replies.integer(first as i64);
            replies.integer(last as i64);
            let mut endpoint = |node: usize, port: i64| {
                replies.array(2);
                replies.bulk(format!("node-{node}").as_bytes());
                replies.integer(port);
            };
            endpoint(primary, 7000);
            replicas.for_each(|node| endpoint(node, 7050));
        }
    }

    /// Whether a burst has only plain commands, on keys that one shard serves, and needs no point.
    fn takes_burst(&self, spec: &Spec, args: Args<'_>) -> bool {
        let shard_of = |key| {
            let slot = Some(slot_of(key)).filter(|slot| !self.is_moving(*slot))?;
            Some(self.truth.owner[usize::from(slot.get())])
        };
        let home = shard_of(burst::home_of(args));
        (spec.is_write() || args.get(1) == b"READS" && args.get(args.len() - 1).len() == 1)
            && burst::specs(args).all(|member| member.keys != Keys::Transaction)
            && keys_of(spec, args).all(|key| shard_of(key) == home)
    }

    pub(crate) fn data(
        &mut self,
        (node, is_replica): (usize, bool),
        args: Args<'_>,
        replies: &mut Replies<'_>,
        prng: &mut Prng,
    ) {
        let spec = spec_of(args);
        if spec.keys == Keys::Burst && !(self.takes_bursts && self.takes_burst(spec, args)) {
            return replies.error(NO_BURSTS);
        }
        let swept = swept_slots(spec, args).map(|slots| slots.expect("right runs"));
        let slot = match &swept {
            Some(slots) => slots.next_from(0).expect("a slot"),
            None => match slot_of_keys(keys_of(spec, args)) {
                Ok(slot) => slot.unwrap_or_default(),
                Err(_) if self.shards.len() == 1 || spec.keys == Keys::Burst => {
                    slot_of(keys_of(spec, args).next().expect("several"))
                }
                Err(CrossSlot) => return replies.error(CrossSlot::TEXT),
            },
        };
        let at = usize::from(slot.get());
        let shard = self.truth.owner[at];
        // All others have replicas of all shards, which ask the primary.
        let primary = self.truth.primary[shard];
        let may_read = is_replica && primary.is_some() && !spec.is_write();
        if may_read {
            self.replica_reads[node] += 1;
        } else if primary != Some(node) || is_replica {
            let view = &self.views[node];
            let to = view.primary[view.owner[at]];
            return match to.filter(|to| *to != node || is_replica) {
                Some(to) => replies.error(&format!("MOVED {slot} {}", address(to))),
                None => replies.error(NO_PRIMARY),
            };
        }
        if self.is_moving(slot) {
            return replies.error(SEALED);
        }
        if prng.chance(self.whims, 1000) {
            return replies.error("CLUSTERDOWN for no reason");
        }
        let unknown = spec.is_write() && prng.chance(self.whims, 1000);
        if unknown && prng.chance(1, 2) {
            return replies.error("UNKNOWN and it did not happen");
        }
        let narrowed = swept.map(|_| {
            let mut owned = SlotSet::none();
            for slot in (0..SLOT_COUNT).map(Slot) {
                if self.truth.owner[usize::from(slot.get())] == shard && !self.is_moving(slot) {
                    owned.insert(slot);
                }
            }
            narrow_sweep(spec, args, &owned).expect("it owns the first slot")
        });
        let args = narrowed.as_ref().map_or(args, ArgsBuf::as_args);
        let taken = (spec.name == "kvorum.exec").then(|| take_messages(args));
        let (rest, messages) = taken.unzip();
        let args = rest.as_ref().map_or(args, ArgsBuf::as_args);
        let stored = run(&mut self.shards[shard], args);
        if !is_nothing(&stored) {
            let messages: Vec<ArgsBuf> = messages.unwrap_or_default();
            let messages = messages.iter().map(|argv| Message::of(argv.as_args()));
            self.published.extend(messages);
        }
        if unknown {
            replies.error("UNKNOWN and it happened");
        } else {
            kvorum_resp::replay_stored(&stored, replies).expect("a stored reply");
        }
    }
}

/// Answers a probe with an offer of its last key. An offer is only a hint, and makes the client try all keys.
fn offer_last(keys: usize, replies: &mut Replies<'_>) {
    replies.array(3);
    replies.integer(3);
    replies.array(1);
    replies.integer(keys as i64 - 1);
    replies.array(0);
}

/// A transaction with each message answered as heard once, and the messages.
fn take_messages(args: Args<'_>) -> (ArgsBuf, Vec<ArgsBuf>) {
    let (mut transaction, mut messages) =
        (Transaction::parse(args).expect("a transaction"), Vec::new());
    for part in &mut transaction.parts {
        if let Part::Command(argv) = *part
            && find(argv).is_ok_and(|spec| spec.is_message())
        {
            messages.push(argv.into());
            *part = Part::Answered(b":1\r\n");
        }
    }
    (transaction.args(), messages)
}

pub(crate) fn spec_of(args: Args<'_>) -> &'static Spec {
    let spec = find(args).expect("only what the table knows is sent to nodes");
    burst::checked(args)
        .filter(|_| spec.name == "kvorum.link")
        .unwrap_or(spec)
}

/// Runs a command and gives its stored reply.
fn run(keyspace: &mut Keyspace, args: Args<'_>) -> Vec<u8> {
    let mut stored = Vec::new();
    let mut replies = Replies::stored(&mut stored);
    let spec = spec_of(args);
    if matches!(spec.run, Run::Write { .. }) {
        let mut command = Vec::new();
        match resolve(spec, args, &mut command) {
            Ok(()) => apply(keyspace, &command, &mut replies),
            Err(refusal) => refusal.reply(&mut replies),
        }
    } else {
        read(spec, args, keyspace, &mut replies);
    }
    stored
}
