//! The model of one key that holds a string, against which histories of string commands are checked. Written
//! from the commands' documentation, and naive on purpose: it must not share a mistake with the store.
//!
//! Time to live is decided by the store's logged clock, which follows real clocks within a slack. Around its
//! expiry time the key may be seen either way, but it never comes back: seeing it gone is a change of the
//! state.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use crate::linearizable::{Model, Verdict, check};
use crate::operations::{Operation, Outcome};
use crate::time::Time;

/// A string value, reference-counted so that the states of the linearizability search can share it.
pub type Value = Rc<[u8]>;

/// A command on one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    Get,
    /// SET, SETNX, GETSET, PSETEX, and the Put of MIT's 6.824 course labs.
    Set {
        value: Value,
        /// NX is `Some(false)`, XX is `Some(true)`: whether the key must exist.
        exists: Option<bool>,
        /// Whether the old value is returned instead of OK.
        get: bool,
        ttl: Ttl,
    },
    GetDel,
    /// DEL or UNLINK of this key.
    Del,
    /// EXISTS of this key.
    Exists,
    StrLen,
    IncrBy(i64),
    /// APPEND. The Append of MIT's 6.824 course labs returns OK instead of the length.
    Append(Value),
    /// APPEND after a WATCH and a GET: it runs only if the key still holds the value that GET returned.
    AppendTo(Option<Value>, Value),
    /// PEXPIRE without conditions.
    Expire(Duration),
    Persist,
}

/// What a SET does to the time to live.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ttl {
    None,
    Keep,
    Set(Duration),
}

impl Input {
    #[must_use]
    pub fn set(value: &[u8]) -> Self {
        Self::Set {
            value: value.into(),
            exists: None,
            get: false,
            ttl: Ttl::None,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    Ok,
    /// A value, or null.
    Value(Option<Value>),
    Int(i64),
    /// "value is not an integer or out of range", or the overflow of an increment.
    NotAnInteger,
}

/// The state of the key: its value and its expiry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct State {
    value: Option<Value>,
    /// The earliest and the latest moment at which the key can expire.
    expiry: Option<(Time, Time)>,
}

impl State {
    #[must_use]
    pub fn value(&self) -> Option<&Value> {
        self.value.as_ref()
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        match &self.value {
            None => hasher.write_u64(u64::MAX),
            Some(value) => {
                hasher.write_u64(value.len() as u64);
                hasher.write(value);
            }
        }
        if let Some((low, high)) = self.expiry {
            hasher.write_u64(low.0);
            hasher.write_u64(high.0);
        }
    }
}

const ABSENT: State = State {
    value: None,
    expiry: None,
};

/// The sequential specification of one string key, for the linearizability check.
#[derive(Clone, Copy, Debug)]
pub struct Strings {
    /// How far the clock in the Raft log may run ahead of the history's time, making keys expire early.
    pub early: Duration,
    /// How far the clock in the Raft log may lag behind the history's time, making keys expire late. That
    /// clock stands still while a shard has no leader.
    pub late: Duration,
}

impl Model for Strings {
    type Input = Input;
    type Output = Output;
    type State = State;

    fn initial(&self) -> State {
        ABSENT
    }

    fn step(&self, state: &State, operation: &Operation<Input, Output>, next: &mut Vec<State>) {
        let expected = match &operation.outcome {
            Outcome::Done(output) => Some(output),
            Outcome::Refused => return,
            Outcome::Unknown => None,
        };
        let (may_live, may_be_gone) = fate(state, operation);
        // The search pops states from the end of `next`. Push the unexpired case last, to try it first.
        for (possible, before) in [(may_be_gone, &ABSENT), (may_live, state)] {
            let fits = match &operation.input {
                Input::AppendTo(read, _) => before.value == *read,
                _ => true,
            };
            if possible && fits {
                let (after, output) = self.apply(before, operation);
                if expected.is_none_or(|expected| agrees(&operation.input, expected, &output)) {
                    next.push(after);
                }
            }
        }
    }

    fn is_read(&self, operation: &Operation<Input, Output>) -> bool {
        let returned = match &operation.outcome {
            Outcome::Done(output) => Some(output),
            _ => None,
        };
        matches!(
            (&operation.input, returned),
            (Input::Get | Input::Exists | Input::StrLen, _)
                | (
                    Input::Set { get: false, .. } | Input::GetDel,
                    Some(Output::Value(None))
                )
                | (
                    Input::Set {
                        exists: Some(false),
                        ..
                    },
                    Some(Output::Value(Some(_)))
                )
                | (
                    Input::Set {
                        exists: Some(true),
                        ..
                    },
                    Some(Output::Value(None))
                )
                | (Input::IncrBy(_), Some(Output::NotAnInteger))
                | (
                    Input::Del | Input::Expire(_) | Input::Persist,
                    Some(Output::Int(0))
                )
        )
    }

    fn within_reach<'a>(
        &self,
        state: &State,
        read: &Operation<Input, Output>,
        others: impl Iterator<Item = &'a Operation<Input, Output>> + Clone,
    ) -> bool {
        let Some(wanted) = value_read(read) else {
            return true;
        };
        let held = state.value().map_or(&[][..], |value| value);
        let (mut starts, mut pieces) = (Vec::new(), Vec::new());
        for other in others {
            match &other.input {
                Input::Set {
                    value,
                    ttl: Ttl::None,
                    ..
                } => starts.push(&value[..]),
                Input::Append(piece) | Input::AppendTo(_, piece) => pieces.push(&piece[..]),
                _ if self.is_read(other) => {}
                // Other writes allow too many values to track, so assume that `read` can get its reply.
                _ => return true,
            }
        }
        let Some(wanted) = wanted else {
            return state.value.is_none() || state.expiry.is_some();
        };
        starts.push(held);
        state.expiry.is_some()
            || starts
                .iter()
                .any(|start| is_made_of(wanted, start, &pieces))
    }
}

/// Returns whether `whole` can be `start` followed by some of `pieces`. Returns true when unsure.
fn is_made_of(whole: &[u8], start: &[u8], pieces: &[&[u8]]) -> bool {
    let Some(mut rest) = whole.strip_prefix(start) else {
        return false;
    };
    while !rest.is_empty() {
        let mut fitting = pieces.iter().filter(|piece| rest.starts_with(piece));
        let Some(first) = fitting.next() else {
            return false;
        };
        if first.is_empty() || fitting.any(|other| other.len() != first.len()) {
            return true;
        }
        rest = &rest[first.len()..];
    }
    true
}

/// Returns the value that a completed GET returned; `None` for any other operation.
fn value_read(read: &Operation<Input, Output>) -> Option<Option<&Value>> {
    match (&read.input, &read.outcome) {
        (Input::Get, Outcome::Done(Output::Value(value))) => Some(value.as_ref()),
        _ => None,
    }
}

/// Returns whether the key can be alive, and whether it can have expired, during the operation.
fn fate(state: &State, operation: &Operation<Input, Output>) -> (bool, bool) {
    match state.expiry {
        None => (true, false),
        Some((low, high)) => (operation.called <= high, operation.returned >= low),
    }
}

/// Returns whether two replies agree. An APPEND that returned OK, as in the 6.824 labs, fits any length.
fn agrees(input: &Input, expected: &Output, output: &Output) -> bool {
    expected == output || (matches!(input, Input::Append(_)) && *expected == Output::Ok)
}

impl Strings {
    fn apply(&self, before: &State, operation: &Operation<Input, Output>) -> (State, Output) {
        let old = before.value.clone();
        let same = || before.clone();
        let with = |value: Vec<u8>| State {
            value: Some(value.into()),
            ..before.clone()
        };
        let bytes = old.as_deref().unwrap_or_default();
        match &operation.input {
            Input::Get => (same(), Output::Value(old)),
            Input::Set { .. } => self.set(before, operation),
            Input::GetDel => (ABSENT, Output::Value(old)),
            Input::Del => (ABSENT, Output::Int(i64::from(old.is_some()))),
            Input::Exists => (same(), Output::Int(i64::from(old.is_some()))),
            Input::StrLen => (same(), Output::Int(bytes.len() as i64)),
            Input::IncrBy(by) => {
                let number = if old.is_some() {
                    integer(bytes)
                } else {
                    Some(0)
                };
                match number.and_then(|number| number.checked_add(*by)) {
                    Some(sum) => (with(sum.to_string().into_bytes()), Output::Int(sum)),
                    None => (same(), Output::NotAnInteger),
                }
            }
            Input::Append(more) | Input::AppendTo(_, more) => {
                let whole = [bytes, more].concat();
                let len = whole.len() as i64;
                (with(whole), Output::Int(len))
            }
            Input::Expire(ttl) if old.is_some() => {
                let expiry = Some(self.expiry(operation, *ttl));
                (State { value: old, expiry }, Output::Int(1))
            }
            Input::Persist if before.expiry.is_some() => (
                State {
                    value: old,
                    expiry: None,
                },
                Output::Int(1),
            ),
            Input::Expire(_) | Input::Persist => (same(), Output::Int(0)),
        }
    }

    fn set(&self, before: &State, operation: &Operation<Input, Output>) -> (State, Output) {
        let Input::Set {
            value,
            exists,
            get,
            ttl,
        } = &operation.input
        else {
            unreachable!("only a SET is applied here");
        };
        let old = before.value.clone();
        let wanted = exists.is_none_or(|exists| exists == old.is_some());
        let output = match (get, wanted) {
            (true, _) => Output::Value(old),
            (false, true) => Output::Ok,
            (false, false) => Output::Value(None),
        };
        let expiry = match ttl {
            Ttl::None => None,
            Ttl::Keep => before.expiry,
            Ttl::Set(ttl) => Some(self.expiry(operation, *ttl)),
        };
        let after = State {
            value: Some(Rc::clone(value)),
            expiry,
        };
        (if wanted { after } else { before.clone() }, output)
    }

    fn expiry(&self, operation: &Operation<Input, Output>, ttl: Duration) -> (Time, Time) {
        let low = operation.called + ttl;
        let low = Time(low.0.saturating_sub(self.early.as_micros() as u64));
        (low, operation.returned + ttl + self.late)
    }
}

/// Parses an integer as Redis does: no sign but a minus, no leading zeros, no spaces.
fn integer(bytes: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(bytes).ok()?;
    let number: i64 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyInput {
    pub key: Value,
    pub input: Input,
}

/// Checks that the history of each key is linearizable. Operations on different keys commute, so each key is
/// searched separately, which is much cheaper.
///
/// # Errors
/// With a description of the first key whose history is not linearizable, or not shown to be.
pub fn check_keys<M: Model<Input = Input, Output = Output>>(
    model: &M,
    operations: &[Operation<KeyInput, Output>],
    budget: u64,
) -> Result<(), String> {
    let mut by_key: BTreeMap<Value, Vec<Operation<Input, Output>>> = BTreeMap::new();
    for operation in operations {
        let KeyInput { key, input } = operation.input.clone();
        by_key.entry(key).or_default().push(Operation {
            client: operation.client,
            input,
            called: operation.called,
            returned: operation.returned,
            outcome: operation.outcome.clone(),
        });
    }
    for (key, operations) in by_key {
        let operations: Vec<_> = operations.iter().collect();
        let key = String::from_utf8_lossy(&key).into_owned();
        match check(model, &operations, budget) {
            Verdict::Linearizable => {}
            Verdict::Violated(why) => return Err(format!("key {key} is not linearizable: {why}")),
            Verdict::GaveUp => {
                let count = operations.len();
                return Err(format!("key {key}: gave up on its {count} operations"));
            }
        }
    }
    Ok(())
}
