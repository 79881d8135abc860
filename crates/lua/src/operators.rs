//! The operators on Lua values, with their metamethods and errors.

use crate::calls::Frame;
use crate::run::{Outcome, Run, Thrown};
use crate::syntax::{Arithmetic, Comparison};
use crate::value::{TableId, Value};

/// The longest chain of `__index` or `__newindex` tables.
const REFERRALS_MAX: usize = 100;

impl Run<'_> {
    // Errors that name the faulty operand.

    /// Builds the type error for an operand of the running instruction.
    #[cold]
    pub(crate) fn wrong_operand(
        &self,
        frame: &Frame,
        operand: usize,
        verb: &str,
        value: &Value,
    ) -> Box<Thrown> {
        self.wrong(verb, value, frame.name_of(operand), frame.line())
    }

    pub(crate) fn wrong(
        &self,
        verb: &str,
        value: &Value,
        name: Option<String>,
        line: u32,
    ) -> Box<Thrown> {
        let kind = value.type_name();
        let what = match name {
            Some(name) => format!("{name} (a {kind} value)"),
            None => format!("a {kind} value"),
        };
        self.error(line, &format!("attempt to {verb} {what}"))
    }

    /// Counts the work of reading a whole string, to hash or compare it.
    pub(crate) fn count_text(&mut self, value: &Value) {
        if let Value::Text(text) = value {
            self.spent += text.len() as u64 / 2;
        }
    }

    // Tables and metatables.

    pub(crate) fn metamethod(&self, value: &Value, name: &str) -> Value {
        match self.metatable(value) {
            Some(id) => self.heap.table(id).get_text(name.as_bytes()),
            None => Value::Nil,
        }
    }

    pub(crate) fn metatable(&self, value: &Value) -> Option<TableId> {
        match value {
            Value::Table(id) => self.heap.table(*id).metatable,
            Value::Text(_) => self.heap.text_metatable,
            _ => None,
        }
    }

    /// Evaluates `of[key]`, where `of` is the first operand of an instruction.
    #[inline(always)]
    pub(crate) fn get(&mut self, frame: &Frame, of: &Value, key: &Value) -> Outcome<Value> {
        if let Value::Table(id) = of {
            self.count_text(key);
            let table = self.heap.table(*id);
            let value = table.get(key);
            if !matches!(value, Value::Nil) || table.metatable.is_none() {
                return Ok(value);
            }
        } else if self.metatable(of).is_none() {
            return Err(self.wrong_operand(frame, 0, "index", of));
        }
        self.index(of, key, frame.line())
    }

    /// Evaluates `of[key]`, following `__index`.
    pub(crate) fn index(&mut self, of: &Value, key: &Value, line: u32) -> Outcome<Value> {
        let mut of = of.clone();
        self.count_text(key);
        for _ in 0..REFERRALS_MAX {
            self.spent += 30;
            if let Value::Table(id) = of {
                let value = self.heap.table(id).get(key);
                if value != Value::Nil {
                    return Ok(value);
                }
            }
            match self.metamethod(&of, "__index") {
                Value::Nil if matches!(of, Value::Table(_)) => return Ok(Value::Nil),
                Value::Nil => return Err(self.wrong("index", &of, None, line)),
                function @ (Value::Closure(_) | Value::Native(_)) => {
                    return self.call_metamethod(&function, &[of, key.clone()], line);
                }
                next => of = next,
            }
        }
        Err(self.error(line, "loop in gettable"))
    }

    /// Performs `of[key] = value`, following `__newindex`.
    pub(crate) fn set(&mut self, of: &Value, key: &Value, value: Value, line: u32) -> Outcome<()> {
        let mut of = of.clone();
        self.count_text(key);
        for _ in 0..REFERRALS_MAX {
            self.spent += 30;
            if let Value::Table(id) = of {
                let table = self.heap.table(id);
                let is_plain = table.metatable.is_none() || table.get(key) != Value::Nil;
                if is_plain || self.metamethod(&of, "__newindex") == Value::Nil {
                    return self.set_raw(id, key, value, line);
                }
            }
            match self.metamethod(&of, "__newindex") {
                Value::Nil => return Err(self.wrong("index", &of, None, line)),
                function @ (Value::Closure(_) | Value::Native(_)) => {
                    return self
                        .call_metamethod(&function, &[of, key.clone(), value], line)
                        .map(drop);
                }
                next => of = next,
            }
        }
        Err(self.error(line, "loop in settable"))
    }

    /// Sets a key in a table, ignoring its metatable (`rawset`).
    pub(crate) fn set_raw(
        &mut self,
        id: TableId,
        key: &Value,
        value: Value,
        line: u32,
    ) -> Outcome<()> {
        if self.heap.table(id).is_fixed {
            return Err(self.error(line, READ_ONLY));
        }
        match self.heap.set(id, key, value) {
            true => Ok(()),
            false => Err(self.error(line, no_key(key))),
        }
    }

    // Lua's operators, with their metamethods.

    #[inline(never)]
    pub(crate) fn compute_others(
        &mut self,
        frame: &Frame,
        operator: Arithmetic,
        left: &Value,
        right: &Value,
    ) -> Outcome<Value> {
        let numbers = (left.to_number(), right.to_number());
        if let (Some(left), Some(right)) = numbers {
            return Ok(Value::Number(compute(operator, left, right)));
        }
        let name = match operator {
            Arithmetic::Add => "__add",
            Arithmetic::Subtract => "__sub",
            Arithmetic::Multiply => "__mul",
            Arithmetic::Divide => "__div",
            Arithmetic::Modulo => "__mod",
            Arithmetic::Power => "__pow",
        };
        if let Some(value) = self.call_binary(name, left, right, frame.line())? {
            return Ok(value);
        }
        let (operand, culprit) = match numbers.0 {
            None => (0, left),
            Some(_) => (1, right),
        };
        Err(self.wrong_operand(frame, operand, "perform arithmetic on", culprit))
    }

    /// Calls the binary metamethod `name` of the left operand, or else of the right; `None` without one.
    fn call_binary(
        &mut self,
        name: &str,
        left: &Value,
        right: &Value,
        line: u32,
    ) -> Outcome<Option<Value>> {
        let function = match self.metamethod(left, name) {
            Value::Nil => self.metamethod(right, name),
            function => function,
        };
        if function == Value::Nil {
            return Ok(None);
        }
        self.call_metamethod(&function, &[left.clone(), right.clone()], line)
            .map(Some)
    }

    pub(crate) fn negated(&mut self, frame: &Frame, of: &Value) -> Outcome<Value> {
        if let Some(number) = of.to_number() {
            return Ok(Value::Number(-number));
        }
        let value = self.call_binary("__unm", of, of, frame.line())?;
        value.ok_or_else(|| self.wrong_operand(frame, 0, "perform arithmetic on", of))
    }

    pub(crate) fn length(&mut self, frame: &Frame, of: &Value) -> Outcome<Value> {
        match of {
            Value::Text(text) => Ok(text.len().into()),
            Value::Table(id) => Ok(self.heap.table(*id).len().into()),
            _ => Err(self.wrong_operand(frame, 0, "get length of", of)),
        }
    }

    pub(crate) fn joined(&mut self, frame: &Frame, mut values: Vec<Value>) -> Outcome<Value> {
        let is_text = |value: &Value| matches!(value, Value::Text(_) | Value::Number(_));
        if values.iter().all(is_text) {
            return self.join(&values);
        }
        // Concatenate from the right, joining each run of strings in one go.
        let mut right = values.pop().unwrap_or_default();
        while let Some(left) = values.pop() {
            right = if is_text(&left) && is_text(&right) {
                self.join(&[left, right])?
            } else if let Some(value) = self.call_binary("__concat", &left, &right, frame.line())? {
                value
            } else {
                let (culprit, index) = match is_text(&left) {
                    true => (&right, values.len() + 1),
                    false => (&left, values.len()),
                };
                return Err(self.wrong_operand(frame, index, "concatenate", culprit));
            };
        }
        Ok(right)
    }

    fn join(&mut self, values: &[Value]) -> Outcome<Value> {
        let len = |value: &Value| match value {
            Value::Text(text) => text.len(),
            _ => 0,
        };
        let len = values.iter().map(len).sum();
        self.take(len)?;
        // The extra room is for a number.
        let mut bytes = Vec::with_capacity(len + 24);
        for value in values {
            match value {
                Value::Text(text) => bytes.extend_from_slice(text),
                Value::Number(number) => crate::number::put_general(*number, 14, &mut bytes),
                _ => {}
            }
        }
        Ok(Value::Text(bytes.into()))
    }

    #[inline(never)]
    pub(crate) fn compare_others(
        &mut self,
        operator: Comparison,
        left: &Value,
        right: &Value,
        line: u32,
    ) -> Outcome<bool> {
        match operator {
            Comparison::Equal => self.is_equal(left, right, line),
            Comparison::Unequal => Ok(!self.is_equal(left, right, line)?),
            Comparison::Less => self.is_less(left, right, line),
            Comparison::Greater => self.is_less(right, left, line),
            Comparison::LessOrEqual => self.is_at_most(left, right, line),
            Comparison::GreaterOrEqual => self.is_at_most(right, left, line),
        }
    }

    fn is_equal(&mut self, left: &Value, right: &Value, line: u32) -> Outcome<bool> {
        if let (Value::Text(one), Value::Text(other)) = (left, right)
            && one.len() == other.len()
        {
            self.count_text(left);
        }
        if left == right {
            return Ok(true);
        }
        if !matches!((left, right), (Value::Table(_), Value::Table(_))) {
            return Ok(false);
        }
        let is_equal = self.call_comparison("__eq", left, right, line)?;
        Ok(is_equal.is_some_and(|value| value.is_true()))
    }

    /// Calls the comparison metamethod `name`, if both operands have the same one.
    fn call_comparison(
        &mut self,
        name: &str,
        left: &Value,
        right: &Value,
        line: u32,
    ) -> Outcome<Option<Value>> {
        let function = self.metamethod(left, name);
        if function == Value::Nil || function != self.metamethod(right, name) {
            return Ok(None);
        }
        self.call_metamethod(&function, &[left.clone(), right.clone()], line)
            .map(Some)
    }

    pub(crate) fn is_less(&mut self, left: &Value, right: &Value, line: u32) -> Outcome<bool> {
        match (left, right) {
            (Value::Number(left), Value::Number(right)) => Ok(left < right),
            (Value::Text(_), Value::Text(_)) => {
                self.count_text(left);
                Ok(left.to_text() < right.to_text())
            }
            _ => match self.call_comparison("__lt", left, right, line)? {
                Some(value) => Ok(value.is_true()),
                None => Err(self.not_comparable(left, right, line)),
            },
        }
    }

    fn is_at_most(&mut self, left: &Value, right: &Value, line: u32) -> Outcome<bool> {
        match (left, right) {
            (Value::Number(left), Value::Number(right)) => return Ok(left <= right),
            (Value::Text(_), Value::Text(_)) => {
                self.count_text(left);
                return Ok(left.to_text() <= right.to_text());
            }
            _ => {}
        }
        if let Some(value) = self.call_comparison("__le", left, right, line)? {
            return Ok(value.is_true());
        }
        match self.call_comparison("__lt", right, left, line)? {
            Some(value) => Ok(!value.is_true()),
            None => Err(self.not_comparable(left, right, line)),
        }
    }

    fn not_comparable(&self, left: &Value, right: &Value, line: u32) -> Box<Thrown> {
        let (left, right) = (left.type_name(), right.type_name());
        let what = match left == right {
            true => format!("attempt to compare two {left} values"),
            false => format!("attempt to compare {left} with {right}"),
        };
        self.error(line, &what)
    }
}

/// The error for writing to a table that all scripts share.
pub(crate) const READ_ONLY: &str = "Attempt to modify a readonly table";

pub(crate) fn no_key(key: &Value) -> &'static str {
    match key {
        Value::Nil => "table index is nil",
        _ => "table index is NaN",
    }
}

#[inline(always)]
pub(crate) fn compute(operator: Arithmetic, left: f64, right: f64) -> f64 {
    match operator {
        Arithmetic::Add => left + right,
        Arithmetic::Subtract => left - right,
        Arithmetic::Multiply => left * right,
        Arithmetic::Divide => left / right,
        Arithmetic::Modulo => left - (left / right).floor() * right,
        // Use `libm`: the system's `pow` may differ in the last digit between machines.
        Arithmetic::Power => libm::pow(left, right),
    }
}

#[inline(always)]
pub(crate) fn compare(operator: Comparison, left: f64, right: f64) -> bool {
    match operator {
        Comparison::Equal => left == right,
        Comparison::Unequal => left != right,
        Comparison::Less => left < right,
        Comparison::Greater => left > right,
        Comparison::LessOrEqual => left <= right,
        Comparison::GreaterOrEqual => left >= right,
    }
}
