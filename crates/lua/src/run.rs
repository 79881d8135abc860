//! A run of a script: its functions, its statements, and what they may use.
//!
//! The tree of the script is walked. Local variables lie on one stack, those of a function behind what its
//! caller has there. Arguments are put on the stack, and the results of a call stand in their place.

use std::ops::Range;
use std::sync::Arc;

use crate::heap::{Closure, Heap};
use crate::library::{self, Arguments, Failure, Results};
use crate::syntax::{Binding, Block, Call, Expression, Function, Statement};
use crate::value::{ClosureId, Native, SharedId, TableId, Value};
use crate::{Host, HostCall, Limits};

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

/// How many levels a call costs beside those of the function.
const CALL_LEVELS: u32 = 2;

/// How a block ended.
pub(crate) enum Flow {
    /// At its end.
    On,
    Break,
    /// The results stand on the stack from here on.
    Return(usize),
    /// The results are those of this function, whose arguments stand on the stack from here on.
    Tail(Value, usize),
}

/// A call of a function of the script.
pub(crate) struct Frame<'f> {
    pub(crate) function: &'f Function,
    shared: &'f [SharedId],
    /// Where the arguments behind the parameters begin, and behind them the local variables.
    first: usize,
    base: usize,
}

impl Frame<'_> {
    pub(crate) fn rest(&self) -> Range<usize> {
        self.first..self.base
    }
}

/// A script on its way.
pub(crate) struct Run<'a> {
    pub(crate) heap: &'a mut Heap,
    pub(crate) globals: TableId,
    host: &'a mut Host<'a>,
    chunk: &'a str,
    pub(crate) stack: Vec<Value>,
    /// The line of the script that is being run; 0 while something else calls.
    pub(crate) line: u32,
    /// The lines where the calls were made that are open.
    callers: Vec<u32>,
    levels: u32,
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
        chunk: &'a str,
        limits: Limits,
        host: &'a mut Host<'a>,
    ) -> Self {
        Self {
            heap,
            globals,
            host,
            chunk,
            stack: Vec::new(),
            line: 0,
            callers: Vec::new(),
            levels: 0,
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

    fn stop(&self, message: &str) -> Box<Thrown> {
        let mut thrown = self.error(self.line, message);
        thrown.is_final = true;
        thrown
    }

    /// Ends the script if it has done or taken more than it may.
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

    /// Counts a text that somebody else has made.
    pub(crate) fn take_text(&mut self, value: &Value) -> Outcome<()> {
        match value {
            Value::Text(text) => self.take(text.len()),
            _ => Ok(()),
        }
    }

    /// Makes sure that so much of the stack is left for a library.
    pub(crate) fn room_for(&self, levels: u32) -> Outcome<()> {
        match self.levels + levels > self.limits.levels {
            true => Err(self.error(self.line, "stack overflow")),
            false => Ok(()),
        }
    }

    /// All keys of a table with their values, as they are now.
    pub(crate) fn pairs_of(&mut self, id: TableId) -> Outcome<Vec<(Value, Value)>> {
        self.take(2 * size_of::<Value>() * self.heap.table(id).size())?;
        let pairs = self.heap.table(id).pairs();
        Ok(pairs.map(|(key, value)| (key, value.clone())).collect())
    }

    // Calls.

    /// Calls a function with the arguments that stand on the stack from `first` on. Its results stand there
    /// then.
    pub(crate) fn call(&mut self, function: &Value, first: usize) -> Outcome<()> {
        self.spend(40)?;
        match function {
            Value::Closure(id) => self.call_closure(*id, first),
            Value::Native(native) => self.call_native(*native, first),
            other => match self.metamethod(other, "__call") {
                called @ (Value::Closure(_) | Value::Native(_)) => {
                    self.stack.insert(first, other.clone());
                    self.call(&called, first)
                }
                _ => {
                    let message = format!("attempt to call a {} value", other.type_name());
                    Err(self.error(self.line, &message))
                }
            },
        }
    }

    /// The same for a library, which is no place in the script.
    pub(crate) fn call_with(
        &mut self,
        function: &Value,
        arguments: &[Value],
    ) -> Outcome<Vec<Value>> {
        let first = self.stack.len();
        self.stack.extend_from_slice(arguments);
        let line = std::mem::replace(&mut self.line, 0);
        self.is_method = false;
        let done = self.call(function, first);
        self.line = line;
        done.map(|()| self.stack.split_off(first))
    }

    /// The first result alone.
    pub(crate) fn call_for_one(&mut self, function: &Value, arguments: &[Value]) -> Outcome<Value> {
        let results = self.call_with(function, arguments)?;
        Ok(results.into_iter().next().unwrap_or_default())
    }

    fn enter(&mut self, levels: u32) -> Outcome<()> {
        self.levels += levels + CALL_LEVELS;
        match self.levels > self.limits.levels {
            true => Err(self.error(self.line, "stack overflow")),
            false => Ok(()),
        }
    }

    fn call_native(&mut self, native: Native, first: usize) -> Outcome<()> {
        let levels = self.levels;
        self.enter(0)?;
        // It has the arguments in its hands while it may call again.
        let stack = std::mem::take(&mut self.stack);
        let values = &stack[first..];
        let results = match native {
            Native::Standard(library, function) => {
                let (name, body) = library::function(library, function);
                let arguments = Arguments {
                    // A library that calls gives it no name.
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
                    heap: self.heap,
                    spent: &mut self.spent,
                };
                (self.host)(call).map(Results::One).map_err(Failure::Value)
            }
        };
        self.stack = stack;
        self.levels = levels;
        self.stack.truncate(first);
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

    fn call_closure(&mut self, id: ClosureId, first: usize) -> Outcome<()> {
        let levels = self.levels;
        self.callers.push(self.line);
        let done = self.run_closure(id, first);
        self.callers.pop();
        self.levels = levels;
        done
    }

    fn run_closure(&mut self, mut id: ClosureId, first: usize) -> Outcome<()> {
        let levels = self.levels;
        loop {
            let (function, shared) = match self.heap.closure(id).clone() {
                Closure::Function(function, shared) => (function, shared),
                Closure::Bound(native, value) => {
                    self.stack.insert(first, value);
                    return self.call_native(native, first);
                }
            };
            self.levels = levels;
            self.enter(function.levels)?;
            let frame = Frame {
                function: &function,
                shared: &shared,
                first,
                base: self.lay_out(&function, first),
            };
            match self.block(&frame, &function.body)? {
                Flow::Return(results) => {
                    self.stack.drain(first..results);
                    return Ok(());
                }
                Flow::Tail(called, arguments) => {
                    self.stack.drain(first..arguments);
                    match called {
                        Value::Closure(next) => id = next,
                        other => return self.call(&other, first),
                    }
                    self.spend(40)?;
                }
                Flow::On | Flow::Break => {
                    self.stack.truncate(first);
                    return Ok(());
                }
            }
        }
    }

    /// Makes room for the local variables of a function whose arguments stand from here on, and says where.
    fn lay_out(&mut self, function: &Function, first: usize) -> usize {
        self.spent += function.locals.len() as u64;
        let mut base = first;
        let parameters = function.parameters;
        let more = (self.stack.len() - first).saturating_sub(parameters);
        if more > 0 && function.is_open {
            self.stack[first..].rotate_left(parameters);
            base += more;
        } else {
            self.stack.resize(first + parameters, Value::Nil);
        }
        self.stack.resize(base + function.locals.len(), Value::Nil);
        for place in 0..parameters {
            if function.is_shared[place] {
                let value = std::mem::take(&mut self.stack[base + place]);
                self.stack[base + place] = self.heap.new_shared(value);
            }
        }
        base
    }

    // Variables.

    pub(crate) fn variable(&self, frame: &Frame<'_>, place: Binding) -> &Value {
        match place {
            Binding::Local(local) => match &self.stack[frame.base + usize::from(local)] {
                Value::Shared(id) => self.heap.shared(*id),
                value => value,
            },
            Binding::Shared(shared) => self.heap.shared(frame.shared[usize::from(shared)]),
        }
    }

    pub(crate) fn set_variable(&mut self, frame: &Frame<'_>, place: Binding, value: Value) {
        let there = match place {
            Binding::Local(local) => match &mut self.stack[frame.base + usize::from(local)] {
                Value::Shared(id) => self.heap.shared_mut(*id),
                there => there,
            },
            Binding::Shared(shared) => self.heap.shared_mut(frame.shared[usize::from(shared)]),
        };
        *there = value;
    }

    /// Begins a local variable: another one each time, if functions share it.
    fn declare(&mut self, frame: &Frame<'_>, local: u16, value: Value) {
        let is_shared = frame.function.is_shared[usize::from(local)];
        let value = if is_shared {
            self.heap.new_shared(value)
        } else {
            value
        };
        self.stack[frame.base + usize::from(local)] = value;
    }

    /// A function with the variables around it that it uses.
    pub(crate) fn closure(&mut self, frame: &Frame<'_>, function: &Arc<Function>) -> Value {
        let shared = function.shares.iter().map(|share| match share.from {
            Binding::Shared(shared) => frame.shared[usize::from(shared)],
            Binding::Local(local) => match self.stack[frame.base + usize::from(local)] {
                Value::Shared(id) => id,
                _ => unreachable!("a variable that functions share begins as one"),
            },
        });
        let closure = Closure::Function(Arc::clone(function), shared.collect());
        self.spent += function.shares.len() as u64;
        self.heap
            .take(function.shares.len() * size_of::<SharedId>());
        self.heap.new_closure(closure)
    }

    // Statements.

    fn block(&mut self, frame: &Frame<'_>, block: &Block) -> Outcome<Flow> {
        for statement in block {
            match self.statement(frame, statement)? {
                Flow::On => {}
                flow => return Ok(flow),
            }
        }
        Ok(Flow::On)
    }

    fn statement(&mut self, frame: &Frame<'_>, statement: &Statement) -> Outcome<Flow> {
        self.spent += 15;
        match statement {
            Statement::Call(call) => {
                let first = self.stack.len();
                self.invoke(frame, call)?;
                self.stack.truncate(first);
            }
            Statement::Local(first, count, values) => self.local(frame, *first, *count, values)?,
            Statement::Assign(targets, values) => self.assign(frame, targets, values)?,
            Statement::If(arms, otherwise) => {
                for (condition, block) in arms {
                    if self.value(frame, condition)?.is_true() {
                        return self.block(frame, block);
                    }
                }
                return self.block(frame, otherwise);
            }
            Statement::While(condition, body) => {
                while self.value(frame, condition)?.is_true() {
                    self.spend(10)?;
                    match self.block(frame, body)? {
                        Flow::On => {}
                        Flow::Break => break,
                        flow => return Ok(flow),
                    }
                }
            }
            Statement::Repeat(body, condition) => loop {
                self.spend(10)?;
                match self.block(frame, body)? {
                    Flow::On => {}
                    Flow::Break => break,
                    flow => return Ok(flow),
                }
                if self.value(frame, condition)?.is_true() {
                    break;
                }
            },
            Statement::Count(variable, range, body, line) => {
                return self.count(frame, *variable, range, body, *line);
            }
            Statement::Each(first, count, values, body, line) => {
                return self.each(frame, (*first, *count), values, body, *line);
            }
            Statement::Do(body) => return self.block(frame, body),
            Statement::Return(values) => return self.give_back(frame, values),
            Statement::Break => return Ok(Flow::Break),
            Statement::Function(local, function) => {
                self.declare(frame, *local, Value::Nil);
                let value = self.closure(frame, function);
                self.set_variable(frame, Binding::Local(*local), value);
            }
        }
        Ok(Flow::On)
    }

    fn local(
        &mut self,
        frame: &Frame<'_>,
        first: u16,
        count: u16,
        values: &[Expression],
    ) -> Outcome<()> {
        if let ([value], 1) = (values, count) {
            let value = self.value(frame, value)?;
            self.declare(frame, first, value);
            return Ok(());
        }
        let begin = self.stack.len();
        self.values(frame, values)?;
        self.stack.resize(begin + usize::from(count), Value::Nil);
        for place in 0..count {
            let value = std::mem::take(&mut self.stack[begin + usize::from(place)]);
            self.declare(frame, first + place, value);
        }
        self.stack.truncate(begin);
        Ok(())
    }

    fn assign(
        &mut self,
        frame: &Frame<'_>,
        targets: &[Expression],
        values: &[Expression],
    ) -> Outcome<()> {
        if let ([target], [value]) = (targets, values) {
            if let Expression::Index(both, line) = target {
                let of = self.value(frame, &both.0)?;
                let key = self.value(frame, &both.1)?;
                let value = self.value(frame, value)?;
                return self.put(frame, (&of, &both.0), &key, value, *line);
            }
            let value = self.value(frame, value)?;
            return self.assign_name(frame, target, value);
        }
        // All is computed before anything changes, so that values can change places.
        let mut places = Vec::with_capacity(targets.len());
        for target in targets {
            places.push(match target {
                Expression::Index(both, _) => {
                    (self.value(frame, &both.0)?, self.value(frame, &both.1)?)
                }
                _ => (Value::Nil, Value::Nil),
            });
        }
        let begin = self.stack.len();
        self.values(frame, values)?;
        self.stack.resize(begin + targets.len(), Value::Nil);
        for (target, (of, key)) in targets.iter().zip(places).rev() {
            let value = self.stack.pop().unwrap_or_default();
            match target {
                Expression::Index(both, line) => {
                    self.put(frame, (&of, &both.0), &key, value, *line)?;
                }
                _ => self.assign_name(frame, target, value)?,
            }
        }
        Ok(())
    }

    fn assign_name(&mut self, frame: &Frame<'_>, target: &Expression, value: Value) -> Outcome<()> {
        match target {
            Expression::Variable(place) => self.set_variable(frame, *place, value),
            Expression::Global(name, line) => {
                self.line = *line;
                let globals = Value::Table(self.globals);
                self.set(&globals, &Value::Text(Arc::clone(name)), value, *line)?;
            }
            _ => unreachable!("the parser lets nothing else be assigned to"),
        }
        Ok(())
    }

    fn count(
        &mut self,
        frame: &Frame<'_>,
        variable: u16,
        range: &[Expression; 3],
        body: &Block,
        line: u32,
    ) -> Outcome<Flow> {
        let mut numbers = [0.0; 3];
        for (place, what) in ["initial value", "limit", "step"].into_iter().enumerate() {
            let value = self.value(frame, &range[place])?;
            numbers[place] = value
                .to_number()
                .ok_or_else(|| self.error(line, &format!("'for' {what} must be a number")))?;
        }
        let [mut at, end, step] = numbers;
        while if step > 0.0 { at <= end } else { at >= end } {
            self.spend(10)?;
            self.declare(frame, variable, Value::Number(at));
            match self.block(frame, body)? {
                Flow::On => {}
                Flow::Break => break,
                flow => return Ok(flow),
            }
            at += step;
        }
        Ok(Flow::On)
    }

    fn each(
        &mut self,
        frame: &Frame<'_>,
        (variable, count): (u16, u16),
        values: &[Expression],
        body: &Block,
        line: u32,
    ) -> Outcome<Flow> {
        let begin = self.stack.len();
        self.values(frame, values)?;
        self.stack.resize(begin + 3, Value::Nil);
        let mut control = self.stack.pop().unwrap_or_default();
        let state = self.stack.pop().unwrap_or_default();
        let function = self.stack.pop().unwrap_or_default();
        loop {
            self.count_text(&control);
            self.spend(10)?;
            self.line = line;
            match library::step(&function, &state, &control, self.heap) {
                // The usual ones need no call.
                Some((key, value, passed)) => {
                    self.spend(passed)?;
                    self.stack.extend([key, value]);
                }
                None => {
                    self.stack.extend([state.clone(), control]);
                    self.call_named(frame, &function, begin, None)?;
                }
            }
            self.stack.resize(begin + usize::from(count), Value::Nil);
            control = self.stack[begin].clone();
            if control == Value::Nil {
                self.stack.truncate(begin);
                return Ok(Flow::On);
            }
            for place in 0..count {
                let value = std::mem::take(&mut self.stack[begin + usize::from(place)]);
                self.declare(frame, variable + place, value);
            }
            self.stack.truncate(begin);
            match self.block(frame, body)? {
                Flow::On => {}
                Flow::Break => return Ok(Flow::On),
                flow => return Ok(flow),
            }
        }
    }

    fn give_back(&mut self, frame: &Frame<'_>, values: &[Expression]) -> Outcome<Flow> {
        let first = self.stack.len();
        if let [Expression::Call(call)] = values {
            let function = self.prepare(frame, call)?;
            if let Value::Closure(_) = function {
                return Ok(Flow::Tail(function, first));
            }
            self.call_named(frame, &function, first, Some(call))?;
        } else {
            self.values(frame, values)?;
        }
        Ok(Flow::Return(first))
    }

    /// Makes a call. The results stand on the stack.
    pub(crate) fn invoke(&mut self, frame: &Frame<'_>, call: &Call) -> Outcome<()> {
        let first = self.stack.len();
        let function = self.prepare(frame, call)?;
        self.call_named(frame, &function, first, Some(call))
    }

    /// Finds the function of a call, and puts its arguments on the stack.
    fn prepare(&mut self, frame: &Frame<'_>, call: &Call) -> Outcome<Value> {
        let mut function = self.value(frame, &call.function)?;
        if let Some(method) = &call.method {
            let object = function;
            let key = Value::Text(Arc::clone(method));
            function = self.get(frame, (&object, &call.function), &key, call.line)?;
            self.stack.push(object);
        }
        self.values(frame, &call.arguments)?;
        self.line = call.line;
        self.is_method = call.method.is_some();
        Ok(function)
    }

    fn call_named(
        &mut self,
        frame: &Frame<'_>,
        function: &Value,
        first: usize,
        call: Option<&Call>,
    ) -> Outcome<()> {
        let is_function = matches!(function, Value::Closure(_) | Value::Native(_));
        if is_function || self.metamethod(function, "__call") != Value::Nil {
            return self.call(function, first);
        }
        let name = call.and_then(|call| match &call.method {
            Some(method) => Some(format!("method '{}'", String::from_utf8_lossy(method))),
            None => self.name_of(frame, &call.function),
        });
        Err(self.wrong("call", function, name, self.line))
    }
}
