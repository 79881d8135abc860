//! *Sweeps*: requests over all keys, slot by slot. DBSIZE, FLUSHALL, SCAN, KEYS, RANDOMKEY and INFO keyspace.
//!
//! Asking every shard for its part is wrong while slots move: B says that it holds nothing of slot s, which
//! is staged there; s moves from A to B; A flushes what it has left. Both said OK, and s is full. So a sweep
//! counts slots, and not shards: it asks the owner of the first remaining slot about all remaining slots
//! (`KVORUM.SLOTS`), and that shard says which it covered. A sweep waits for a sealed slot.
//!
//! A one-Redis client's sweep is about all slots. DBSIZE, KEYS and RANDOMKEY ask all shards at once, and are
//! [validated](crate::validation). Its flush is no sweep, but [one transaction](flush). With one shard, most
//! reads need [no sweep](crate::pipeline::tentative). A cluster
//! client's sweep is about the slots of the shards that its port stands for; a read restarts if one leaves.
//!
//! The keys of an ordered database move from slot to slot. Each reply about one has a checksum, the *seam*,
//! and the sweep restarts unless the seams show that every key was covered once ([`kvorum_kv::Table::seam`]).
//!
//! A cursor is a slot and a position in it, the same on every owner; in an ordered database it is a hash, and
//! each page asks all shards. A sweep begins when the client's earlier
//! requests are answered, and its later ones wait.

use std::collections::BTreeMap;

use kvorum_base::name::{by_sign, sign_of};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Prng, Slot, SlotSet};
use kvorum_kv::ranges::{is_among, scan_of_ranges};
use kvorum_kv::spec::AllKeys;
use kvorum_kv::validation::{Scope, is_step};
use kvorum_kv::{
    KEYS_REPLY_BYTES_MAX, Spec, TOO_MANY_KEYS, cursor_of, slot_of_cursor, swept_slots,
};
use kvorum_resp::covered::{Covered, slot_args};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::{Fanout, flush};
use crate::bugs;
use crate::context::Context;
use crate::dispatch::table::{Owner, SubRequest};
use crate::event::PortMode;
use crate::limits::SWEEP_TRIES_MAX;
use crate::outcome::{Outcome, Reason, RequestRefusal};
use crate::request::{Call, Cause, Ran};
use crate::validation::{Progress, Validation};

const MALFORMED: &[u8] = b"ERR a node does not say which slots it covered, or how to go on";
const WALKING: &str = "TRYAGAIN ranges were split and moved each time that their keys were counted";
const NO_RANGES: &str = "TRYAGAIN the ranges of this database are not known here yet";

/// The operation of a request on all keys (such as DBSIZE), with its partial result.
#[derive(Debug)]
enum Kind {
    Count,
    /// INFO: the keys counted so far, by database.
    Databases(BTreeMap<i64, i64>),
    Flush {
        is_begun: bool,
    },
    Keys,
    Random {
        drawn: Option<Vec<u8>>,
    },
    Scan {
        cursor: u64,
    },
    /// SCAN in a database that is sharded by key range: the arguments to send each shard, the keys found so
    /// far with the cursor of each, and the lowest next cursor that any shard has returned.
    Page {
        args: ArgsBuf,
        keys: Vec<(i64, Vec<u8>)>,
        next: Option<i64>,
    },
}

#[derive(Debug)]
pub(crate) struct Sweep {
    kind: Kind,
    spec: &'static Spec,
    args: ArgsBuf,
    /// The slots for which no shard has answered yet, except those that concurrent sub-requests name.
    left: SlotSet,
    /// The number of unanswered sub-requests.
    open: usize,
    /// The slots that each shard has answered for, if the shards are asked concurrently.
    covered: Vec<SlotSet>,
    /// The division of the slots by which this attempt asks the shards concurrently.
    parts: Vec<SlotSet>,
    since_tick: u64,
    /// The first failure of a concurrent sub-request. The client gets it once the others are answered.
    failure: Option<RequestRefusal>,
    validation: Option<Validation>,
    /// The number of keys counted or matched so far. `found` has the matching keys, RESP-encoded.
    count: u64,
    found: Vec<u8>,
    /// The sum of the shards' checksums of their key range bounds. A sum other than 0 means that a range
    /// moved during the request, and keys were missed or seen twice. `tries` counts the attempts.
    seam: i64,
    tries: u32,
}

fn parse_cursor(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

impl Kind {
    /// Parses a request about all keys. `Err` is the error reply. The shards check the options of SCAN.
    fn of(spec: &Spec, args: Args<'_>, ordered: u16) -> Result<Self, Vec<u8>> {
        Ok(match spec.all_keys.expect("a command about all keys") {
            AllKeys::Count => Self::Count,
            AllKeys::List => Self::Keys,
            AllKeys::Random => Self::Random { drawn: None },
            AllKeys::Scan
                if ordered != 0
                    && let Some((database, argv)) = scan_of_ranges(args)
                    && is_among(ordered, database) =>
            {
                Self::Page {
                    args: argv,
                    keys: Vec::new(),
                    next: None,
                }
            }
            AllKeys::Scan => Self::Scan {
                cursor: parse_cursor(args.get(1)).ok_or("ERR invalid cursor")?,
            },
            AllKeys::FlushAll | AllKeys::FlushDatabase => {
                kvorum_kv::resolve(spec, args, &mut Vec::new())?;
                Self::Flush { is_begun: false }
            }
        })
    }
}

impl Sweep {
    /// Returns true if all shards are asked at once, and not one after the other.
    fn is_concurrent(&self) -> bool {
        matches!(self.kind, Kind::Count | Kind::Keys | Kind::Random { .. })
    }

    /// Sends the sub-requests for the slots that are left.
    fn send(&mut self, cx: &mut Context, call: &Call<'_>, chance: &mut Prng) {
        let mut parts = vec![self.left.clone()];
        if self.is_concurrent() {
            let left = std::mem::replace(&mut self.left, SlotSet::none());
            parts = Vec::from_iter(self.parts.iter().map(|part| part.common(&left)));
        }
        for slots in parts {
            if let Some((slot, args)) = self.question(&slots, chance) {
                self.open += 1;
                cx.send_generated(call, &args, slot, Owner::Sweep);
            }
        }
    }

    /// Returns the sub-request about `slots`, and the slot whose owner gets it; `None` without slots.
    fn question(&self, slots: &SlotSet, chance: &mut Prng) -> Option<(Slot, ArgsBuf)> {
        let (args, first) = (self.args.as_args(), slots.next_from(0)?);
        let database = sign_of(by_sign(args.get(args.len() - 1)).unwrap_or(0));
        let chance = chance.next_u64().to_string();
        let head: &[&[u8]] = match &self.kind {
            Kind::Count => &[b"COUNT", &database],
            Kind::Databases(_) => &[b"DATABASES"],
            Kind::Flush { .. } if self.spec.all_keys == Some(AllKeys::FlushDatabase) => {
                &[b"FLUSH", &database]
            }
            Kind::Flush { .. } => &[b"FLUSH"],
            Kind::Keys => &[b"KEYS", args.get(1)],
            Kind::Random { .. } => &[b"RANDOM", chance.as_bytes(), &database],
            Kind::Scan { .. } => &[b"SCAN"],
            Kind::Page { args: argv, .. } => &argv.as_args().iter().collect::<Vec<_>>(),
        };
        let name = (!matches!(self.kind, Kind::Page { .. })).then_some(&b"KVORUM.SLOTS"[..]);
        let mut argv: ArgsBuf = name.iter().chain(head).collect();
        if let Kind::Scan { cursor } = self.kind {
            let slot = slot_of_cursor(cursor);
            for number in [slot.get().into(), u64::from(SLOT_COUNT - 1), cursor] {
                argv.push(number.to_string().as_bytes());
            }
            args.iter().skip(2).for_each(|option| argv.push(option));
            return Some((slot, argv));
        }
        let marker = self.validation.as_ref().map(Validation::marker);
        (marker.into_iter().chain(slot_args(slots))).for_each(|arg| argv.push(&arg));
        Some((first, argv))
    }

    /// Merges one shard's reply into the result, and marks its slots as done. `None` if it is malformed.
    fn add(
        &mut self,
        cx: &mut Context,
        reply: &[u8],
        chance: &mut Prng,
        has_time: bool,
    ) -> Option<()> {
        let covered = Covered::read(reply)?;
        if let Some(validation) = &mut self.validation {
            validation.add(cx, &covered)?;
        }
        let Covered {
            slots,
            seam,
            mut result,
            ..
        } = covered;
        let (_, last) = slots.runs().last()?;
        self.left.remove_all(&slots);
        self.covered.extend(self.is_concurrent().then_some(slots));
        self.seam = self.seam.wrapping_add(seam);
        match &mut self.kind {
            Kind::Page { keys, next, .. } => {
                result.array()?;
                let theirs = Some(result.integer()?).filter(|cursor| *cursor != 0);
                *next = next.iter().copied().chain(theirs).min();
                for _ in 0..result.array()? / 2 {
                    keys.push((result.integer()?, result.text()?.to_vec()));
                }
            }
            Kind::Count => self.count += u64::try_from(result.integer()?).ok()?,
            Kind::Databases(keys) => {
                for _ in 0..result.array()? / 2 {
                    let database = result.integer()?;
                    *keys.entry(database).or_default() += result.integer()?;
                }
            }
            Kind::Flush { is_begun } => *is_begun = true,
            Kind::Keys => {
                self.count += result.array()? as u64;
                self.found.extend_from_slice(result.rest());
            }
            Kind::Random { drawn } => {
                result.array()?;
                let more = u64::try_from(result.integer()?).ok()?;
                // Reservoir sampling: a shard's key wins in proportion to that shard's key count.
                if let Some(key) = result.text().filter(|_| more > 0) {
                    self.count += more;
                    if chance.below(self.count) < more {
                        *drawn = Some(key.to_vec());
                    }
                }
            }
            Kind::Scan { cursor } => {
                result.array()?;
                *cursor = parse_cursor(result.text()?)?;
                self.count += result.array()? as u64;
                self.found.extend_from_slice(result.rest());
                let is_between_shards = *cursor == 0 && last + 1 < SLOT_COUNT;
                if is_between_shards {
                    *cursor = cursor_of(Slot(last + 1));
                }
                // End this SCAN page, unless the shard is fully scanned and the page has room for more keys.
                if !(is_between_shards && has_time && self.count < wanted(self.args.as_args())) {
                    self.left = SlotSet::none();
                }
            }
        }
        Some(())
    }

    fn begin_anew(&mut self) {
        (self.left, self.count, self.found) = (SlotSet::all(), 0, Vec::new());
        (self.seam, self.covered) = (0, Vec::new());
        match &mut self.kind {
            Kind::Databases(keys) => keys.clear(),
            Kind::Random { drawn } => *drawn = None,
            Kind::Page { keys, next, .. } => (*keys, *next) = (Vec::new(), None),
            _ => {}
        }
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        let keys = || [format!("*{}\r\n", self.count).as_bytes(), &self.found].concat();
        match &self.kind {
            Kind::Count | Kind::Databases(_) => replies.integer(self.count as i64),
            Kind::Flush { .. } => replies.ok(),
            Kind::Keys => replies.encoded(&keys()),
            Kind::Random { drawn } => replies.bulk_or_null(drawn.as_deref()),
            Kind::Scan { cursor } => {
                replies.array(2);
                replies.bulk(cursor.to_string().as_bytes());
                replies.encoded(&keys());
            }
            Kind::Page { keys, next, .. } => {
                let keys =
                    (keys.iter()).filter(|(cursor, _)| next.is_none_or(|next| *cursor < next));
                replies.array(2);
                replies.bulk(next.unwrap_or(0).to_string().as_bytes());
                replies.array(keys.clone().count());
                keys.for_each(|(_, key)| replies.bulk(key));
            }
        }
    }
}

/// Returns the COUNT option of a SCAN, or its default.
fn wanted(args: Args<'_>) -> u64 {
    const DEFAULT: u64 = 10;
    let mut values = (3..args.len()).step_by(2);
    let at = values.rfind(|at| args.get(at - 1).eq_ignore_ascii_case(b"count"));
    let count = at.and_then(|at| parse_integer(args.get(at)));
    count.map_or(DEFAULT, i64::unsigned_abs)
}

impl Fanout {
    /// Starts a request about all keys of these slots, such as DBSIZE or SCAN.
    pub(crate) fn sweep(&mut self, cx: &mut Context, call: &Call<'_>, slots: SlotSet) -> Ran {
        match Kind::of(call.spec, call.args, cx.env.ranges.ordered()) {
            Ok(Kind::Flush { .. }) if flush::is_atomic(cx, call) => {
                cx.clients.go_alone(call)?;
                flush::send(cx, call);
            }
            Ok(kind) => {
                cx.clients.go_alone(call)?;
                self.begin_sweep(cx, call, kind, slots);
            }
            Err(text) => cx.clients.reply_error(call.request_id, text),
        }
        Ok(())
    }

    /// Returns the arguments with which one shard runs a command about all keys: RANDOMKEY gets a number.
    pub(crate) fn with_chance(&mut self, call: &Call<'_>) -> ArgsBuf {
        match call.spec.all_keys {
            Some(AllKeys::Random) => {
                let chance = self.chance.next_u64().to_string();
                call.args.skip(1).behind(&[call.spec.name, &chance])
            }
            _ => call.args.into(),
        }
    }

    /// Counts the keys of all databases, for INFO.
    pub(super) fn count_databases(&mut self, cx: &mut Context, call: &Call<'_>) {
        self.begin_sweep(cx, call, Kind::Databases(BTreeMap::new()), SlotSet::all());
    }

    fn begin_sweep(&mut self, cx: &mut Context, call: &Call<'_>, kind: Kind, left: SlotSet) {
        cx.env.counters.sweeps += 1;
        let mut sweep = Sweep {
            kind,
            spec: call.spec,
            args: call.args.into(),
            left,
            open: 0,
            covered: Vec::new(),
            parts: cx.division.parts(),
            since_tick: cx.env.now_tick,
            failure: None,
            validation: None,
            count: 0,
            found: Vec::new(),
            seam: 0,
            tries: 1,
        };
        if sweep.is_concurrent() {
            sweep.validation = Validation::begin(cx, call.mode, Scope::Names, Owner::Sweep);
        }
        self.query_next(cx, call, sweep);
    }

    /// Queries the owners of the slots that are not covered yet, or ends the sweep if none is left.
    fn query_next(&mut self, cx: &mut Context, call: &Call<'_>, mut sweep: Sweep) {
        let others = self.sweeps.values().map(|sweep| sweep.found.len());
        if matches!(sweep.kind, Kind::Keys) && sweep.found.len() > KEYS_REPLY_BYTES_MAX {
            sweep.failure = Some(RequestRefusal::error(TOO_MANY_KEYS));
        } else if !cx.clients.may_gather(sweep.found.len()) {
            sweep.failure = Some(RequestRefusal::NO_MEMORY);
        } else if matches!(sweep.kind, Kind::Keys) && !cx.clients.may_gather(others.sum()) {
            sweep.failure = Some(RequestRefusal::FULL);
        }
        match sweep.failure {
            Some(_) => sweep.found = Vec::new(),
            None => sweep.send(cx, call, &mut self.chance),
        }
        if sweep.open > 0 {
            self.sweeps.insert(call.request_id.conn, sweep);
        } else if let Some(failure) = sweep.failure.take() {
            self.sweep_failed(cx, call, &sweep, &failure.into());
        } else {
            self.end_attempt(cx, call, sweep);
        }
    }

    /// Decides whether the result of a sweep that has covered all its slots is complete and atomic.
    fn end_attempt(&mut self, cx: &mut Context, call: &Call<'_>, mut sweep: Sweep) {
        // A cluster client's request reaches only some of the shards.
        if call.mode != PortMode::Redis {
            return self.end_sweep(cx, call, sweep, Progress::Valid);
        }
        if sweep.is_concurrent() {
            sweep.parts = std::mem::take(&mut sweep.covered);
            cx.division.learn(&sweep.parts, sweep.since_tick);
        }
        // The shards' checksums of their key range bounds sum to 0, unless a range moved and keys were missed
        // or seen twice.
        let progress = if sweep.seam != 0 && !cx.env.config.planted.has(bugs::SEAMS_IGNORED) {
            sweep.tries += 1;
            if sweep.tries > SWEEP_TRIES_MAX {
                return self.sweep_failed(
                    cx,
                    call,
                    &sweep,
                    &RequestRefusal::unavailable(WALKING).into(),
                );
            }
            (sweep.validation.as_mut()).map_or(Progress::Again, |one| one.read_again(cx))
        } else if matches!(sweep.kind, Kind::Random { drawn: Some(_) }) {
            // The key existed when its shard drew it. Only "there is no key" is a claim about all shards.
            Progress::Valid
        } else {
            (sweep.validation.as_mut()).map_or(Progress::Valid, |one| one.end_attempt(cx, call))
        };
        self.end_sweep(cx, call, sweep, progress);
    }

    /// Answers or repeats a sweep that has covered all its slots, as its validation has decided.
    fn end_sweep(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        mut sweep: Sweep,
        progress: Progress,
    ) {
        match (progress, &mut sweep.kind) {
            (Progress::Waiting, _) => drop(self.sweeps.insert(call.request_id.conn, sweep)),
            (Progress::Failed(text), _) => cx.clients.reply_error(call.request_id, text),
            (Progress::Again, _) => {
                sweep.begin_anew();
                self.query_next(cx, &call.until(cx.env.deadline_tick()), sweep);
            }
            (Progress::Valid, Kind::Databases(keys)) => {
                let keys = std::mem::take(keys);
                self.found(cx, call.request_id, |findings| findings.keys = Some(keys));
            }
            (Progress::Valid, _) => {
                (cx.clients).reply(call.request_id, |replies| sweep.reply(replies));
            }
        }
    }

    /// Handles a shard's answer to a request on all keys, and continues with the slots not covered yet.
    pub(crate) fn sweep_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        outcome: &Outcome<'_>,
    ) {
        let mut call = sub_request.call(&sub_request.args);
        let sweep = self.sweeps.remove(&call.request_id.conn);
        let mut sweep = sweep.expect("the sweep of a sub-request");
        if let Some(validation) = sweep.validation.as_mut().filter(|_| is_step(call.spec)) {
            let progress = validation.answered(cx, &call, outcome);
            return self.end_sweep(cx, &call, sweep, progress);
        }
        sweep.open -= 1;
        if sweep.is_concurrent()
            && let Some(Ok(asked)) = swept_slots(call.spec, call.args)
        {
            sweep.left = asked;
        }
        let has_time = cx.env.now_tick + cx.env.config.deadline_ticks / 2 < call.deadline_tick;
        let failure = match outcome.value() {
            Ok(reply) => (sweep.add(cx, reply, &mut self.chance, has_time).is_none())
                .then(|| RequestRefusal::error(MALFORMED)),
            Err(_) if !sweep.is_concurrent() => {
                return self.sweep_failed(cx, &call, &sweep, outcome);
            }
            Err(text) => Some(RequestRefusal::new(
                outcome.reason().cloned().unwrap_or(Reason::Final),
                text,
            )),
        };
        sweep.failure = sweep.failure.take().or(failure);
        if cx.env.config.planted.has(bugs::MOVING_SLOT_MISSED) {
            let (map, slots) = (&cx.dispatcher.remote.map, (0..SLOT_COUNT).map(Slot));
            for slot in slots.filter(|slot| map.owner(*slot) == map.owner(sub_request.slot)) {
                sweep.left.remove(slot);
            }
        }
        // Renew the deadline after each reply, since flushing one database may take many requests.
        if matches!(sweep.kind, Kind::Flush { .. }) || call.mode != PortMode::Redis {
            call.deadline_tick = cx.env.deadline_tick();
        }
        self.query_next(cx, &call, sweep);
    }

    fn sweep_failed(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        sweep: &Sweep,
        outcome: &Outcome<'_>,
    ) {
        let (text, reason) = (outcome.value().err().unwrap_or_default(), outcome.reason());
        match sweep.kind {
            Kind::Databases(_) => self.found(cx, call.request_id, |_| {}),
            Kind::Flush { is_begun: true } if !matches!(outcome, Outcome::Unknown(_)) => {
                let runs = sweep.left.runs().take(64);
                let runs: Vec<_> = runs.map(|(from, to)| format!("{from}-{to}")).collect();
                let (runs, why) = (runs.join(" "), String::from_utf8_lossy(text));
                let text = format!(
                    "UNKNOWN the keys of some slots were removed; not of the slots {runs}: {why}"
                );
                cx.clients.reply_error(call.request_id, text);
            }
            // This front end's map of key ranges to shards is outdated. Retry once a new one has arrived.
            _ if matches!(reason, Some(Reason::Moved(..) | Reason::Ordered))
                && !cx.env.has_passed(call.deadline_tick) =>
            {
                cx.clients
                    .hold_call(&call.with(sweep.spec, &sweep.args), Cause::Group(0));
            }
            _ if reason == Some(&Reason::Ordered) && call.mode == PortMode::Redis => {
                cx.clients.reply_error(call.request_id, NO_RANGES);
            }
            _ => cx.clients.reply_error(call.request_id, text),
        }
    }
}
