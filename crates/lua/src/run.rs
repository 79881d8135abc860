//! One run of a script: its state, its errors, and the accounting of its work and memory.

use crate::collector::Scope;
use crate::heap::Heap;
use crate::library::{self, Coroutines};
use crate::value::{TableId, Value};
use crate::{Dialect, Host, Limits};

/// An error that is propagating through a script.
#[derive(Debug)]
pub(crate) struct Thrown {
    pub(crate) value: Value,
    /// The source line of the error; 0 if unknown.
    pub(crate) line: u32,
    /// True if the script cannot catch the error.
    pub(crate) is_final: bool,
}

pub(crate) type Outcome<T> = Result<T, Box<Thrown>>;

/// The size above which an allocation needs fresh pages from the system each time.
const LONG_BYTES: usize = 256 << 10;

/// The cost of creating a table or a function, or of inserting a new table key, in units of about 1 ns.
const THING_UNITS: u64 = 60;

/// The cost of beginning a loop iteration, in work units of about a nanosecond.
pub(crate) const ROUND_UNITS: usize = 10;

/// The initial capacity of the value stack: enough for a short script.
const STACK_VALUES: usize = 32;

pub(crate) struct Run<'a> {
    pub(crate) heap: &'a mut Heap,
    pub(crate) globals: TableId,
    pub(crate) dialect: Dialect,
    pub(crate) host: &'a mut Host<'a>,
    chunk: &'a str,
    pub(crate) stack: Vec<Value>,
    /// The running source line; 0 during a call that a library function or the host has made.
    pub(crate) line: u32,
    /// For each call in progress, the source line from which it was made.
    pub(crate) callers: Vec<u32>,
    /// An estimate of the thread stack in use, in kilobytes. [`Limits::levels`] is its limit.
    pub(crate) levels: u32,
    /// How many calls from Rust into Lua are in progress.
    pub(crate) nested: u32,
    pub(crate) scope: Scope,
    pub(crate) coroutines: Coroutines,
    /// True if the current call is a method call (`a:b()`).
    pub(crate) is_method: bool,
    /// The work so far, in units of about a nanosecond.
    pub(crate) spent: u64,
    pub(crate) limits: Limits,
    pub(crate) settings: library::Settings,
}

impl<'a> Run<'a> {
    pub(crate) fn new(
        heap: &'a mut Heap,
        globals: TableId,
        dialect: Dialect,
        chunk: &'a str,
        limits: Limits,
        host: &'a mut Host<'a>,
    ) -> Self {
        Self {
            heap,
            globals,
            dialect,
            host,
            chunk,
            stack: Vec::with_capacity(STACK_VALUES),
            line: 0,
            callers: Vec::new(),
            levels: 0,
            nested: 0,
            scope: Scope::NEVER,
            coroutines: Coroutines::default(),
            is_method: false,
            spent: 0,
            limits,
            settings: library::Settings::new(limits.seed),
        }
    }

    // Raising errors, and enforcing the script's work and memory limits.

    /// Returns the `chunk:line: ` prefix of error messages; empty for line 0.
    pub(crate) fn position(&self, line: u32) -> String {
        match line {
            0 => String::new(),
            _ => format!("{}:{line}: ", self.chunk),
        }
    }

    pub(crate) fn error(&self, line: u32, message: &str) -> Box<Thrown> {
        Box::new(Thrown {
            value: format!("{}{message}", self.position(line)).into(),
            line,
            is_final: false,
        })
    }

    /// Returns the source line at a call level, as for `error`: 1 is the running function, 2 its caller.
    pub(crate) fn line_of(&self, level: usize) -> u32 {
        match level {
            0 => 0,
            1 => self.line,
            _ => {
                let at = (self.callers.len() + 1).checked_sub(level);
                at.and_then(|at| self.callers.get(at)).copied().unwrap_or(0)
            }
        }
    }

    #[cold]
    pub(crate) fn overflow(&self) -> Box<Thrown> {
        self.error(self.line, "stack overflow")
    }

    #[cold]
    fn stop(&self, message: &str) -> Box<Thrown> {
        let mut thrown = self.error(self.line, message);
        thrown.is_final = true;
        thrown
    }

    /// Stops the script if it has exceeded its work or memory limit.
    #[inline]
    pub(crate) fn check(&self) -> Outcome<()> {
        if self.spent() > self.limits.units {
            return Err(self.stop("the script took more time than one may have"));
        }
        if self.heap.taken > self.limits.bytes {
            return Err(self.stop("not enough memory: the script took more than one may have"));
        }
        Ok(())
    }

    /// Returns the script's estimated CPU time so far in nanoseconds, including that for allocations.
    pub(crate) fn spent(&self) -> u64 {
        self.spent.saturating_add(self.heap.things * THING_UNITS)
    }

    /// Charges the script `units` of work, each about a nanosecond, and checks its work and memory limits.
    #[inline]
    pub(crate) fn spend(&mut self, units: usize) -> Outcome<()> {
        self.spent = self.spent.saturating_add(units as u64);
        self.check()
    }

    /// Counts memory before it is allocated, and the work to fill it.
    pub(crate) fn take(&mut self, bytes: usize) -> Outcome<()> {
        self.heap.take(bytes);
        // A large allocation costs more, since the system has to find and zero pages.
        let at_once = if bytes > LONG_BYTES { 1 } else { 8 };
        self.spend(bytes / at_once)
    }

    /// Like [`Self::take`], charges `bytes` to the script's memory limit, but always at the higher CPU cost
    /// of a large allocation. For small allocations that accumulate, and so also need fresh pages from the
    /// OS.
    pub(crate) fn take_new(&mut self, bytes: usize) -> Outcome<()> {
        self.heap.take(bytes);
        self.spend(bytes)
    }

    /// Counts the memory of a string that was created elsewhere.
    pub(crate) fn take_text(&mut self, value: &Value) -> Outcome<()> {
        match value {
            Value::Text(text) => self.take(text.len()),
            _ => Ok(()),
        }
    }

    /// Fails with a stack overflow unless the script may use `levels` more kilobytes of the thread's stack.
    pub(crate) fn room_for(&self, levels: u32) -> Outcome<()> {
        match self.levels + levels > self.limits.levels {
            true => Err(self.overflow()),
            false => Ok(()),
        }
    }

    /// Returns a copy of a table's current key-value pairs.
    pub(crate) fn pairs_of(&mut self, id: TableId) -> Outcome<Vec<(Value, Value)>> {
        self.take(2 * size_of::<Value>() * self.heap.table(id).size())?;
        let pairs = self.heap.table(id).pairs();
        Ok(pairs.map(|(key, value)| (key, value.clone())).collect())
    }

    // Operations on the stack of Lua values.

    #[inline(always)]
    pub(crate) fn pop(&mut self) -> Value {
        self.stack.pop().expect("a value on the stack")
    }

    #[inline(always)]
    pub(crate) fn resize(&mut self, len: usize) {
        if len != self.stack.len() {
            self.stack.resize_with(len, Value::default);
        }
    }
}
