//! A deterministic Lua 5.1 interpreter, for scripts that must have the same result on every replica.
//!
//! A script that writes is a log entry, and each replica runs it at apply. So nothing in it may depend on the
//! machine: not the iteration order of a table (C Lua's depends on memory addresses), not the last digit of a
//! sine (system libraries differ), not the amount of free memory. That is why kvorum has its own interpreter,
//! in safe Rust:
//!
//! - [`parse`](Script::parse) turns a text into a syntax tree, and the tree into instructions;
//! - [`Machine::run`] runs them. A script's work, memory and call depth are all counted and bounded. A limit
//!   is reached at the same point on every replica, too;
//! - tables iterate in insertion order, and the few functions that C takes from the system come from one
//!   fixed library;
//! - garbage is collected by counted bytes, so at the same instruction everywhere.
//!
//! The language is that of the Lua 5.1 reference manual without files and compiled chunks, with the libraries
//! that Redis offers to scripts: `string`, `table`, `math`, `bit`, `struct`, `cjson`, `cmsgpack` and
//! `coroutine`. Errors have the texts of C Lua, since applications check them.
//!
//! Call frames are kept off the thread's stack (`calls.rs`). That allows coroutines and a call depth of
//! 16,383.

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

/// The subset of Lua that an interpreter supports. All replicas must run a script in the same dialect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// A dialect without coroutines. A call uses more of the stack limit [`Limits::levels`] the deeper the
    /// called function's blocks and expressions nest. A call through `__call` is never a tail call.
    Shallow,
    /// The dialect with coroutines, and with calls as deep as in Redis. Call frames count as script memory.
    Full,
}

/// The resource limits and the random seed of one script run.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The work limit, in units of about a nanosecond. The host's work for the script counts too.
    pub units: u64,
    /// The memory limit, in bytes.
    pub bytes: usize,
    /// Whether garbage is collected. Without collection, every allocation counts against `bytes` for good.
    /// With it, the host must not hold on to any table or function.
    pub collects: bool,
    /// The deepest nesting of calls through libraries, metatables and coroutines; see also
    /// [`Dialect::Shallow`]. Each level takes up to a kilobyte of the thread's stack.
    pub levels: u32,
    /// The most arguments plus results of one call of `unpack` or `string.byte`, if that is limited.
    pub call_values: Option<usize>,
    /// The 48-bit seed of `math.random`.
    pub seed: u64,
}

impl Limits {
    /// Returns true if a call with `values` arguments plus results exceeds [`Self::call_values`].
    fn overflows(&self, values: usize) -> bool {
        self.call_values.is_some_and(|most| values > most)
    }
}

#[derive(Clone, Debug)]
pub struct Script {
    code: Arc<Code>,
    chunk: Arc<str>,
}

impl Script {
    /// Parses and compiles a script. Error messages show the name `chunk` before the line number.
    ///
    /// # Errors
    /// If the script has a syntax error.
    pub fn parse(source: &[u8], chunk: &str) -> Result<Self, SyntaxError> {
        Ok(Self {
            code: compiler::compile(&parser::parse(source, chunk, &mut 0)?),
            chunk: Arc::from(chunk),
        })
    }

    /// Visits the calls whose result the script uses. `each` gets the name of the called field, as `call` in
    /// `redis.call`, or else nothing; and the first argument if that is a literal string.
    pub fn each_used_call(&self, each: &mut impl FnMut(&[u8], Option<&[u8]>)) {
        let mut functions = vec![&*self.code];
        while let Some(code) = functions.pop() {
            functions.extend(code.functions.iter().map(|inner| &**inner));
            for [field, first] in &code.used_calls {
                each(field.as_deref().unwrap_or_default(), first.as_deref());
            }
        }
    }
}

/// A script's call of a host function, such as `redis.call`.
#[derive(Debug)]
pub struct HostCall<'a> {
    /// The called function's number, as in [`Native::Host`].
    pub function: u16,
    pub arguments: &'a [Value],
    /// False if the call is a statement, so that the script cannot see its result.
    pub is_result_used: bool,
    pub heap: &'a mut Heap,
    /// The script's work so far, in the units of [`Limits::units`]. The host adds its own work.
    pub spent: &'a mut u64,
}

/// The callback that runs the host's functions. An `Err` value is thrown unchanged, as by `error`.
pub type Host<'a> = dyn FnMut(HostCall<'_>) -> Result<Value, Value> + 'a;

/// A callback that runs after a script has finished. It returns a Lua function to call next, with arguments.
pub type Call<'a> = &'a dyn Fn(&mut Heap) -> (Value, Vec<Value>);

#[derive(Clone, PartialEq, Debug)]
pub struct Failure {
    /// The thrown value: usually a message prefixed with chunk name and line.
    pub value: Value,
    /// The line that was being run, if it is known.
    pub line: Option<u32>,
    /// True if the script was stopped because it reached one of its limits.
    pub is_limit: bool,
}

/// The result of a finished script, with the heap that its values refer to.
#[derive(Debug)]
pub struct Ended<'a> {
    /// The script's return value, or its error.
    pub result: Result<Value, Failure>,
    pub heap: &'a mut Heap,
    /// The script's work, including the host's, in the units of [`Limits::units`].
    pub spent: u64,
}

/// Runs scripts, one after the other. They share nothing but the libraries, which are read-only.
#[derive(Debug)]
pub struct Machine {
    heap: Heap,
    globals: TableId,
    dialect: Dialect,
}

impl Machine {
    /// Creates a Lua VM like [`Self::of_dialect`], with the dialect [`Dialect::Shallow`].
    #[must_use]
    pub fn new(secret: [u8; 16], host: &[(&str, &str, Value)]) -> Self {
        Self::of_dialect(Dialect::Shallow, secret, host)
    }

    /// Creates a machine with the standard libraries and the `host` values, each given as (library, name,
    /// value). `secret` keys the hash of tables against collision attacks. No result depends on it.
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

    /// Runs a script, and calls `finish` with the result before the script's heap is freed. Each of `lists`
    /// becomes a global array for the script, such as `KEYS`.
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
        let finished = self.execute(script, None, limits, host, finish);
        for (name, _) in lists {
            self.heap.set_text(self.globals, name, Value::Nil);
        }
        self.heap.reset();
        finished
    }

    /// Runs a script, and then a function that it has registered with the host. Both share the limits.
    pub fn run_and_call<T>(
        &mut self,
        script: &Script,
        call: Call<'_>,
        limits: Limits,
        host: &mut Host<'_>,
        finish: impl FnOnce(Ended<'_>) -> T,
    ) -> T {
        let finished = self.execute(script, Some(call), limits, host, finish);
        self.heap.reset();
        finished
    }

    fn execute<T>(
        &mut self,
        script: &Script,
        call: Option<Call<'_>>,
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
        // Disable garbage collection while a library loads before `call`: the collector cannot see the host's
        // references to the functions that the library registers.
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
