//! The wait queues of the keys that this node leads.
//!
//! A blocking command (BLPOP and the like) is not replicated state: only the primary knows of it. It runs
//! like any other command. If it finds nothing, the primary tells its front end ([`crate::blocking`]) to
//! retry when an entry has put something into one of its keys. So a pop is in the log once, as one command of
//! one client, and a primary that fails has nothing to hand over.
//!
//! A waiter enters the queues before its first attempt or probe, so it misses nothing, and keeps its position
//! until it is served. Waiters are woken from the front. Each *claims* the elements of one key that it will
//! take, so a push wakes one waiter, and two pushes wake two. A claim is no lock: a client that comes just
//! then may be faster, as if it had come before. A waiter that does not retry in time loses its position. Its
//! front end may be frozen with many more, so several are then woken in its stead, until the key is empty.
//!
//! When a claim ends, its key is checked again (*signalled as ready*). Otherwise an element could be
//! stranded:
//!
//! 1. Two clients wait for `a`; the first also for `b`. `a` gets an element, and the first is woken.
//! 2. `b` gets an element before the first client's retry is applied, and that client takes it.
//! 3. No client was woken for the element in `a`, since the first had claimed it.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{ConnId, Planted};
use kvorum_kv::{Blocked, Demand, Keyspace, PROBE, Preview, Spec, keys_of};
use kvorum_resp::{Args, ArgsBuf};

use super::local::Groups;
use super::probe::{Finding, Probe};
use crate::bugs;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::{COMES_AGAIN_TICKS, OFFER_TICKS, SPARE_WAKES_PER_LAPSE};
use crate::outcome::{Outcome, RequestRefusal};
use crate::request::{Call, Origin, ReplyTo, pop_due};

/// Identifies a blocked client: the connection that it came over, and the id that its front end gave it.
pub(crate) type Waiter = (ConnId, u64);

/// A woken blocked client and, if it waits on several slots, the index of the key that has an element.
pub(crate) type Wake = (Waiter, Option<usize>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// The blocked client's command, or a check of its keys, is running as the request with this number.
    Trying(u32),
    /// The waiter has found nothing, and waits for an element.
    Waiting,
    /// The waiter was told to retry, and loses its position in the queues at this tick.
    Woken(u64),
}

#[derive(Debug)]
struct Entry {
    /// The waiter's position in the order of arrival.
    rank: u64,
    spec: &'static Spec,
    args: ArgsBuf,
    /// The kind of element that the waiter wants from each key, in the order of the keys.
    demands: Vec<Demand>,
    state: State,
    /// True if the client was queued by a read-only check of its keys, not by running its blocking command.
    /// After the wake-up, that command is sent as a new request and gets an entry of its own.
    has_probed: bool,
    /// The index of the key that the waiter was woken for, and the number of elements that it claims there.
    claim: Option<(usize, u64)>,
}

impl Entry {
    fn blocked(&self) -> Blocked<'_> {
        let (spec, args) = (self.spec, self.args.as_args());
        Blocked { spec, args }
    }

    /// Returns each key of the command, with the kind of element that the waiter wants from it.
    fn wants(&self) -> impl Iterator<Item = (&[u8], &Demand)> {
        self.blocked().keys().zip(&self.demands)
    }

    /// Returns how many elements to reserve for this client when it is woken. The cap prevents overflow.
    fn claim_size(&self) -> u64 {
        self.blocked().count().min(u32::MAX.into())
    }
}

/// The waiters that want the same kind of element from one key.
#[derive(Debug, Default)]
struct Queue {
    /// The blocked clients in order of arrival, each with this key's position among its command's keys.
    waiters: BTreeMap<u64, (Waiter, usize)>,
    /// The number of this key's elements that woken waiters have claimed.
    claimed: u64,
    /// How many extra clients to wake, beyond one per element, since clients woken earlier did not retry.
    spare: u64,
}

/// Returns true if a reply is a null, in RESP2 or RESP3.
#[must_use]
pub fn is_nothing(reply: &[u8]) -> bool {
    matches!(reply, b"_\r\n" | b"*-1\r\n" | b"$-1\r\n")
}

/// The wait queues of each key, by the kind of element that their waiters want.
type Queues = BTreeMap<Vec<u8>, BTreeMap<Demand, Queue>>;

fn queue_of<'a>(queues: &'a mut Queues, key: &[u8], demand: &Demand) -> &'a mut Queue {
    let queue = queues
        .get_mut(key)
        .and_then(|queues| queues.get_mut(demand));
    queue.expect("the queue of a waiter")
}

#[derive(Debug, Default)]
pub(crate) struct WaitQueues {
    entries: BTreeMap<Waiter, Entry>,
    last_rank: u64,
    queues: Queues,
    /// The blocked clients whose command is running, by the connection and sequence number of that request.
    tries: BTreeMap<(ConnId, u32), Waiter>,
    /// Each woken client, with the tick by which it must retry or lose its place. Some have retried already.
    woken: BTreeSet<(u64, Waiter)>,
    ready_keys: BTreeSet<Vec<u8>>,
    /// The keys that may have new elements, but cannot be checked while another thread uses their shard.
    hidden: BTreeSet<Vec<u8>>,
    planted: Planted,
}

/// The clients that are blocked on the keys of this node's primaries.
#[derive(Clone, Copy, Debug)]
pub struct Waiters<'a>(&'a WaitQueues);

impl Waiters<'_> {
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if a client is blocked on this key.
    #[must_use]
    pub fn are_on(self, name: &[u8]) -> bool {
        self.0.has_queue(name) && !self.0.planted.has(bugs::POP_PASSES_WAITER)
    }
}

impl WaitQueues {
    pub(crate) fn waiters(&self) -> Waiters<'_> {
        Waiters(self)
    }

    pub(crate) fn new(planted: Planted) -> Self {
        Self {
            planted,
            ..Self::default()
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Queues a waiter whose command is about to run as request `seq`. A new waiter goes to the back.
    pub(crate) fn enter(&mut self, waiter: Waiter, seq: u32, spec: &'static Spec, args: Args<'_>) {
        self.enqueue(waiter, spec, args);
        self.set_state(waiter, State::Trying(seq));
    }

    /// Queues a waiter. One that is already queued keeps its position.
    fn enqueue(&mut self, waiter: Waiter, spec: &'static Spec, args: Args<'_>) {
        let (rank, has_probed) = match self.entries.get(&waiter) {
            Some(entry) if entry.args.as_args().iter().eq(args.iter()) => return,
            Some(entry) => (entry.rank, entry.has_probed),
            None => (self.last_rank + 1, false),
        };
        self.leave(waiter);
        self.last_rank = self.last_rank.max(rank);
        let entry = Entry {
            rank,
            spec,
            args: args.into(),
            demands: Blocked { spec, args }.demands(),
            state: State::Waiting,
            has_probed,
            claim: None,
        };
        for (index, (key, demand)) in entry.wants().enumerate() {
            let queues = self.queues.entry(key.to_vec()).or_default();
            let queue = queues.entry(demand.clone()).or_default();
            queue.waiters.entry(rank).or_insert((waiter, index));
        }
        self.entries.insert(waiter, entry);
    }

    fn set_state(&mut self, waiter: Waiter, state: State) {
        let Some(entry) = self.entries.get_mut(&waiter) else {
            return;
        };
        if let State::Trying(seq) = std::mem::replace(&mut entry.state, state) {
            self.tries.remove(&(waiter.0, seq));
        }
        match state {
            State::Trying(seq) => drop(self.tries.insert((waiter.0, seq), waiter)),
            State::Woken(tick) => drop(self.woken.insert((tick, waiter))),
            State::Waiting => self.release(waiter),
        }
    }

    /// Puts a waiter back to waiting, and rechecks its keys in case they have got elements meanwhile.
    fn wait_on(&mut self, waiter: Waiter) {
        self.set_state(waiter, State::Waiting);
        let keys = self.entries[&waiter].blocked().keys();
        self.ready_keys.extend(keys.map(<[u8]>::to_vec));
    }

    /// Marks a blocked client as woken, and reserves elements for it in its command's key number `index`.
    fn mark_woken(&mut self, waiter: Waiter, index: Option<usize>, now_tick: u64) {
        let entry = self.entries.get_mut(&waiter).expect("a queued waiter");
        if let Some(index) = index {
            let (key, demand) = entry.wants().nth(index).expect("a place of its command");
            let size = entry.claim_size();
            queue_of(&mut self.queues, key, demand).claimed += size;
            entry.claim = Some((index, size));
        }
        let ticks = if entry.has_probed {
            OFFER_TICKS
        } else {
            COMES_AGAIN_TICKS
        };
        self.set_state(waiter, State::Woken(now_tick + ticks));
    }

    /// Releases the elements that a waiter has claimed, so that the next waiter can be woken for them.
    fn release(&mut self, waiter: Waiter) {
        if let Some(entry) = self.entries.get_mut(&waiter)
            && let Some((index, size)) = entry.claim.take()
        {
            let (key, demand) = entry.wants().nth(index).expect("a place of its command");
            queue_of(&mut self.queues, key, demand).claimed -= size;
            if !self.planted.has(bugs::WAKE_NOT_PASSED_ON) {
                self.ready_keys.insert(key.to_vec());
            }
        }
    }

    /// Queues a blocked client, and returns the arguments of the [`PROBE`] (request `seq`) that checks
    /// whether its keys have an element.
    pub(crate) fn begin_probe(&mut self, waiter: Waiter, seq: u32, call: &Call<'_>) -> ArgsBuf {
        self.enter(waiter, seq, call.spec, call.args);
        let entry = self.entries.get_mut(&waiter).expect("just queued");
        entry.has_probed = true;
        std::iter::once(PROBE.name.as_bytes())
            .chain(entry.blocked().keys())
            .collect()
    }

    /// Checks whether a blocked client's keys have an element. Returns `None` if the client no longer waits,
    /// or if its first key has moved to another shard.
    pub(crate) fn probe(
        &mut self,
        to: ReplyTo,
        keyspace: &Keyspace,
        now_tick: u64,
    ) -> Option<Probe> {
        let waiter = self.trying(to)?;
        self.set_state(waiter, State::Waiting);
        let entry = &self.entries[&waiter];
        let blocked = entry.blocked();
        let foreign = blocked
            .keys()
            .enumerate()
            .filter(|(_, key)| !keyspace.serves(key));
        let foreign: Vec<usize> = foreign.map(|(index, _)| index).collect();
        if let Some(first) = foreign.first() {
            self.leave(waiter);
            return (*first > 0).then(|| Probe::of(Finding::Elsewhere(foreign)));
        }
        blocked.note_poll(keyspace);
        let preview = blocked.preview(keyspace);
        let (finding, pins) = (self.finding(entry, &preview), preview.pins);
        if !pins.is_empty() {
            let (spec, args) = (entry.spec, blocked.pinned(&pins));
            self.enqueue(waiter, spec, args.as_args());
        }
        match finding {
            Finding::Offer(index) => self.mark_woken(waiter, Some(index), now_tick),
            Finding::Fails(_) => self.leave(waiter),
            _ => {}
        }
        Some(Probe { finding, pins })
    }

    fn finding(&self, entry: &Entry, preview: &Preview) -> Finding {
        let supplies = || preview.supplies.iter();
        let fails = supplies().position(Option::is_none);
        let offer = (entry.wants().zip(supplies())).position(|((key, demand), supply)| {
            let queue = &self.queues[key][demand];
            *supply > Some(if queue.spare > 0 { 0 } else { queue.claimed })
        });
        match (fails, offer) {
            (Some(fails), Some(offer)) if offer < fails && !entry.blocked().reads_all_keys() => {
                Finding::Offer(offer)
            }
            (Some(index), _) => Finding::Fails(index),
            (None, Some(index)) => Finding::Offer(index),
            (None, None) if preview.must_run => Finding::MustRun,
            (None, None) => supplies()
                .position(|supply| *supply > Some(0))
                .map_or(Finding::Nothing, Finding::Taken),
        }
    }

    /// Returns the blocked client, if any, on whose behalf this request retries a command or checks its keys.
    #[inline]
    pub(crate) fn trying(&self, to: ReplyTo) -> Option<Waiter> {
        if self.tries.is_empty() || to.origin == Origin::Client {
            return None;
        }
        self.tries.get(&(to.conn, to.seq)).copied()
    }

    /// Handles the reply to a blocked client's command: the client stays queued only if it found nothing.
    pub(crate) fn tried(&mut self, waiter: Waiter, stored: &[u8]) {
        let entry = &self.entries[&waiter];
        match kvorum_kv::go_on_waiting(entry.args.as_args(), stored) {
            Some(pinned) => self.enqueue(waiter, entry.spec, pinned.as_args()),
            None if is_nothing(stored) => {}
            None => return self.leave(waiter),
        }
        self.wait_on(waiter);
    }

    /// Handles a refused request. If it was a blocked client's command, that client leaves the wait queues.
    pub(crate) fn not_tried(&mut self, to: ReplyTo) {
        if let Some(waiter) = self.trying(to) {
            self.leave(waiter);
        }
    }

    /// Removes a blocked client from all its wait queues, once it is answered or has disconnected.
    pub(crate) fn leave(&mut self, waiter: Waiter) {
        self.set_state(waiter, State::Waiting);
        let Some(entry) = self.entries.remove(&waiter) else {
            return;
        };
        for (key, demand) in entry.wants() {
            // The queue may be gone already, if the command names this key twice.
            if let Some(queues) = self.queues.get_mut(key)
                && let Some(queue) = queues.get_mut(demand)
            {
                queue.waiters.remove(&entry.rank);
                if queue.waiters.is_empty() {
                    queues.remove(demand);
                }
                if queues.is_empty() {
                    self.queues.remove(key);
                    self.ready_keys.remove(key);
                }
            }
        }
    }

    /// Returns true if a waiter is queued and not woken. Also rechecks its keys, in case a wake-up was
    /// missed.
    pub(crate) fn still_waits(&mut self, waiter: Waiter) -> bool {
        let waits = self.is(waiter, State::Waiting);
        if waits {
            self.wait_on(waiter);
        }
        waits
    }

    fn is(&self, waiter: Waiter, state: State) -> bool {
        self.entries.get(&waiter).map(|entry| entry.state) == Some(state)
    }

    pub(crate) fn closed(&mut self, conn: ConnId) {
        while let Some((waiter, _)) = self.entries.range((conn, 0)..=(conn, u64::MAX)).next() {
            self.leave(*waiter);
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(crate) fn has_queue(&self, name: &[u8]) -> bool {
        self.queues.contains_key(name)
    }

    /// Adds a blocked client to a key's wait queue without running its command, if the key's primary is here.
    /// The previous release asks for that if a client's keys come apart while it waits.
    pub(crate) fn register(
        &mut self,
        waiter: Waiter,
        call: &Call<'_>,
        groups: &mut dyn Groups,
    ) -> Outcome<'static> {
        let slot = groups.slot_of(keys_of(call.spec, call.args).next().unwrap_or_default());
        if !groups.leads(slot) {
            return groups
                .redirection(PortMode::Primary, slot)
                .unwrap_or(RequestRefusal::NO_PRIMARY)
                .into();
        }
        self.enqueue(waiter, call.spec, call.args);
        self.wait_on(waiter);
        Outcome::Done(b"*-1\r\n")
    }

    pub(crate) fn signal_ready<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        let awaited = keys.filter(|key| self.queues.contains_key(*key));
        self.ready_keys.extend(awaited.map(<[u8]>::to_vec));
    }

    pub(crate) fn signal_all_ready(&mut self) {
        self.ready_keys.extend(self.queues.keys().cloned());
    }

    pub(crate) fn signal_hidden_ready(&mut self) {
        self.ready_keys.append(&mut self.hidden);
    }

    pub(crate) fn has_ready_keys(&self) -> bool {
        !self.ready_keys.is_empty()
    }

    /// Wakes and returns the blocked clients that can be served now, or whose primary is now another node.
    pub(crate) fn take_woken(&mut self, env: &Env, groups: &dyn Groups) -> Vec<Wake> {
        self.hidden
            .extend(self.ready_keys.extract_if(.., |key| groups.hides(key)));
        self.wake(env, |key, demand| groups.supply(key, demand))
    }

    /// Wakes waiters of the keys that are signalled as ready. Returns them in order of arrival.
    fn wake(&mut self, env: &Env, supply_of: impl Fn(&[u8], &Demand) -> Option<u64>) -> Vec<Wake> {
        let mut woken = BTreeMap::new();
        for key in std::mem::take(&mut self.ready_keys) {
            let mut chosen = BTreeMap::new();
            for (demand, queue) in self.queues.get_mut(&key).into_iter().flatten() {
                if queue.spare > 0 && supply_of(&key, demand) == Some(0) {
                    queue.spare = 0;
                }
            }
            for (demand, queue) in self.queues.get(&key).into_iter().flatten() {
                match supply_of(&key, demand) {
                    Some(supply) => chosen.extend(self.to_serve(queue, supply)),
                    None => chosen.extend(self.to_send_away(queue, &key, env)),
                }
            }
            for (waiter, index) in chosen {
                self.mark_woken(waiter, index, env.now_tick);
                let entry = &self.entries[&waiter];
                woken.insert(entry.rank, (waiter, index.filter(|_| entry.has_probed)));
            }
        }
        woken.into_values().collect()
    }

    /// Picks the blocked clients to wake, in queue order, until the key's unreserved elements are used up.
    fn to_serve(&self, queue: &Queue, supply: u64) -> Vec<Wake> {
        let first = queue.waiters.values().next().filter(|_| queue.spare > 0);
        let spare = first.map_or(0, |(waiter, _)| {
            queue
                .spare
                .saturating_mul(self.entries[waiter].claim_size())
        });
        let mut left = supply.saturating_add(spare).saturating_sub(queue.claimed);
        let mut chosen = Vec::new();
        let mut waiters = queue.waiters.values();
        while left > 0
            && let Some((waiter, index)) =
                waiters.find(|(waiter, _)| self.is(*waiter, State::Waiting))
        {
            chosen.push((*waiter, Some(*index)));
            if !self.planted.has(bugs::PUSH_WAKES_ALL) {
                left = left.saturating_sub(self.entries[waiter].claim_size());
            }
        }
        chosen
    }

    /// Returns the blocked clients that must retry elsewhere, since this node is no longer the key's primary.
    fn to_send_away(&self, queue: &Queue, key: &[u8], env: &Env) -> Vec<Wake> {
        let must_go = |entry: &Entry| {
            // A client that was queued by a read-only check of its keys must always retry. Any other client
            // must retry only if its first key has moved, since its front end looks after the keys that have
            // come apart from that one.
            let first = || entry.blocked().keys().next().unwrap_or_default();
            let must_go = entry.has_probed || env.ranges.stay_together(key, first());
            must_go && !(self.planted.has(bugs::LOOK_OUTLIVES_LEAD) && entry.has_probed)
        };
        let waiters = queue.waiters.values().map(|(waiter, _)| (*waiter, None));
        waiters
            .filter(|(waiter, _)| {
                self.is(*waiter, State::Waiting) && must_go(&self.entries[waiter])
            })
            .collect()
    }

    /// Drops the waiters that were woken and did not retry in time.
    pub(crate) fn drop_absent(&mut self, now_tick: u64) {
        while let Some((tick, waiter)) = pop_due(&mut self.woken, now_tick) {
            if self.is(waiter, State::Woken(tick)) {
                let entry = &self.entries[&waiter];
                if let Some((key, demand)) =
                    entry.claim.and_then(|(index, _)| entry.wants().nth(index))
                {
                    queue_of(&mut self.queues, key, demand).spare += SPARE_WAKES_PER_LAPSE;
                }
                self.leave(waiter);
            }
        }
    }

    pub(crate) fn check(&self) {
        for (waiter, entry) in &self.entries {
            if let State::Trying(seq) = entry.state {
                assert_eq!(self.tries.get(&(waiter.0, seq)), Some(waiter));
            }
            for (key, demand) in entry.wants() {
                assert_eq!(self.queues[key][demand].waiters[&entry.rank].0, *waiter);
            }
            assert!(
                entry.state != State::Waiting || entry.claim.is_none(),
                "{waiter:?} waits with a claim"
            );
        }
        let queues = || self.queues.values().flat_map(BTreeMap::values);
        for (waiter, _) in queues().flat_map(|queue| queue.waiters.values()) {
            assert!(self.entries.contains_key(waiter), "{waiter:?} has left");
        }
        let claims = self.entries.values().filter_map(|entry| entry.claim);
        let claimed: u64 = queues().map(|queue| queue.claimed).sum();
        assert_eq!(claimed, claims.map(|(_, size)| size).sum::<u64>());
        for ((_, seq), waiter) in &self.tries {
            assert!(
                self.is(*waiter, State::Trying(*seq)),
                "{waiter:?} is not tried"
            );
        }
    }
}

#[cfg(test)]
mod tests;
