//! Lua 5.1, for scripts that every replica runs and that must come out the same on each.
//!
//! A script that writes is an entry of the log, and each replica runs it when the entry's turn comes. So
//! nothing in it may hang on the machine: not the order in which a table is gone over (C's Lua goes by the
//! places of things in memory), not the last digit of a sine (the system's library may be another), not how
//! much memory is free. That is why this is an interpreter of its own, in safe Rust:
//!
//! - [`parse`](Script::parse) makes a tree of a text, and instructions of the tree;
//! - [`Machine::run`] runs them. All that a script may do is counted, and bounded: its work, its memory, and
//!   how deep its calls lie in each other. Where a bound is reached is the same on every replica, too;
//! - tables go over their keys in the order in which these came, and the few functions that C leaves to the
//!   system are taken from one library;
//! - garbage is collected by counted bytes, so at the same instruction everywhere.
//!
//! The language is that of the Lua 5.1 reference manual without files and compiled chunks, with
//! the libraries that scripts of Redis find: `string`, `table`, `math`, `bit`, `struct`, `cjson`,
//! `cmsgpack` and `coroutine`. Errors have the texts of C's Lua, since programs look at them.
//!
//! Calls have their frames outside the thread's stack (`calls.rs`). From the keyspace's level 2 on, that
//! allows coroutines and 16,383 open calls.

#![forbid(unsafe_code)]

mod arena;
mod calls;
mod code;
mod collector;
mod compiler;
mod execute;
mod heap;
mod lexer;
mod library;
mod limits;
pub mod number;
mod operators;
mod parser;
mod run;
mod syntax;
mod table;
mod value;

use std::sync::Arc;

use crate::code::Code;
use crate::heap::Closure;
use crate::run::Run;
use crate::table::Secret;

pub use crate::heap::Heap;
pub use crate::lexer::SyntaxError;
pub use crate::table::Table;
pub use crate::value::{ClosureId, CoroutineId, Native, TableId, Text, Value};

/// How much of the language a machine has. All replicas must run a script in the same dialect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// No coroutines. Each call takes as many of [`Limits::levels`] as its function's blocks and expressions
    /// are deep, and a call of a table is never a tail call.
    Shallow,
    /// Coroutines, and calls as deep as in Redis. Their frames count as memory.
    Full,
}

/// How much a script may do.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Its work, in units of about a nanosecond. What the host does for it counts, too.
    pub units: u64,
    /// How many bytes it may have.
    pub bytes: usize,
    /// Whether garbage is collected. If not, all that it has ever asked for counts. If so, the host must keep
    /// no table or function.
    pub collects: bool,
    /// How deep libraries, metatables and coroutines may call each other; see also [`Dialect::Shallow`]. Each
    /// level takes up to a kilobyte of the thread's stack.
    pub levels: u32,
    /// How many arguments and results one call of `unpack` or `string.byte` has together, if that is limited.
    pub call_values: Option<usize>,
    /// Where `math.random` begins: 48 bits.
    pub seed: u64,
}

impl Limits {
    /// Whether a call has no room for so many arguments and results.
    fn overflows(&self, values: usize) -> bool {
        self.call_values.is_some_and(|most| values > most)
    }
}

/// A script that can be run.
#[derive(Clone, Debug)]
pub struct Script {
    code: Arc<Code>,
    chunk: Arc<str>,
}

impl Script {
    /// Reads a script. The chunk's name stands before the line in errors.
    ///
    /// # Errors
    /// If it is none.
    pub fn parse(source: &[u8], chunk: &str) -> Result<Self, SyntaxError> {
        Ok(Self {
            code: compiler::compile(&parser::parse(source, chunk, &mut 0)?),
            chunk: Arc::from(chunk),
        })
    }
}

/// A call of a function of the host.
#[derive(Debug)]
pub struct HostCall<'a> {
    /// Which function: the number in [`Native::Host`].
    pub function: u16,
    /// What it was called with.
    pub arguments: &'a [Value],
    /// Where tables are.
    pub heap: &'a mut Heap,
    /// What the script has done so far, in the units of [`Limits::units`]. The host adds what it does.
    pub spent: &'a mut u64,
}

/// The functions of the host. The error is thrown as it is, as by `error`.
pub type Host<'a> = dyn FnMut(HostCall<'_>) -> Result<Value, Value> + 'a;

/// Names a function and makes its arguments, once a script has come to its end.
pub type Call<'a> = &'a dyn Fn(&mut Heap) -> (Value, Vec<Value>);

/// Why a script did not come to its end.
#[derive(Clone, PartialEq, Debug)]
pub struct Failure {
    /// What it threw: mostly a text with the place in front.
    pub value: Value,
    /// The line that was being run, if it is known.
    pub line: Option<u32>,
    /// Whether it was ended because it had reached one of its limits.
    pub is_limit: bool,
}

/// A script at its end, with all that it has made.
#[derive(Debug)]
pub struct Ended<'a> {
    /// What it gave back.
    pub result: Result<Value, Failure>,
    /// Where its tables are.
    pub heap: &'a mut Heap,
    /// What it has done, in the units of [`Limits::units`], the host's part included.
    pub spent: u64,
}

/// Runs scripts, one after the other. They share nothing but the libraries, which none can change.
#[derive(Debug)]
pub struct Machine {
    heap: Heap,
    globals: TableId,
    dialect: Dialect,
}

impl Machine {
    /// A machine of [`Dialect::Shallow`].
    #[must_use]
    pub fn new(secret: [u8; 16], host: &[(&str, &str, Value)]) -> Self {
        Self::of_dialect(Dialect::Shallow, secret, host)
    }

    /// A machine with the usual libraries and those of the host: for each value the library and the name in
    /// it. The secret keeps others from making keys that fall together in tables. No result depends on it.
    #[must_use]
    pub fn of_dialect(dialect: Dialect, secret: [u8; 16], host: &[(&str, &str, Value)]) -> Self {
        let mut heap = Heap::new(Secret(secret));
        let globals = library::install(&mut heap, dialect, host);
        heap.make_permanent();
        Self {
            heap,
            globals,
            dialect,
        }
    }

    /// Runs a script and has somebody look at what came out, before all that it made is freed. The lists are
    /// global variables while it runs.
    pub fn run<T>(
        &mut self,
        script: &Script,
        lists: &[(&str, Vec<Value>)],
        limits: Limits,
        host: &mut Host<'_>,
        finish: impl FnOnce(Ended<'_>) -> T,
    ) -> T {
        for (name, values) in lists {
            let list = self.heap.new_list(values.iter().cloned());
            self.heap.set_text(self.globals, name, list);
        }
        let finished = self.execute((script, None), limits, host, finish);
        for (name, _) in lists {
            self.heap.set_text(self.globals, name, Value::Nil);
        }
        self.heap.reset();
        finished
    }

    /// Runs a script, and then a function that it has given to the host. Both share the limits.
    pub fn run_and_call<T>(
        &mut self,
        (script, call): (&Script, Call<'_>),
        limits: Limits,
        host: &mut Host<'_>,
        finish: impl FnOnce(Ended<'_>) -> T,
    ) -> T {
        let finished = self.execute((script, Some(call)), limits, host, finish);
        self.heap.reset();
        finished
    }

    fn execute<T>(
        &mut self,
        (script, call): (&Script, Option<Call<'_>>),
        limits: Limits,
        host: &mut Host<'_>,
        finish: impl FnOnce(Ended<'_>) -> T,
    ) -> T {
        let function = Closure::Function(Arc::clone(&script.code), Arc::default());
        let function = self.heap.new_closure(function);
        let mut run = Run::new(
            &mut self.heap,
            self.globals,
            self.dialect,
            &script.chunk,
            limits,
            host,
        );
        // The host keeps the functions that it is given.
        run.limits.collects &= call.is_none();
        let mut done = run.call_for_one(&function, &[]);
        run.limits = limits;
        if let Some(call) = call.filter(|_| done.is_ok()) {
            let (function, arguments) = call(run.heap);
            run.line = 0;
            done = run.call_for_one(&function, &arguments);
        }
        let done = done.map_err(|thrown| Failure {
            value: thrown.value,
            line: (thrown.line > 0).then_some(thrown.line),
            is_limit: thrown.is_final,
        });
        let spent = run.spent();
        finish(Ended {
            result: done,
            heap: &mut self.heap,
            spent,
        })
    }
}
