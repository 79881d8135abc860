//! A run of a script: its state, its errors, and the count of what it uses.

use crate::collector::Scope;
use crate::heap::Heap;
use crate::library::{self, Coroutines};
use crate::value::{TableId, Value};
use crate::{Dialect, Host, Limits};

/// What is thrown in the way of a script.
#[derive(Debug)]
pub(crate) struct Thrown {
    pub(crate) value: Value,
    /// Where, as far as that is known: 0 if not.
    pub(crate) line: u32,
    /// Whether no script can catch it.
    pub(crate) is_final: bool,
}

pub(crate) type Outcome<T> = Result<T, Box<Thrown>>;

/// Memory that is longer than this comes from the system each time.
const LONG_BYTES: usize = 256 << 10;

/// What it takes to make a table or a function, and to put something into a table under a new key.
const THING_UNITS: u64 = 60;

/// What it takes to begin a round of a loop.
pub(crate) const ROUND_UNITS: usize = 10;

/// For how many values the stack has room at first: enough for a short script.
const STACK_VALUES: usize = 32;

/// A script on its way.
pub(crate) struct Run<'a> {
    pub(crate) heap: &'a mut Heap,
    pub(crate) globals: TableId,
    pub(crate) dialect: Dialect,
    pub(crate) host: &'a mut Host<'a>,
    chunk: &'a str,
    pub(crate) stack: Vec<Value>,
    /// The line of the script that is being run; 0 while something else calls.
    pub(crate) line: u32,
    /// The lines where the calls were made that are open.
    pub(crate) callers: Vec<u32>,
    /// How many of [`Limits::levels`] are taken.
    pub(crate) levels: u32,
    /// How many nested calls are open.
    pub(crate) nested: u32,
    pub(crate) scope: Scope,
    pub(crate) coroutines: Coroutines,
    /// Whether the function that is called was found by a colon.
    pub(crate) is_method: bool,
    /// What was done so far, in units of about a nanosecond.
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

    // Errors and limits.

    /// The place in the script that messages begin with.
    pub(crate) fn position(&self, line: u32) -> String {
        match line {
            0 => String::new(),
            _ => format!("{}:{line}: ", self.chunk),
        }
    }

    /// An error at a line.
    pub(crate) fn error(&self, line: u32, message: &str) -> Box<Thrown> {
        Box::new(Thrown {
            value: format!("{}{message}", self.position(line)).into(),
            line,
            is_final: false,
        })
    }

    /// The line where the function was called that called: 1 is the one that runs, 2 the one before it.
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

    /// Ends the script if it has done or taken more than it may.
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

    /// What was done so far, with the work that tables and functions are to make.
    pub(crate) fn spent(&self) -> u64 {
        self.spent.saturating_add(self.heap.things * THING_UNITS)
    }

    /// Counts some work.
    #[inline]
    pub(crate) fn spend(&mut self, units: usize) -> Outcome<()> {
        self.spent = self.spent.saturating_add(units as u64);
        self.check()
    }

    /// Counts memory, before it is taken, and the work to fill it.
    pub(crate) fn take(&mut self, bytes: usize) -> Outcome<()> {
        self.heap.take(bytes);
        // The system has to find and empty pages for what is long.
        let at_once = if bytes > LONG_BYTES { 1 } else { 8 };
        self.spend(bytes / at_once)
    }

    /// The same for small pieces that pile up, so that they need new pages too.
    pub(crate) fn take_new(&mut self, bytes: usize) -> Outcome<()> {
        self.heap.take(bytes);
        self.spend(bytes)
    }

    /// Counts a text that somebody else has made.
    pub(crate) fn take_text(&mut self, value: &Value) -> Outcome<()> {
        match value {
            Value::Text(text) => self.take(text.len()),
            _ => Ok(()),
        }
    }

    /// Makes sure that so much of the thread's stack is left.
    pub(crate) fn room_for(&self, levels: u32) -> Outcome<()> {
        match self.levels + levels > self.limits.levels {
            true => Err(self.overflow()),
            false => Ok(()),
        }
    }

    /// All keys of a table with their values, as they are now.
    pub(crate) fn pairs_of(&mut self, id: TableId) -> Outcome<Vec<(Value, Value)>> {
        self.take(2 * size_of::<Value>() * self.heap.table(id).size())?;
        let pairs = self.heap.table(id).pairs();
        Ok(pairs.map(|(key, value)| (key, value.clone())).collect())
    }

    // The stack.

    #[inline(always)]
    pub(crate) fn pop(&mut self) -> Value {
        self.stack.pop().expect("a value on the stack")
    }

    /// Drops values or adds nils.
    #[inline(always)]
    pub(crate) fn resize(&mut self, len: usize) {
        if len != self.stack.len() {
            self.stack.resize_with(len, Value::default);
        }
    }
}
