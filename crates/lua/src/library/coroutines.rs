//! `coroutine`.
//!
//! A coroutine is a [`Chain`] of calls with a stack of its own. To resume it is a nested call, which ends
//! when the chain yields, returns or fails.

use std::mem::{replace, swap};

use crate::calls::{Chain, Yield};
use crate::code::Wanted;
use crate::heap::Closure;
use crate::library::{Arguments, Body, Failure, RESUME_WRAPPED, Results};
use crate::run::{Outcome, Run};
use crate::value::{ClosureId, CoroutineId, Value};

/// The memory counted for a coroutine apart from its frames and their slots, in bytes.
const COROUTINE_BYTES: usize = 512;

/// The bytes that a dead coroutine still counts against the script's memory limit.
const DEAD_BYTES: usize = 16;

/// The cost of resuming a coroutine and returning from it, in work units of about a nanosecond.
const RESUME_UNITS: usize = 60;

pub(super) const FUNCTIONS: &[(&str, Body)] = &[
    (
        "create",
        |run, arguments| Ok(create(run, arguments)?.into()),
    ),
    ("resume", resume),
    ("running", |run, _| {
        let running = run.coroutines.running.map(|(id, _)| Value::Coroutine(id));
        Ok(running.unwrap_or_default().into())
    }),
    ("status", |run, arguments| {
        Ok(run.coroutines.status(coroutine(arguments)?).into())
    }),
    ("wrap", |run, arguments| {
        let closure = Closure::Bound(RESUME_WRAPPED, create(run, arguments)?);
        Ok(run.heap.new_closure(closure).into())
    }),
    ("yield", suspend),
];

#[derive(Default, Debug)]
pub(crate) struct Coroutines {
    all: Vec<State>,
    /// The running coroutine, and the depth of Rust-to-Lua calls when it was resumed. It may yield only at
    /// that same depth.
    running: Option<(CoroutineId, u32)>,
    /// Set by `coroutine.yield`, to tell the instruction that called it to suspend the coroutine.
    pub(crate) is_yielding: bool,
}

#[derive(Debug)]
enum State {
    Suspended(Box<Suspended>),
    /// The coroutine is running, or waits for one that it has resumed.
    Active,
    Dead,
}

#[derive(Debug)]
struct Suspended {
    function: ClosureId,
    /// The pending `yield` call; `None` before the coroutine has started.
    yielded: Option<Yield>,
    chain: Chain,
    stack: Vec<Value>,
    callers: Vec<u32>,
}

impl Coroutines {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    fn suspended(&self) -> impl Iterator<Item = &Suspended> {
        self.all.iter().filter_map(|state| match state {
            State::Suspended(suspended) => Some(&**suspended),
            State::Active | State::Dead => None,
        })
    }

    /// Iterates over the values that suspended coroutines hold. These live until the script ends.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Value> {
        self.suspended().flat_map(|suspended| &suspended.stack)
    }

    /// Returns the memory of all coroutines, apart from their values.
    pub(crate) fn bytes(&self) -> usize {
        self.len() * DEAD_BYTES + self.suspended().count() * COROUTINE_BYTES
    }

    fn status(&self, id: CoroutineId) -> &'static str {
        match self.all[id.0 as usize] {
            State::Suspended(_) => "suspended",
            State::Active if self.running.is_some_and(|running| running.0 == id) => "running",
            State::Active => "normal",
            State::Dead => "dead",
        }
    }

    /// Makes a coroutine active if it is suspended.
    fn wake(&mut self, id: CoroutineId) -> Option<Box<Suspended>> {
        let state = &mut self.all[id.0 as usize];
        match replace(state, State::Active) {
            State::Suspended(suspended) => Some(suspended),
            other => {
                *state = other;
                None
            }
        }
    }
}

fn create(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Value, Failure> {
    let function = match *arguments.get(0) {
        Value::Closure(id) if matches!(run.heap.closure(id), Closure::Function(..)) => id,
        _ => return Err(arguments.wrong(0, "Lua function expected")),
    };
    run.take_new(COROUTINE_BYTES)?;
    let all = &mut run.coroutines.all;
    all.push(State::Suspended(Box::new(Suspended {
        function,
        yielded: None,
        chain: Chain::default(),
        stack: vec![Value::Closure(function)],
        callers: Vec::new(),
    })));
    Ok(Value::Coroutine(CoroutineId((all.len() - 1) as u32)))
}

fn resume(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    match visit(run, coroutine(arguments)?, &arguments.values[1..]) {
        Ok(mut results) => {
            results.insert(0, true.into());
            Ok(Results::Many(results))
        }
        Err(thrown) if thrown.is_final => Err(thrown.into()),
        Err(thrown) => {
            run.take_text(&thrown.value)?;
            Ok(Results::Many(vec![false.into(), thrown.value]))
        }
    }
}

/// Resumes a coroutine from `coroutine.wrap`. Rethrows its error, with the caller's position prefixed.
pub(super) fn resume_wrapped(
    run: &mut Run<'_>,
    arguments: &Arguments<'_>,
) -> Result<Results, Failure> {
    let thrown = match visit(run, coroutine(arguments)?, &arguments.values[1..]) {
        Ok(results) => return Ok(Results::Many(results)),
        Err(thrown) if thrown.is_final => return Err(thrown.into()),
        Err(thrown) => thrown.value,
    };
    let Some(text) = thrown.to_text() else {
        return Err(Failure::Value(thrown));
    };
    run.take(text.len())?;
    let text = [run.position(run.line).as_bytes(), &text].concat();
    Err(Failure::Value(Value::text(&text)))
}

fn suspend(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    if run.coroutines.running.map(|(_, nested)| nested) != Some(run.nested) {
        let text = "attempt to yield across metamethod/C-call boundary";
        return Err(Failure::Value(text.into()));
    }
    run.coroutines.is_yielding = true;
    Ok(Results::Many(arguments.values.to_vec()))
}

/// Resumes a coroutine, and returns the values that it yields or returns.
fn visit(run: &mut Run<'_>, id: CoroutineId, values: &[Value]) -> Outcome<Vec<Value>> {
    run.spend(RESUME_UNITS)?;
    run.take(size_of_val(values))?;
    let line = replace(&mut run.line, 0);
    let done = run.nest(|run| {
        let Some(mut own) = run.coroutines.wake(id) else {
            let status = run.coroutines.status(id);
            return Err(run.error(0, &format!("cannot resume {status} coroutine")));
        };
        let resumer = run.coroutines.running.replace((id, run.nested));
        own.stack.extend_from_slice(values);
        swap_stacks(run, &mut own);
        let done = match own.yielded {
            None => run.start(&mut own.chain, own.function, Wanted::All),
            Some(yielded) => run.go_on(&mut own.chain, yielded),
        };
        swap_stacks(run, &mut own);
        run.coroutines.running = resumer;
        let state = &mut run.coroutines.all[id.0 as usize];
        *state = State::Dead;
        own.yielded = done?;
        let Some(yielded) = own.yielded else {
            return Ok(own.stack);
        };
        let results = own.stack.split_off(yielded.at);
        *state = State::Suspended(own);
        Ok(results)
    });
    run.line = line;
    done
}

fn swap_stacks(run: &mut Run<'_>, own: &mut Suspended) {
    swap(&mut run.stack, &mut own.stack);
    swap(&mut run.callers, &mut own.callers);
}

fn coroutine(arguments: &Arguments<'_>) -> Result<CoroutineId, Failure> {
    match arguments.get(0) {
        Value::Coroutine(id) => Ok(*id),
        _ => Err(arguments.wrong(0, "coroutine expected")),
    }
}
