//! The wait queues of the keys that this node leads.
//!
//! A command that waits (BLPOP and the like) is no state of the log, and only the primary knows of it. It is
//! tried like any other command. If it finds nothing, its front end ([`crate::blocking`]) is told to try
//! again when an entry has put something into one of its keys. So a popped element is in the log once, as one
//! command of one client, and a primary that falls has nothing to hand over.
//!
//! A waiter enters the queues before its first try, so it misses nothing, and keeps its place until it is
//! served. As many are woken as can be served, from the front. A client that comes just then may be faster:
//! it pops what is there, as if it had come before. A waiter that does not come in time loses its place.
//!
//! The end of each try has its keys looked at again (*stirred*). Otherwise an element could stay unclaimed:
//!
//! 1. Two clients wait for `a`; the first also for `b`. `a` gets an element, and the first is woken.
//! 2. `b` gets an element before that try is applied, and the first takes that.
//! 3. No client was woken for what is in `a`: the first was counted to take it.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::ConnId;
use kvorum_kv::{Spec, keys_of, slot_of_keys};
use kvorum_resp::{Args, ArgsBuf};

use super::local::Groups;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::COMES_AGAIN_TICKS;
use crate::outcome::{Outcome, Rejection};
use crate::request::{Call, Origin, ReplyTo};

/// A connection, and the number that the waiting client has at its front end.
pub(crate) type Waiter = (ConnId, u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// It is being tried, by the request of this number.
    Trying(u32),
    /// It has found nothing.
    Waiting,
    /// It was told at this tick to try again.
    Woken(u64),
}

#[derive(Debug)]
struct Entry {
    /// Rises with the time of arrival.
    rank: u64,
    spec: &'static Spec,
    args: ArgsBuf,
    state: State,
}

/// Whether a reply says that there was nothing, in any version of the protocol.
#[must_use]
pub fn is_nothing(reply: &[u8]) -> bool {
    matches!(reply, b"_\r\n" | b"*-1\r\n" | b"$-1\r\n")
}

/// Whether the reply to a try says that there was nothing. If it names the last entries of streams, the
/// request asks for what is behind those from now on.
pub(crate) fn waits_on(args: &mut ArgsBuf, reply: &[u8]) -> bool {
    let pinned = kvorum_kv::go_on_waiting(args.as_args(), reply);
    pinned.map(|pinned| *args = pinned).is_some() || is_nothing(reply)
}

#[derive(Debug, Default)]
pub(crate) struct WaitQueues {
    entries: BTreeMap<Waiter, Entry>,
    last_rank: u64,
    /// The queue of each key, by rank.
    queues: BTreeMap<Vec<u8>, BTreeMap<u64, Waiter>>,
    /// The waiters that are being tried, by request.
    tries: BTreeMap<(ConnId, u32), Waiter>,
    /// When waiters were woken; they may have come since.
    woken: BTreeSet<(u64, Waiter)>,
    stirred: BTreeSet<Vec<u8>>,
    /// Stirred keys that another thread has.
    hidden: BTreeSet<Vec<u8>>,
}

impl WaitQueues {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// A waiter is about to be tried by the request `seq`. A new one stands behind all others.
    pub(crate) fn enter(&mut self, waiter: Waiter, seq: u32, spec: &'static Spec, args: Args<'_>) {
        self.enqueue(waiter, spec, args);
        self.set_state(waiter, State::Trying(seq));
    }

    fn enqueue(&mut self, waiter: Waiter, spec: &'static Spec, args: Args<'_>) {
        self.entries.entry(waiter).or_insert_with(|| {
            self.last_rank += 1;
            for key in keys_of(spec, args) {
                let queue = self.queues.entry(key.to_vec()).or_default();
                queue.insert(self.last_rank, waiter);
            }
            Entry {
                rank: self.last_rank,
                spec,
                args: args.into(),
                state: State::Waiting,
            }
        });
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
            State::Waiting => self
                .stirred
                .extend(keys_of(entry.spec, entry.args.as_args()).map(<[u8]>::to_vec)),
        }
    }

    /// Whose try a request is.
    #[inline]
    pub(crate) fn trying(&self, to: ReplyTo) -> Option<Waiter> {
        if self.tries.is_empty() || to.origin == Origin::Client {
            return None;
        }
        self.tries.get(&(to.conn, to.seq)).copied()
    }

    /// A try has this stored reply.
    pub(crate) fn tried(&mut self, waiter: Waiter, stored: &[u8]) {
        let entry = self.entries.get_mut(&waiter);
        match entry.is_some_and(|entry| waits_on(&mut entry.args, stored)) {
            true => self.set_state(waiter, State::Waiting),
            false => self.leave(waiter),
        }
    }

    /// A request has not run. If it is a try, its waiter leaves.
    pub(crate) fn not_tried(&mut self, to: ReplyTo) {
        if let Some(waiter) = self.trying(to) {
            self.leave(waiter);
        }
    }

    /// A waiter is answered, or gone.
    pub(crate) fn leave(&mut self, waiter: Waiter) {
        self.set_state(waiter, State::Waiting);
        let Some(entry) = self.entries.remove(&waiter) else {
            return;
        };
        for key in keys_of(entry.spec, entry.args.as_args()) {
            if let Some(queue) = self.queues.get_mut(key) {
                queue.remove(&entry.rank);
                if queue.is_empty() {
                    self.queues.remove(key);
                    self.stirred.remove(key);
                }
            }
        }
    }

    /// Whether a waiter is queued and was not woken. If so its keys are stirred: nothing is missed for long.
    pub(crate) fn still_waits(&mut self, waiter: Waiter) -> bool {
        // A router of the first release sets no posts, so a waiter for several slots is tried again.
        let has_one_slot =
            |entry: &Entry| slot_of_keys(keys_of(entry.spec, entry.args.as_args())).is_ok();
        let waits = self.is(waiter, State::Waiting) && has_one_slot(&self.entries[&waiter]);
        if waits {
            self.set_state(waiter, State::Waiting);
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

    /// Queues a waiter without a try, if its key is led here. Gives the reply of a try that found nothing.
    pub(crate) fn post(
        &mut self,
        waiter: Waiter,
        call: &Call<'_>,
        groups: &mut dyn Groups,
    ) -> Outcome<'static> {
        let slot = groups.slot_of(keys_of(call.spec, call.args).next().unwrap_or_default());
        if !groups.leads(slot) {
            return groups
                .redirection(PortMode::Primary, slot)
                .unwrap_or(Rejection::NO_PRIMARY)
                .into();
        }
        self.enqueue(waiter, call.spec, call.args);
        self.set_state(waiter, State::Waiting);
        Outcome::Done(b"*-1\r\n")
    }

    pub(crate) fn stir<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        let awaited = keys.filter(|key| self.queues.contains_key(*key));
        self.stirred.extend(awaited.map(<[u8]>::to_vec));
    }

    pub(crate) fn stir_all(&mut self) {
        self.stirred.extend(self.queues.keys().cloned());
    }

    pub(crate) fn stir_hidden(&mut self) {
        self.stirred.append(&mut self.hidden);
    }

    pub(crate) fn is_stirred(&self) -> bool {
        !self.stirred.is_empty()
    }

    /// The waiters that can be served now, and those whose shard is led elsewhere.
    pub(crate) fn take_woken(&mut self, env: &Env, groups: &dyn Groups) -> Vec<Waiter> {
        let servable = |key: &[u8], entry: &Entry| {
            let args = entry.args.as_args();
            let first = keys_of(entry.spec, args).next().unwrap_or_default();
            // A post watches that key.
            let is_elsewhere =
                !groups.leads(groups.slot_of(key)) && !env.ranges.stay_together(key, first);
            if is_elsewhere {
                0
            } else {
                groups.servable(key, entry.spec, args)
            }
        };
        self.hidden
            .extend(self.stirred.extract_if(.., |key| groups.hides(key)));
        self.wake(env.now_tick, servable)
    }

    /// The waiters that the stirred keys can serve, in the order of their arrival.
    fn wake(&mut self, now_tick: u64, servable: impl Fn(&[u8], &Entry) -> u64) -> Vec<Waiter> {
        let mut woken = BTreeMap::new();
        for key in std::mem::take(&mut self.stirred) {
            let mut ahead = 0;
            for (rank, waiter) in self.queues.get(&key).into_iter().flatten() {
                let entry = &self.entries[waiter];
                if entry.state == State::Waiting {
                    match servable(&key, entry) {
                        // The next one may want something else.
                        0 => continue,
                        count if count <= ahead => break,
                        _ => drop(woken.insert(*rank, *waiter)),
                    }
                }
                ahead += 1;
            }
        }
        for waiter in woken.values() {
            self.set_state(*waiter, State::Woken(now_tick));
        }
        woken.into_values().collect()
    }

    /// Takes out the waiters that were woken and did not come.
    pub(crate) fn drop_absent(&mut self, now_tick: u64) {
        while let Some((tick, waiter)) = self.woken.first().copied()
            && tick + COMES_AGAIN_TICKS <= now_tick
        {
            self.woken.pop_first();
            if self.is(waiter, State::Woken(tick)) {
                self.leave(waiter);
            }
        }
    }

    pub(crate) fn check(&self) {
        for (waiter, entry) in &self.entries {
            if let State::Trying(seq) = entry.state {
                assert_eq!(self.tries.get(&(waiter.0, seq)), Some(waiter));
            }
            for key in keys_of(entry.spec, entry.args.as_args()) {
                assert_eq!(self.queues[key].get(&entry.rank), Some(waiter));
            }
        }
        for waiter in self.queues.values().flat_map(BTreeMap::values) {
            assert!(self.entries.contains_key(waiter), "{waiter:?} has left");
        }
        for ((_, seq), waiter) in &self.tries {
            assert!(
                self.is(*waiter, State::Trying(*seq)),
                "{waiter:?} is not tried"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client comes, is tried and finds nothing.
    fn waits(queues: &mut WaitQueues, number: u64, request: &str) {
        let args: ArgsBuf = request.split(' ').collect();
        let spec = kvorum_kv::find(args.as_args()).expect("a command");
        let waiter = (ConnId::default(), number);
        queues.enter(waiter, 7, spec, args.as_args());
        queues.tried(waiter, b"*-1\r\n");
        queues.check();
    }

    fn woken(queues: &mut WaitQueues, servable: impl Fn(&[u8], &Entry) -> u64) -> Vec<u64> {
        queues
            .wake(5, servable)
            .iter()
            .map(|waiter| waiter.1)
            .collect()
    }

    #[test]
    fn as_many_are_woken_as_can_be_served_from_the_front() {
        let mut queues = WaitQueues::default();
        (0..4).for_each(|number| waits(&mut queues, number, "BLPOP a 0"));
        assert_eq!(woken(&mut queues, |_, _| 2), [0, 1]);
        queues.stir_all();
        assert_eq!(woken(&mut queues, |_, _| 2), []);
        // The first was too late, and stands in front again.
        waits(&mut queues, 0, "BLPOP a 0");
        assert_eq!(woken(&mut queues, |_, _| 1), [0]);
        queues.closed(ConnId::default());
        assert!(queues.queues.is_empty());
    }

    #[test]
    fn a_waiter_that_wants_another_type_is_passed_over() {
        let mut queues = WaitQueues::default();
        waits(&mut queues, 0, "BLPOP a 0");
        waits(&mut queues, 1, "BZPOPMIN a 0");
        let of_sets = |_: &[u8], entry: &Entry| u64::from(entry.spec.name == "bzpopmin");
        assert_eq!(woken(&mut queues, of_sets), [1]);
    }

    #[test]
    fn the_end_of_a_try_stirs_the_queues_that_it_stood_in() {
        let mut queues = WaitQueues::default();
        waits(&mut queues, 0, "BLPOP a b 0");
        waits(&mut queues, 1, "BLPOP a 0");
        assert_eq!(woken(&mut queues, |_, _| 1), [0]);
        queues.tried((ConnId::default(), 0), b"*2\r\n+b\r\n+x\r\n");
        assert_eq!(woken(&mut queues, |_, _| 1), [1]);
    }

    #[test]
    fn a_waiter_that_does_not_come_again_loses_its_place() {
        let mut queues = WaitQueues::default();
        (0..2).for_each(|number| waits(&mut queues, number, "BLPOP a 0"));
        assert_eq!(woken(&mut queues, |_, _| 1), [0]);
        queues.drop_absent(5 + COMES_AGAIN_TICKS - 1);
        assert_eq!(woken(&mut queues, |_, _| 1), []);
        queues.drop_absent(5 + COMES_AGAIN_TICKS);
        assert_eq!(woken(&mut queues, |_, _| 1), [1]);
    }
}
