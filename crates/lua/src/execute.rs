//! The interpreter loop: runs the instructions of one function until it calls another or returns.
//!
//! Numbers are read in place. Operators on other values are in [`operators`](crate::operators).

use std::sync::Arc;

use crate::calls::{Exit, Frame};
use crate::code::{Action, Address, Source, Target, Wanted};
use crate::heap::Closure;
use crate::library;
use crate::operators::{compare, compute, no_key};
use crate::run::{Outcome, ROUND_UNITS, Run};
use crate::syntax::{Arithmetic, Binding, Comparison};
use crate::value::{SharedId, TableId, Value};

impl Run<'_> {
    #[inline(always)]
    pub(crate) fn execute(&mut self, frame: &Frame) -> Outcome<Exit> {
        let instructions = &frame.code.instructions[..];
        loop {
            let instruction = &instructions[frame.advance()];
            self.spent += u64::from(instruction.units);
            match instruction.action {
                Action::Nothing => {}
                Action::Check => self.begin_round()?,
                Action::Move(from, to) => self.copy(frame, from, to),
                Action::Resize(slots) => self.resize(frame.index(slots)),
                Action::Share(local, value) => self.share(frame, local, value),
                Action::Shared(binding) => self.shared(frame, binding),
                Action::SetShared(binding, value) => self.set_shared(frame, binding, value),
                Action::Global(name) => self.global(frame, name)?,
                Action::SetGlobal(name, value) => self.set_global(frame, name, value)?,
                Action::Rest => self.rest(frame)?,
                Action::FirstOfRest => self.first_of_rest(frame),
                Action::Closure(function) => self.closure(frame, function),
                Action::NewTable => self.stack.push(Value::Table(self.heap.new_table())),
                Action::Field(key, value) => self.field(frame, key, value)?,
                Action::Fill(slot) => self.fill(frame.index(slot))?,
                Action::Get(of, key, to) => self.indexed(frame, of, key, to)?,
                Action::Put(of, key, value) => self.put(frame, of, key, value)?,
                Action::Method(of, name) => self.method(frame, of, name)?,
                Action::Not(of) => {
                    let is_true = self.truth(frame, of);
                    self.stack.push(Value::Boolean(!is_true));
                }
                Action::Negate(of) => self.unary(frame, of, Self::negated)?,
                Action::Length(of) => self.unary(frame, of, Self::length)?,
                Action::Compute(how, left, right, to) => {
                    self.computed(frame, how, left, right, to)?;
                }
                Action::Compare(how, left, right) => {
                    let is_so = self.compared(frame, how, left, right)?;
                    self.stack.push(Value::Boolean(is_so));
                }
                Action::Join(slot) => self.join_from(frame, frame.index(slot))?,
                Action::Jump(to) => frame.jump_if(true, to),
                Action::JumpUnless(value, to) => frame.jump_if(!self.truth(frame, value), to),
                Action::JumpUnlessCompared(how, left, right, to) => {
                    frame.jump_if(!self.compared(frame, how, left, right)?, to);
                }
                Action::Decide(truth, to) => self.decide(frame, truth, to),
                Action::ToNumber(what) => self.make_number(frame, what)?,
                Action::Count {
                    is_first,
                    variable,
                    body,
                } => frame.jump_if(self.count(frame, is_first, variable)?, body),
                Action::Each(first, count, body) => {
                    frame.jump_if(self.each(frame, first, count)?, body);
                }
                Action::Call(slot, wanted, is_method) => {
                    (self.line, self.is_method) = (instruction.line, is_method);
                    if let Some(exit) = self.invoke(frame, frame.index(slot), wanted)? {
                        return Ok(exit);
                    }
                }
                Action::Return(slot) => return Ok(Exit::Return(frame.index(slot))),
            }
        }
    }

    // Reading the operands of instructions.

    #[inline(always)]
    fn peek<'v>(&'v self, frame: &'v Frame, operand: Source) -> &'v Value {
        match operand {
            Source::Kept(slot) | Source::Temporary(slot) => &self.stack[frame.index(slot)],
            Source::Constant(constant) => frame.constant(constant),
        }
    }

    /// Pops an operand that the caller has read with `peek`, if it is a temporary on the stack.
    #[inline(always)]
    fn release(&mut self, operand: Source) {
        if let Source::Temporary(_) = operand {
            self.stack.pop();
        }
    }

    /// Returns an operand's value, and pops it if it is a temporary. So fetch the last operand first.
    #[inline(always)]
    fn fetch(&mut self, frame: &Frame, operand: Source) -> Value {
        match operand {
            Source::Temporary(_) => self.pop(),
            _ => self.peek(frame, operand).clone(),
        }
    }

    #[inline(never)]
    fn fetch_both(&mut self, frame: &Frame, left: Source, right: Source) -> (Value, Value) {
        let right = self.fetch(frame, right);
        (self.fetch(frame, left), right)
    }

    /// Returns two operands if both are numbers, and then pops those that are temporaries.
    #[inline(always)]
    fn numbers(&mut self, frame: &Frame, left: Source, right: Source) -> Option<(f64, f64)> {
        let both = (self.peek(frame, left), self.peek(frame, right));
        let (&Value::Number(one), &Value::Number(other)) = both else {
            return None;
        };
        self.release(right);
        self.release(left);
        Some((one, other))
    }

    #[inline(always)]
    fn truth(&mut self, frame: &Frame, operand: Source) -> bool {
        let is_true = self.peek(frame, operand).is_true();
        self.release(operand);
        is_true
    }

    #[inline(always)]
    fn deliver(&mut self, frame: &Frame, target: Target, value: Value) {
        match target {
            Target::Top => self.stack.push(value),
            Target::Local(local) => self.stack[frame.index(local.into())] = value,
        }
    }

    // Instructions that read and write variables.

    #[inline(always)]
    fn copy(&mut self, frame: &Frame, from: Source, to: Target) {
        let value = self.fetch(frame, from);
        self.deliver(frame, to, value);
    }

    /// Declares a local variable. One that closures capture gets a new heap cell each time.
    #[inline(always)]
    fn declare(&mut self, frame: &Frame, local: u16, value: Value) {
        let index = frame.index(local.into());
        match frame.code.is_shared[usize::from(local)] {
            true => self.stack[index] = self.heap.new_shared(value),
            false => self.stack[index] = value,
        }
    }

    fn share(&mut self, frame: &Frame, local: u16, value: Source) {
        let value = self.fetch(frame, value);
        self.declare(frame, local, value);
    }

    #[inline(always)]
    fn shared_id(&self, frame: &Frame, binding: Binding) -> SharedId {
        match binding {
            Binding::Shared(shared) => frame.shared[usize::from(shared)],
            Binding::Local(local) => match self.stack[frame.index(local.into())] {
                Value::Shared(id) => id,
                _ => unreachable!("a variable that functions share begins as one"),
            },
        }
    }

    fn shared(&mut self, frame: &Frame, binding: Binding) {
        let id = self.shared_id(frame, binding);
        self.stack.push(self.heap.shared(id).clone());
    }

    fn set_shared(&mut self, frame: &Frame, binding: Binding, value: Source) {
        let id = self.shared_id(frame, binding);
        *self.heap.shared_mut(id) = self.fetch(frame, value);
    }

    fn global(&mut self, frame: &Frame, name: u32) -> Outcome<()> {
        let name = frame.constant(name);
        let mut value = self.heap.table(self.globals).get(name);
        if let Value::Nil = value {
            self.line = frame.line();
            value = self.index(&Value::Table(self.globals), name, self.line)?;
        }
        self.stack.push(value);
        Ok(())
    }

    #[cold]
    fn set_global(&mut self, frame: &Frame, name: u32, value: Source) -> Outcome<()> {
        let (globals, value) = (Value::Table(self.globals), self.fetch(frame, value));
        self.line = frame.line();
        self.set(&globals, frame.constant(name), value, self.line)
    }

    fn rest(&mut self, frame: &Frame) -> Outcome<()> {
        self.take(frame.rest().len() * size_of::<Value>())?;
        self.stack.extend_from_within(frame.rest());
        Ok(())
    }

    fn first_of_rest(&mut self, frame: &Frame) {
        let first = self.stack[frame.rest()].first().cloned();
        self.stack.push(first.unwrap_or_default());
    }

    #[inline(never)]
    fn closure(&mut self, frame: &Frame, function: u32) {
        let code = &frame.code.functions[function as usize];
        let shared = code.shares.iter().map(|from| self.shared_id(frame, *from));
        let closure = Closure::Function(Arc::clone(code), shared.collect());
        self.spent += code.shares.len() as u64;
        self.heap.take(code.shares.len() * size_of::<SharedId>());
        self.stack.push(self.heap.new_closure(closure));
    }

    // Instructions that build and access tables.

    fn new_table_at(&self, index: usize) -> TableId {
        match self.stack[index] {
            Value::Table(id) => id,
            _ => unreachable!("a new table stands below its fields"),
        }
    }

    fn field(&mut self, frame: &Frame, key: Source, value: Source) -> Outcome<()> {
        let (key, value) = self.fetch_both(frame, key, value);
        let id = self.new_table_at(self.stack.len() - 1);
        self.count_text(&key);
        match self.heap.set(id, &key, value) {
            true => Ok(()),
            false => Err(self.error(frame.line(), no_key(&key))),
        }
    }

    #[inline(never)]
    fn fill(&mut self, index: usize) -> Outcome<()> {
        let id = self.new_table_at(index);
        self.take((self.stack.len() - index - 1) * size_of::<Value>())?;
        self.heap.table_mut(id).fill(self.stack.drain(index + 1..));
        Ok(())
    }

    fn indexed(&mut self, frame: &Frame, of: Source, key: Source, to: Target) -> Outcome<()> {
        let value = if let Source::Constant(key) = key {
            let of = self.fetch(frame, of);
            self.get(frame, &of, frame.constant(key))?
        } else {
            let key = self.fetch(frame, key);
            let of = self.fetch(frame, of);
            self.get(frame, &of, &key)?
        };
        self.deliver(frame, to, value);
        Ok(())
    }

    fn put(&mut self, frame: &Frame, of: Source, key: Source, value: Source) -> Outcome<()> {
        let value = self.fetch(frame, value);
        let key = self.fetch(frame, key);
        let of = self.fetch(frame, of);
        if !matches!(of, Value::Table(_)) && self.metatable(&of).is_none() {
            return Err(self.wrong_operand(frame, 0, "index", &of));
        }
        self.set(&of, &key, value, frame.line())
    }

    fn method(&mut self, frame: &Frame, of: Source, name: u32) -> Outcome<()> {
        let of = self.fetch(frame, of);
        let function = self.get(frame, &of, frame.constant(name))?;
        self.stack.extend([function, of]);
        Ok(())
    }

    // Instructions that apply operators.

    fn unary(
        &mut self,
        frame: &Frame,
        of: Source,
        operator: impl FnOnce(&mut Self, &Frame, &Value) -> Outcome<Value>,
    ) -> Outcome<()> {
        let of = self.fetch(frame, of);
        let value = operator(self, frame, &of)?;
        self.stack.push(value);
        Ok(())
    }

    #[inline(always)]
    fn computed(
        &mut self,
        frame: &Frame,
        operator: Arithmetic,
        left: Source,
        right: Source,
        to: Target,
    ) -> Outcome<()> {
        if let Some((left, right)) = self.numbers(frame, left, right) {
            self.deliver(frame, to, Value::Number(compute(operator, left, right)));
            return Ok(());
        }
        let both = self.fetch_both(frame, left, right);
        let value = self.compute_others(frame, operator, &both.0, &both.1)?;
        self.deliver(frame, to, value);
        Ok(())
    }

    #[inline(always)]
    fn compared(
        &mut self,
        frame: &Frame,
        operator: Comparison,
        left: Source,
        right: Source,
    ) -> Outcome<bool> {
        if let Some((left, right)) = self.numbers(frame, left, right) {
            return Ok(compare(operator, left, right));
        }
        let both = self.fetch_both(frame, left, right);
        self.compare_others(operator, &both.0, &both.1, frame.line())
    }

    #[inline(never)]
    fn join_from(&mut self, frame: &Frame, index: usize) -> Outcome<()> {
        let parts = self.stack.split_off(index);
        let value = self.joined(frame, parts)?;
        self.stack.push(value);
        Ok(())
    }

    fn decide(&mut self, frame: &Frame, truth: bool, to: Address) {
        let dropped = self.stack.pop_if(|last| last.is_true() != truth);
        frame.jump_if(dropped.is_none(), to);
    }

    // Instructions that run loops.

    fn begin_round(&mut self) -> Outcome<()> {
        self.maybe_collect();
        self.check()
    }

    #[inline(never)]
    fn make_number(&mut self, frame: &Frame, what: &str) -> Outcome<()> {
        let Some(number) = self.pop().to_number() else {
            return Err(self.error(frame.line(), &format!("'for' {what} must be a number")));
        };
        self.stack.push(Value::Number(number));
        Ok(())
    }

    /// Begins an iteration of a numeric `for` loop. Returns false if the loop is finished.
    #[inline(always)]
    fn count(&mut self, frame: &Frame, is_first: bool, variable: u16) -> Outcome<bool> {
        use Value::Number;
        let [.., Number(ref mut at), Number(end), Number(step)] = self.stack[..] else {
            unreachable!("a loop that counts has three numbers");
        };
        if !is_first {
            *at += step;
        }
        let at = *at;
        let goes_on = if step > 0.0 { at <= end } else { at >= end };
        if goes_on {
            self.maybe_collect();
            self.spend(ROUND_UNITS)?;
            self.declare(frame, variable, Number(at));
        }
        Ok(goes_on)
    }

    /// Begins an iteration of a generic `for` loop. Returns false if the loop is finished.
    #[inline(never)]
    fn each(&mut self, frame: &Frame, first: u16, count: u16) -> Outcome<bool> {
        self.maybe_collect();
        let control = self.pop();
        let index = self.stack.len();
        self.count_text(&control);
        self.spend(ROUND_UNITS)?;
        self.line = frame.line();
        let (function, state) = (&self.stack[index - 2], &self.stack[index - 1]);
        match library::step(function, state, &control, self.heap) {
            // The iterator is that of `pairs` or `ipairs`, and was advanced without a function call.
            Some((key, value, passed)) => {
                self.spend(passed)?;
                self.stack.extend([key, value]);
            }
            None => {
                self.check_callable(frame, function)?;
                self.stack
                    .extend([function.clone(), state.clone(), control]);
                self.call(index, Wanted::All)?;
            }
        }
        self.resize(index + usize::from(count));
        if let Value::Nil = self.stack[index] {
            return Ok(false);
        }
        for local in (first + 1..first + count).rev() {
            let value = self.pop();
            self.declare(frame, local, value);
        }
        self.declare(frame, first, self.stack[index].clone());
        Ok(true)
    }
}
