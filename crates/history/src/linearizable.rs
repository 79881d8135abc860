//! The linearizability checker: is there an order of the operations that explains every reply?
//!
//! The search of Wing and Gong (1993) with the memoization of Lowe (2017): at each step some operation must
//! come next that was called before any other one returned. Try each, and abandon a branch that reaches a
//! position seen before: the same operations placed and the same state reached.
//!
//! Operations with an unknown outcome need not be placed at all. They are tried last, since a history usually
//! explains itself without most of them. They stay open for ever and pile up, so two rules keep them from
//! drowning the search. Those with the same input are interchangeable, so only one of them is tried. And
//! placing one is pointless if the next operation leads to the same state without it: leaving it for later
//! can only be better. Long chains of them are tried only after the orders without such chains.
//!
//! The search remembers a fingerprint of 128 bits, not the position itself. A collision could make a correct
//! history look wrong, but never a wrong one look correct.

use std::collections::HashSet;
use std::fmt::{Debug, Write as _};
use std::hash::{BuildHasherDefault, Hash, Hasher};

use crate::operations::{Operation, Outcome};
use crate::time::Time;

/// The sequential specification of one object: its state, and the effect of each operation.
pub trait Model {
    type Input: Debug + PartialEq;
    type Output: Debug;
    /// The object's state. The search remembers only its hash, which must tell different states apart.
    type State: Clone + Hash + Debug;

    /// Returns the state before the first operation.
    fn initial(&self) -> Self::State;

    /// Pushes to `next` every state that the operation can lead to from `state`, given its reply. Pushes none
    /// if that reply is impossible. An unknown outcome matches any reply.
    fn step(
        &self,
        state: &Self::State,
        operation: &Operation<Self::Input, Self::Output>,
        next: &mut Vec<Self::State>,
    );

    /// Returns whether the operation never changes the state, judging by its request or by its reply.
    fn is_read(&self, operation: &Operation<Self::Input, Self::Output>) -> bool;

    /// Returns whether some of the operations `others`, in some order, can lead from `state` to a state in
    /// which `read` gets its recorded reply. True is always safe; false lets the search prune this branch.
    fn within_reach<'a>(
        &self,
        _state: &Self::State,
        _read: &Operation<Self::Input, Self::Output>,
        _others: impl Iterator<Item = &'a Operation<Self::Input, Self::Output>> + Clone,
    ) -> bool
    where
        Self::Input: 'a,
        Self::Output: 'a,
    {
        true
    }
}

/// The verdict on one object's history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Some order of the operations explains all replies.
    Linearizable,
    /// No order of the operations explains all replies. The text shows how far the search came.
    Violated(String),
    /// The search ran out of its budget of steps. Tests treat this as a failure, since nothing was proven.
    GaveUp,
}

/// How many steps a search may take by default; a step takes well under a microsecond.
pub const BUDGET: u64 = 3_000_000;

/// Searches for a linearization of `operations`, in at most `budget` steps.
pub fn check<M: Model>(
    model: &M,
    operations: &[&Operation<M::Input, M::Output>],
    budget: u64,
) -> Verdict {
    let mut search = Search::new(model, operations);
    for chain_max in [1, 2] {
        if !search.unknown.is_empty() && search.run(budget / 3, chain_max) == Some(true) {
            return Verdict::Linearizable;
        }
    }
    match search.run(budget, usize::MAX) {
        Some(true) => Verdict::Linearizable,
        Some(false) => Verdict::Violated(search.describe()),
        None => Verdict::GaveUp,
    }
}

/// The number of upcoming reads that the search checks for being impossible, to prune a branch early.
const LOOKAHEAD: usize = 12;

/// A call or a return event, as a node of a linked list in time order.
#[derive(Clone, Copy)]
struct Link {
    operation: usize,
    is_call: bool,
    previous: usize,
    next: usize,
}

/// One operation that the search has appended to its order, with the data needed to backtrack over it.
struct Frame<S> {
    operation: usize,
    before: S,
    /// The position from which to continue after backtracking over this choice.
    after: Cursor,
    /// Successor states of the same operation that are still to be tried.
    others: Vec<S>,
}

/// The search's progress through the candidates for the next operation of the linearization.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cursor {
    Start,
    /// The search has tried the completed operations up to the one with this return time and index. It tries
    /// the earliest return first, since an operation that returns later can still be ordered later.
    Known(Time, usize),
    /// This many of the operations with unknown outcomes were tried.
    Unknown(usize),
    /// The chosen operation was the only candidate to try, so backtracking has no alternative here.
    Forced,
}

/// A choice: the operation, the cursor for backtracking, and the possible next states.
type Choice<S> = (usize, Cursor, Vec<S>);

struct Search<'a, M: Model> {
    model: &'a M,
    operations: Vec<&'a Operation<M::Input, M::Output>>,
    /// The call and return events as a circular linked list, whose sentinel is element 0.
    links: Vec<Link>,
    /// For each operation, the indexes in `links` of its call and return; `None` if its outcome is unknown.
    indexes: Vec<Option<(usize, usize)>>,
    /// The operations with an unknown outcome, in order of their calls.
    unknown: Vec<usize>,
    /// For each operation with an unknown outcome, the previous one in `unknown` with the same input.
    twins: Vec<Option<usize>>,
    is_placed: Vec<bool>,
    /// For each operation, whether it never changes the state.
    reads: Vec<bool>,
    /// A hash of the set of operations that are already ordered: the sum of their `prints`.
    placed_print: u128,
    prints: Vec<u128>,
    seen: HashSet<u128, BuildHasherDefault<Identity>>,
    /// For the failure report: the longest order found, and a description of what could not follow it.
    best: (usize, String),
}

const HEAD: usize = 0;

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, operations: &[&'a Operation<M::Input, M::Output>]) -> Self {
        let operations: Vec<_> = operations
            .iter()
            .copied()
            .filter(|operation| match operation.outcome {
                Outcome::Done(_) => true,
                Outcome::Refused => false,
                Outcome::Unknown => !model.is_read(operation),
            })
            .collect();
        let mut search = Self {
            model,
            links: Vec::new(),
            indexes: vec![None; operations.len()],
            unknown: Vec::new(),
            twins: vec![None; operations.len()],
            is_placed: vec![false; operations.len()],
            reads: operations
                .iter()
                .map(|operation| model.is_read(operation))
                .collect(),
            placed_print: 0,
            prints: (0..operations.len() as u64).map(print_of).collect(),
            seen: HashSet::default(),
            best: (0, String::new()),
            operations,
        };
        search.link();
        search
    }

    /// Links all call and return events in time order. At equal times calls come first, so that the two
    /// operations count as concurrent.
    fn link(&mut self) {
        let mut moments: Vec<(Time, bool, usize)> = Vec::new();
        for (at, operation) in self.operations.iter().enumerate() {
            assert!(
                operation.called <= operation.returned,
                "returned before it was called"
            );
            if matches!(operation.outcome, Outcome::Unknown) {
                self.unknown.push(at);
            } else {
                moments.push((operation.called, false, at));
                moments.push((operation.returned, true, at));
            }
        }
        moments.sort_unstable();
        let operations = &self.operations;
        self.unknown.sort_by_key(|at| operations[*at].called);
        for (index, at) in self.unknown.iter().enumerate() {
            let same = |other: &&usize| operations[**other].input == operations[*at].input;
            self.twins[*at] = self.unknown[..index].iter().rev().find(same).copied();
        }
        let count = moments.len();
        let ring = |at: usize, operation, is_call| Link {
            operation,
            is_call,
            previous: if at == 0 { count } else { at - 1 },
            next: if at == count { 0 } else { at + 1 },
        };
        self.links.push(ring(HEAD, usize::MAX, false));
        for (at, (_, is_return, operation)) in moments.into_iter().enumerate() {
            self.links.push(ring(at + 1, operation, !is_return));
            let index = self.indexes[operation].get_or_insert((0, 0));
            if is_return {
                index.1 = at + 1;
            } else {
                index.0 = at + 1;
            }
        }
    }

    /// Returns whether a linearization exists in which at most `chain_max` operations with unknown outcomes
    /// follow each other; `None` if the budget ran out.
    fn run(&mut self, budget: u64, chain_max: usize) -> Option<bool> {
        let mut state = self.model.initial();
        let mut stack: Vec<Frame<M::State>> = Vec::new();
        let mut cursor = Cursor::Start;
        self.seen.clear();
        for _ in 0..budget {
            if self.links[HEAD].next == HEAD {
                return Some(true);
            }
            let chain = stack
                .iter()
                .rev()
                .take_while(|frame| self.is_unknown(frame.operation));
            let may_chain = chain.take(chain_max).count() < chain_max;
            if let Some((operation, after, mut nexts)) = self.choose(&state, cursor, may_chain) {
                if let Some(top) = stack
                    .last()
                    .filter(|top| self.indexes[top.operation].is_none())
                {
                    self.drop_pointless(&top.before, operation, &mut nexts);
                }
                let is_forced = self.is_alone();
                self.place(operation);
                if let Some(next) = self.first_unseen(&mut nexts, is_forced) {
                    let before = std::mem::replace(&mut state, next);
                    stack.push(Frame {
                        operation,
                        before,
                        after,
                        others: nexts,
                    });
                    cursor = Cursor::Start;
                } else {
                    self.unplace(operation);
                    cursor = after;
                }
                continue;
            }
            if stack.len() > self.best.0 || self.best.1.is_empty() {
                self.best = (stack.len(), self.describe_stuck(&state));
            }
            let Some(mut frame) = stack.pop() else {
                return Some(false);
            };
            if let Some(next) = self.first_unseen(&mut frame.others, false) {
                state = next;
                stack.push(frame);
                cursor = Cursor::Start;
            } else {
                self.unplace(frame.operation);
                state = frame.before;
                cursor = frame.after;
            }
        }
        for frame in stack.into_iter().rev() {
            self.unplace(frame.operation);
        }
        None
    }

    fn is_unknown(&self, operation: usize) -> bool {
        self.indexes[operation].is_none()
    }

    /// Picks the next operation to try after `cursor`. Those with unknown outcomes need `may_chain` set.
    fn choose(
        &self,
        state: &M::State,
        cursor: Cursor,
        may_chain: bool,
    ) -> Option<Choice<M::State>> {
        let choice = match cursor {
            Cursor::Forced => return None,
            Cursor::Unknown(_) => None,
            Cursor::Start => self
                .choose_read(state)
                .or_else(|| self.choose_known(state, Time(0), 0)),
            Cursor::Known(returned, operation) => self.choose_known(state, returned, operation + 1),
        };
        choice.or_else(|| match cursor {
            _ if !may_chain => None,
            Cursor::Unknown(tried) => self.choose_unknown(state, tried),
            _ => self.choose_unknown(state, 0),
        })
    }

    /// Picks a completed read whose reply fits `state`. No alternative has to be tried, since any valid order
    /// stays valid if that read is moved here. A write that leaves `state` unchanged is different: a later
    /// operation may need its effect.
    fn choose_read(&self, state: &M::State) -> Option<Choice<M::State>> {
        let print = print_of_state(state);
        let mut nexts = Vec::new();
        for operation in self.candidates().filter(|at| self.reads[*at]) {
            nexts.clear();
            self.model
                .step(state, self.operations[operation], &mut nexts);
            if nexts.len() == 1 && print_of_state(&nexts[0]) == print {
                return Some((operation, Cursor::Forced, nexts));
            }
        }
        None
    }

    /// Picks the completed operation that fits `state` and returned earliest, but not before `returned`.
    fn choose_known(
        &self,
        state: &M::State,
        mut returned: Time,
        mut operation: usize,
    ) -> Option<Choice<M::State>> {
        let mut nexts = Vec::new();
        loop {
            let from = (returned, operation);
            let key = |at: usize| (self.operations[at].returned, at);
            let found = self
                .candidates()
                .map(key)
                .filter(|key| *key >= from)
                .min()?;
            self.model.step(state, self.operations[found.1], &mut nexts);
            if !nexts.is_empty() {
                return Some((found.1, Cursor::Known(found.0, found.1), nexts));
            }
            (returned, operation) = (found.0, found.1 + 1);
        }
    }

    /// Picks an operation with an unknown outcome that can come next, skipping the first `tried`.
    fn choose_unknown(&self, state: &M::State, tried: usize) -> Option<Choice<M::State>> {
        let mut nexts = Vec::new();
        let latest = self.first_return();
        for (index, operation) in self.unknown.iter().copied().enumerate().skip(tried) {
            if self.operations[operation].called > latest {
                return None;
            }
            // Unknown operations with equal input are interchangeable, so try only the first unused one.
            let twin_waits = self.twins[operation].is_some_and(|twin| !self.is_placed[twin]);
            if !self.is_placed[operation] && !twin_waits {
                self.model
                    .step(state, self.operations[operation], &mut nexts);
                if !nexts.is_empty() {
                    return Some((operation, Cursor::Unknown(index + 1), nexts));
                }
            }
        }
        None
    }

    /// Returns the completed operations that can come next: those called before any other one returned.
    fn candidates(&self) -> impl Iterator<Item = usize> + '_ {
        let mut at = self.links[HEAD].next;
        std::iter::from_fn(move || {
            let link = self.links[at];
            at = link.next;
            link.is_call.then_some(link.operation)
        })
    }

    /// Returns the earliest return time of the operations that are not linearized yet. An operation that was
    /// called after that time cannot come next.
    fn first_return(&self) -> Time {
        let mut at = self.links[HEAD].next;
        while at != HEAD {
            let link = self.links[at];
            if !link.is_call {
                return self.operations[link.operation].returned;
            }
            at = link.next;
        }
        Time::NEVER
    }

    /// Drops from `nexts` each state that `operation` can also reach directly from `before`. Such a state
    /// does not need the preceding operation, whose outcome is unknown, to have run.
    fn drop_pointless(&self, before: &M::State, operation: usize, nexts: &mut Vec<M::State>) {
        let mut without = Vec::new();
        self.model
            .step(before, self.operations[operation], &mut without);
        let without: Vec<u128> = without.iter().map(print_of_state).collect();
        nexts.retain(|next| !without.contains(&print_of_state(next)));
    }

    /// Returns whether only one operation can come next, as is usual in most histories. There is then no
    /// branch to prune, so the search skips its most expensive step: checking the upcoming reads.
    fn is_alone(&self) -> bool {
        self.unknown.is_empty() && self.candidates().nth(1).is_none()
    }

    /// Pops states from `nexts` until one is unvisited and can still explain the upcoming reads' replies.
    fn first_unseen(&mut self, nexts: &mut Vec<M::State>, is_forced: bool) -> Option<M::State> {
        while let Some(next) = nexts.pop() {
            let is_new = self.seen.insert(print_of_state(&next) ^ self.placed_print);
            if is_new && (is_forced || !self.is_hopeless(&next)) {
                return Some(next);
            }
        }
        None
    }

    /// Returns true if an upcoming read can no longer get its recorded reply, whatever follows `state`.
    fn is_hopeless(&self, state: &M::State) -> bool {
        let mut at = self.links[HEAD].next;
        let mut examined = 0;
        while at != HEAD && examined < LOOKAHEAD {
            let Link {
                operation,
                is_call,
                next,
                ..
            } = self.links[at];
            at = next;
            if !is_call || !self.reads[operation] {
                continue;
            }
            examined += 1;
            let read = self.operations[operation];
            let others = self.placeable_before(read.returned);
            if !self.model.within_reach(state, read, others) {
                return true;
            }
        }
        false
    }

    /// Returns the operations that were called by the time `moment` and are not linearized yet.
    fn placeable_before(
        &self,
        moment: Time,
    ) -> impl Iterator<Item = &'a Operation<M::Input, M::Output>> + Clone {
        let mut at = self.links[HEAD].next;
        let known = std::iter::from_fn(move || {
            while at != HEAD {
                let Link {
                    operation,
                    is_call,
                    next,
                    ..
                } = self.links[at];
                if is_call && self.operations[operation].called > moment {
                    return None;
                }
                at = next;
                if is_call {
                    return Some(operation);
                }
            }
            None
        });
        let unknown = self
            .unknown
            .iter()
            .copied()
            .filter(|at| !self.is_placed[*at]);
        let unknown = unknown.take_while(move |at| self.operations[*at].called <= moment);
        known.chain(unknown).map(|at| self.operations[at])
    }

    fn place(&mut self, operation: usize) {
        self.is_placed[operation] = true;
        self.placed_print ^= self.prints[operation];
        if let Some((call, back)) = self.indexes[operation] {
            for at in [call, back] {
                let Link { previous, next, .. } = self.links[at];
                self.links[previous].next = next;
                self.links[next].previous = previous;
            }
        }
    }

    fn unplace(&mut self, operation: usize) {
        self.is_placed[operation] = false;
        self.placed_print ^= self.prints[operation];
        if let Some((call, back)) = self.indexes[operation] {
            for at in [back, call] {
                let Link { previous, next, .. } = self.links[at];
                self.links[previous].next = at;
                self.links[next].previous = at;
            }
        }
    }

    fn describe_stuck(&self, state: &M::State) -> String {
        let mut text = format!("nothing can follow the state {state:?}; under way were");
        let mut at = self.links[HEAD].next;
        for _ in 0..20 {
            let link = self.links[at];
            if at == HEAD || !link.is_call {
                break;
            }
            let _ = write!(text, "\n  {}", describe(self.operations[link.operation]));
            at = link.next;
        }
        let open = self
            .unknown
            .iter()
            .filter(|operation| !self.is_placed[**operation])
            .count();
        let _ = write!(text, "\n  and {open} with an unknown outcome");
        text
    }

    fn describe(&self) -> String {
        let (placed, stuck) = &self.best;
        format!(
            "{placed} of {} operations can be ordered, then {stuck}",
            self.operations.len()
        )
    }
}

fn describe<I: Debug, O: Debug>(operation: &Operation<I, O>) -> String {
    let Operation {
        client,
        input,
        called,
        returned,
        outcome,
    } = operation;
    format!("client {client} [{called}, {returned}] {input:?} -> {outcome:?}")
}

/// Returns a pseudo-random hash of an operation's number. A set's hash is the sum of its operations' hashes.
fn print_of(number: u64) -> u128 {
    let mut hasher = Fingerprint::default();
    hasher.write_u64(number);
    hasher.print()
}

fn print_of_state(state: &impl Hash) -> u128 {
    let mut hasher = Fingerprint::default();
    state.hash(&mut hasher);
    hasher.print()
}

/// A 128-bit hasher made of two independent 64-bit multiply-and-rotate hashes. Not cryptographic.
#[derive(Clone)]
struct Fingerprint {
    words: [u64; 2],
}

impl Default for Fingerprint {
    fn default() -> Self {
        Self {
            words: [0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7344],
        }
    }
}

impl Fingerprint {
    fn print(&self) -> u128 {
        let finish = |mut z: u64| {
            z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            z ^ (z >> 31)
        };
        (u128::from(finish(self.words[0])) << 64) | u128::from(finish(self.words[1]))
    }
}

impl Hasher for Fingerprint {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word) ^ ((chunk.len() as u64) << 59));
        }
    }

    fn write_u64(&mut self, word: u64) {
        let mix = |hash: u64, multiplier: u64| {
            (hash ^ word)
                .wrapping_mul(multiplier)
                .rotate_left(29)
                .wrapping_add(hash)
        };
        self.words[0] = mix(self.words[0], 0x9e37_79b9_7f4a_7c15);
        self.words[1] = mix(self.words[1], 0xc2b2_ae3d_27d4_eb4f);
    }

    fn finish(&self) -> u64 {
        self.print() as u64
    }
}

/// A hasher that passes its input through, since fingerprints are hashes already.
#[derive(Default)]
struct Identity(u64);

impl Hasher for Identity {
    fn write(&mut self, _: &[u8]) {
        unreachable!("only fingerprints are kept")
    }

    fn write_u128(&mut self, print: u128) {
        self.0 = print as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
