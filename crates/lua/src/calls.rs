//! Function calls: their frames, depth limits and costs.
//!
//! A function is on the stack with its arguments after it, and its results replace them. When one Lua
//! function calls another, the caller's [`Frame`] waits in a [`Chain`], and the thread's stack does not grow.
//! A chain can therefore be long, and can be suspended: that is a coroutine.
//!
//! A call from a library, a metamethod or a `for` iterator is *nested*: Rust waits for it, and it has a chain
//! of its own. C Lua 5.1 draws the line at the same place, so in both such calls nest only 200 deep, and no
//! coroutine yields across one.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use crate::code::{Address, Code, Slot, Wanted};
use crate::heap::Closure;
use crate::library::{self, Arguments, Failure, Results};
use crate::limits::{CALLS_MAX, NESTED_CALLS_MAX, UNCOUNTED_CHAIN_BYTES_MAX};
use crate::run::{Outcome, Run, Thrown};
use crate::value::{ClosureId, Native, SharedId, Value};
use crate::{Dialect, HostCall};

const CALL_UNITS: usize = 40;

/// The estimated nanoseconds to move one return value to the caller.
const RESULT_UNITS: usize = 2;

/// The kilobytes of thread stack that are charged for a native call. In `Dialect::Shallow` a Lua call is
/// charged this too, plus one for each level of nested blocks and expressions in the called function.
const CALL_LEVELS: u32 = 2;

/// The kilobytes of thread stack that are reserved for each nested run of the interpreter loop.
const CHAIN_LEVELS: u32 = 3;

/// The memory counted for a call frame. Its real size may change with the compiler, and replicas must agree.
const FRAME_BYTES: usize = 64;

#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) code: Arc<Code>,
    pub(crate) shared: Arc<[SharedId]>,
    /// The address of the next instruction.
    next: Cell<usize>,
    /// The stack index of the function. Its extra arguments (`...`) follow it.
    at: usize,
    /// The stack index of the frame's first slot, after the extra arguments.
    base: usize,
    wanted: Wanted,
}

/// Why the interpreter loop leaves a function's instructions.
pub(crate) enum Exit {
    /// The function calls the Lua function at this stack index.
    Call(ClosureId, usize, Wanted),
    /// The function returns. Its results are on the stack from this index on.
    Return(usize),
    Yield(Yield),
}

/// A call of `coroutine.yield` that has not returned.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Yield {
    /// The stack index of the yield's arguments, and later of its results.
    pub(crate) at: usize,
    wanted: Wanted,
}

/// A stack of Lua calls, each made by the one before, that runs without recursion in Rust.
#[derive(Default, Debug)]
pub(crate) struct Chain {
    /// The frames of the callers of the running function.
    waiting: Vec<Frame>,
    /// The stack index at which the values of these calls begin.
    bottom: usize,
    /// The size in bytes up to which this call stack may grow without a new charge to the memory limit.
    counted: usize,
}

impl Frame {
    pub(crate) fn index(&self, slot: Slot) -> usize {
        self.base + slot as usize
    }

    /// Returns the stack range of `...`.
    pub(crate) fn rest(&self) -> Range<usize> {
        self.at + 1..self.base
    }

    pub(crate) fn constant(&self, constant: u32) -> &Value {
        &self.code.constants[constant as usize]
    }

    pub(crate) fn advance(&self) -> usize {
        self.next.replace(self.next.get() + 1)
    }

    pub(crate) fn jump_if(&self, is_so: bool, to: Address) {
        if is_so {
            self.next.set(to as usize);
        }
    }

    pub(crate) fn line(&self) -> u32 {
        self.code.instructions[self.next.get() - 1].line
    }

    /// Returns the source name of an operand of the running instruction, for error messages.
    pub(crate) fn name_of(&self, operand: usize) -> Option<String> {
        self.code.name_of(self.next.get() - 1, operand)
    }
}

impl Run<'_> {
    // Calls from Rust into Lua, such as those by a library function or of a metamethod.

    /// Calls a Lua function from a built-in one, and returns all results. Errors get no line for this call.
    pub(crate) fn call_with(
        &mut self,
        function: &Value,
        arguments: &[Value],
    ) -> Outcome<Vec<Value>> {
        let (at, line) = (self.stack.len(), self.line);
        let done = self.call_from(0, function, arguments, Wanted::All);
        self.line = line;
        done.map(|()| self.stack.split_off(at))
    }

    /// As [`Self::call_with`], but returns only the first result.
    pub(crate) fn call_for_one(&mut self, function: &Value, arguments: &[Value]) -> Outcome<Value> {
        let line = self.line;
        let done = self.call_metamethod(function, arguments, 0);
        self.line = line;
        done
    }

    /// Calls a metamethod from source line `line`, and returns its first result.
    pub(crate) fn call_metamethod(
        &mut self,
        function: &Value,
        arguments: &[Value],
        line: u32,
    ) -> Outcome<Value> {
        self.call_from(line, function, arguments, Wanted::One)?;
        Ok(self.pop())
    }

    #[inline(always)]
    fn call_from(
        &mut self,
        line: u32,
        function: &Value,
        arguments: &[Value],
        wanted: Wanted,
    ) -> Outcome<()> {
        let at = self.stack.len();
        self.stack.push(function.clone());
        self.stack.extend_from_slice(arguments);
        (self.line, self.is_method) = (line, false);
        self.call(at, wanted)
    }

    /// Calls the function at stack index `at` as a nested call, and waits for its results.
    pub(crate) fn call(&mut self, at: usize, wanted: Wanted) -> Outcome<()> {
        self.nest(|run| {
            let Some(id) = run.begin_call(at, wanted)? else {
                run.keep(at, wanted);
                return Ok(());
            };
            let mut chain = Chain {
                waiting: Vec::new(),
                bottom: at,
                counted: UNCOUNTED_CHAIN_BYTES_MAX,
            };
            let callers = run.callers.len();
            let done = run.start(&mut chain, id, wanted);
            run.callers.truncate(callers);
            done.map(drop)
        })
    }

    /// Runs `call`, a call from Rust into Lua, within the nesting limits. Meanwhile the garbage collector
    /// frees only objects that were created during that call.
    #[inline(always)]
    pub(crate) fn nest<T>(&mut self, call: impl FnOnce(&mut Self) -> Outcome<T>) -> Outcome<T> {
        let levels = self.levels;
        if self.dialect == Dialect::Full {
            if self.nested >= NESTED_CALLS_MAX {
                return Err(self.error(self.line, "C stack overflow"));
            }
            self.take_levels(CHAIN_LEVELS)?;
        }
        self.nested += 1;
        let outer = self.scope;
        self.scope = self.new_scope();
        let done = call(self);
        self.scope = outer;
        self.nested -= 1;
        self.levels = levels;
        done
    }

    // Calls from Lua to Lua, which run in one interpreter loop (a chain) without recursion in Rust.

    /// Runs a function in a new interpreter loop, with the call stack `chain`, until it returns or yields.
    #[inline(always)]
    pub(crate) fn start(
        &mut self,
        chain: &mut Chain,
        id: ClosureId,
        wanted: Wanted,
    ) -> Outcome<Option<Yield>> {
        self.callers.push(self.line);
        let frame = self.enter(chain, id, chain.bottom, wanted)?;
        self.drive(chain, frame)
    }

    /// Resumes a coroutine's calls after a yield. The results of the `yield` call are on the stack.
    pub(crate) fn go_on(&mut self, chain: &mut Chain, from: Yield) -> Outcome<Option<Yield>> {
        self.keep(from.at, from.wanted);
        let frame = chain.waiting.pop().expect("the call that has yielded");
        self.drive(chain, frame)
    }

    fn drive(&mut self, chain: &mut Chain, mut frame: Frame) -> Outcome<Option<Yield>> {
        loop {
            match self.execute(&frame)? {
                Exit::Call(id, at, Wanted::Tail) => {
                    self.stack.drain(frame.at..at);
                    self.give_levels_back(&frame);
                    frame = self.enter(chain, id, frame.at, frame.wanted)?;
                }
                Exit::Call(id, at, wanted) => {
                    self.callers.push(self.line);
                    chain.waiting.push(frame);
                    frame = self.enter(chain, id, at, wanted)?;
                }
                Exit::Return(results) => {
                    self.leave(&frame, results);
                    let Some(caller) = chain.waiting.pop() else {
                        return Ok(None);
                    };
                    if self.dialect == Dialect::Full {
                        // Charge the script for returns: unwinding many calls is as slow as a loop.
                        self.spend(RESULT_UNITS * (self.stack.len() - frame.at))?;
                    }
                    frame = caller;
                }
                Exit::Yield(yielded) => {
                    chain.waiting.push(frame);
                    self.count_chain(chain)?;
                    // Shrink the suspended coroutine's stack, since spare capacity is not charged to the
                    // memory limit.
                    self.stack.shrink_to(2 * chain.counted / size_of::<Value>());
                    return Ok(Some(yielded));
                }
            }
        }
    }

    #[inline(always)]
    fn enter(
        &mut self,
        chain: &mut Chain,
        id: ClosureId,
        at: usize,
        wanted: Wanted,
    ) -> Outcome<Frame> {
        let Closure::Function(code, shared) = self.heap.closure(id) else {
            unreachable!("only functions of the script have frames");
        };
        let (code, shared) = (Arc::clone(code), Arc::clone(shared));
        match self.dialect {
            Dialect::Shallow => self.take_levels(code.levels + CALL_LEVELS)?,
            Dialect::Full if self.callers.len() > CALLS_MAX => return Err(self.overflow()),
            Dialect::Full => {}
        }
        let base = self.lay_out(&code, at + 1);
        if self.dialect == Dialect::Full {
            self.count_chain(chain)?;
        }
        Ok(Frame {
            code,
            shared,
            next: Cell::new(0),
            at,
            base,
            wanted,
        })
    }

    /// Reserves stack slots for a function's locals; its arguments begin at `first`. Returns the frame base.
    #[inline(always)]
    fn lay_out(&mut self, code: &Code, first: usize) -> usize {
        let (parameters, locals) = (code.parameters, code.is_shared.len());
        self.spent += locals as u64;
        let mut base = first;
        let more = (self.stack.len() - first).saturating_sub(parameters);
        if more > 0 && code.is_open {
            self.stack[first..].rotate_left(parameters);
            base += more;
        }
        // Surplus arguments may stay in the locals' slots, since each local is set when it is declared.
        self.resize(base + locals);
        for index in 0..parameters {
            if code.is_shared[index] {
                let value = std::mem::take(&mut self.stack[base + index]);
                self.stack[base + index] = self.heap.new_shared(value);
            }
        }
        base
    }

    /// Charges the call stack's growth beyond its previous peak to the script's memory limit.
    #[inline(always)]
    fn count_chain(&mut self, chain: &mut Chain) -> Outcome<()> {
        let slots = self.stack.len() - chain.bottom;
        let bytes = slots * size_of::<Value>() + chain.waiting.len() * FRAME_BYTES;
        if bytes > chain.counted {
            self.take_new(bytes - chain.counted)?;
            chain.counted = bytes;
        }
        Ok(())
    }

    #[inline(always)]
    fn leave(&mut self, frame: &Frame, results: usize) {
        let count = self.stack.len() - results;
        for index in 0..count {
            self.stack.swap(frame.at + index, results + index);
        }
        self.stack.truncate(frame.at + count);
        self.keep(frame.at, frame.wanted);
        self.callers.pop();
        self.give_levels_back(frame);
    }

    /// Trims the results from stack index `at` on to the `wanted` number.
    #[inline(always)]
    fn keep(&mut self, at: usize, wanted: Wanted) {
        match wanted {
            Wanted::None => self.resize(at),
            Wanted::One => self.resize(at + 1),
            Wanted::All | Wanted::Tail => {}
        }
    }

    fn take_levels(&mut self, levels: u32) -> Outcome<()> {
        self.room_for(levels)?;
        self.levels += levels;
        Ok(())
    }

    fn give_levels_back(&mut self, frame: &Frame) {
        if self.dialect == Dialect::Shallow {
            self.levels -= frame.code.levels + CALL_LEVELS;
        }
    }

    // Calling a Lua function, a native function, or a value with a `__call` metamethod.

    /// Runs a call instruction. Returns `None` if the call has finished, with its results on the stack.
    #[inline(always)]
    pub(crate) fn invoke(
        &mut self,
        frame: &Frame,
        at: usize,
        mut wanted: Wanted,
    ) -> Outcome<Option<Exit>> {
        self.maybe_collect();
        let function = &self.stack[at];
        self.check_callable(frame, function)?;
        if wanted == Wanted::Tail
            && self.dialect == Dialect::Shallow
            && matches!(function, Value::Table(_))
        {
            wanted = Wanted::All;
        }
        if let Some(id) = self.begin_call(at, wanted)? {
            return Ok(Some(Exit::Call(id, at, wanted)));
        }
        if std::mem::take(&mut self.coroutines.is_yielding) {
            return Ok(Some(Exit::Yield(Yield { at, wanted })));
        }
        self.keep(at, wanted);
        Ok(None)
    }

    #[inline(always)]
    pub(crate) fn check_callable(&self, frame: &Frame, function: &Value) -> Outcome<()> {
        let is_function = matches!(function, Value::Closure(_) | Value::Native(_));
        match is_function || self.metamethod(function, "__call") != Value::Nil {
            true => Ok(()),
            false => Err(self.wrong_operand(frame, 0, "call", function)),
        }
    }

    /// Returns the callee at stack index `at` if it is a Lua function. If it is native, runs it and returns
    /// `None`.
    #[inline(always)]
    fn begin_call(&mut self, at: usize, wanted: Wanted) -> Outcome<Option<ClosureId>> {
        let native = loop {
            self.spend(CALL_UNITS)?;
            match self.stack[at] {
                Value::Native(native) => break native,
                Value::Closure(id) => match self.heap.closure(id) {
                    Closure::Function(..) => return Ok(Some(id)),
                    Closure::Bound(native, value) => {
                        self.stack.insert(at + 1, value.clone());
                        break *native;
                    }
                },
                _ => self.refer_call(at)?,
            }
        };
        self.call_native(native, at, wanted).map(|()| None)
    }

    /// Inserts the `__call` metamethod before a called value that is not a function.
    #[inline(never)]
    fn refer_call(&mut self, at: usize) -> Outcome<()> {
        let function = self.metamethod(&self.stack[at], "__call");
        if !matches!(function, Value::Closure(_) | Value::Native(_)) {
            return Err(self.wrong("call", &self.stack[at], None, self.line));
        }
        self.stack.insert(at, function);
        Ok(())
    }

    fn call_native(&mut self, native: Native, at: usize, wanted: Wanted) -> Outcome<()> {
        let levels = self.levels;
        self.take_levels(CALL_LEVELS)?;
        // Move the stack out of `self`, so that the callee can borrow its arguments and still call Lua.
        let stack = std::mem::take(&mut self.stack);
        let values = &stack[at + 1..];
        let results = match native {
            Native::Standard(library, function) => {
                let (name, body) = library::function(library, function);
                let arguments = Arguments {
                    // Line 0 means that a built-in function is the caller. Errors then show `?` as the
                    // callee's name.
                    name: if self.line == 0 { "?" } else { name },
                    is_method: std::mem::take(&mut self.is_method),
                    values,
                };
                body(self, &arguments)
            }
            Native::Host(function) => {
                let call = HostCall {
                    function,
                    arguments: values,
                    is_result_used: wanted != Wanted::None,
                    heap: self.heap,
                    spent: &mut self.spent,
                };
                (self.host)(call).map(Results::One).map_err(Failure::Value)
            }
        };
        self.stack = stack;
        self.levels = levels;
        self.stack.truncate(at);
        match results {
            Ok(Results::None) => {}
            Ok(Results::One(value)) => self.stack.push(value),
            Ok(Results::Many(values)) => {
                self.take(values.len() * size_of::<Value>())?;
                self.stack.extend(values);
            }
            Err(Failure::Message(message)) => return Err(self.error(self.line, &message)),
            Err(Failure::Value(value)) => {
                return Err(Box::new(Thrown {
                    value,
                    line: self.line,
                    is_final: false,
                }));
            }
            Err(Failure::Thrown(thrown)) => return Err(thrown),
        }
        Ok(())
    }
}
