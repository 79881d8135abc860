//! What expressions are worth.

use std::sync::Arc;

use crate::run::{Frame, Outcome, Run, Thrown};
use crate::syntax::{Arithmetic, Binding, Comparison, Expression, Fields};
use crate::value::{TableId, Value};

/// How many tables may refer to one another for what they lack.
const REFERRALS_MAX: usize = 100;

impl Run<'_> {
    /// One value.
    pub(crate) fn value(&mut self, frame: &Frame<'_>, expression: &Expression) -> Outcome<Value> {
        self.spent += 10;
        Ok(match expression {
            Expression::Nil => Value::Nil,
            Expression::True => Value::Boolean(true),
            Expression::False => Value::Boolean(false),
            Expression::Number(number) => Value::Number(*number),
            Expression::Text(text) => Value::Text(Arc::clone(text)),
            Expression::Variable(place) => self.variable(frame, *place).clone(),
            Expression::Rest => frame
                .rest()
                .next()
                .map(|first| self.stack[first].clone())
                .unwrap_or_default(),
            Expression::Single(inner) => return self.value(frame, inner),
            Expression::Function(function) => self.closure(frame, function),
            Expression::Not(of) => Value::Boolean(!self.value(frame, of)?.is_true()),
            Expression::And(both) => match self.value(frame, &both.0)? {
                left if left.is_true() => return self.value(frame, &both.1),
                left => left,
            },
            Expression::Or(both) => match self.value(frame, &both.0)? {
                left if left.is_true() => left,
                _ => return self.value(frame, &both.1),
            },
            Expression::Global(name, line) => return self.global(name, *line),
            Expression::Index(both, line) => return self.indexed(frame, both, *line),
            Expression::Call(call) => {
                let first = self.stack.len();
                self.invoke(frame, call)?;
                let value = self.stack.get_mut(first).map(std::mem::take);
                self.stack.truncate(first);
                value.unwrap_or_default()
            }
            Expression::Compute(operator, both, line) => {
                return self.computed(frame, *operator, both, *line);
            }
            Expression::Compare(operator, both, line) => {
                return self.compared(frame, *operator, both, *line);
            }
            Expression::Negate(of, line) => return self.negated(frame, of, *line),
            Expression::Length(of, line) => return self.length(frame, of, *line),
            Expression::Join(parts, line) => return self.joined(frame, parts, *line),
            Expression::Table(fields) => return self.table(frame, fields),
        })
    }

    /// Puts values on the stack, all of the last one's if it gives several.
    pub(crate) fn values(&mut self, frame: &Frame<'_>, expressions: &[Expression]) -> Outcome<()> {
        let Some((last, before)) = expressions.split_last() else {
            return Ok(());
        };
        for expression in before {
            let value = self.value(frame, expression)?;
            self.stack.push(value);
        }
        match last {
            Expression::Call(call) => self.invoke(frame, call),
            Expression::Rest => {
                self.take(frame.rest().len() * size_of::<Value>())?;
                self.stack.extend_from_within(frame.rest());
                Ok(())
            }
            _ => {
                let value = self.value(frame, last)?;
                self.stack.push(value);
                Ok(())
            }
        }
    }

    fn global(&mut self, name: &Arc<[u8]>, line: u32) -> Outcome<Value> {
        match self.heap.table(self.globals).get_text(name) {
            Value::Nil => {
                self.line = line;
                let globals = Value::Table(self.globals);
                self.index(&globals, &Value::Text(Arc::clone(name)), line)
            }
            value => Ok(value),
        }
    }

    fn indexed(
        &mut self,
        frame: &Frame<'_>,
        both: &(Expression, Expression),
        line: u32,
    ) -> Outcome<Value> {
        let of = self.value(frame, &both.0)?;
        let key = self.value(frame, &both.1)?;
        self.get(frame, (&of, &both.0), &key, line)
    }

    #[inline(never)]
    fn table(&mut self, frame: &Frame<'_>, fields: &Fields) -> Outcome<Value> {
        let id = self.heap.new_table();
        for (key, value) in &fields.keyed {
            let key = self.value(frame, key)?;
            let value = self.value(frame, value)?;
            self.count_text(&key);
            if !self.heap.set(id, &key, value) {
                return Err(self.error(fields.line, no_key(&key)));
            }
        }
        let begin = self.stack.len();
        self.values(frame, &fields.listed)?;
        let listed = self.stack.split_off(begin);
        self.take(listed.len() * size_of::<Value>())?;
        self.heap.table_mut(id).fill(listed);
        Ok(Value::Table(id))
    }

    // Errors that name what was wrong.

    /// What a script calls the value of an expression.
    pub(crate) fn name_of(&self, frame: &Frame<'_>, expression: &Expression) -> Option<String> {
        let (kind, name) = match expression {
            Expression::Variable(Binding::Local(local)) => {
                ("local", &frame.function.locals[usize::from(*local)])
            }
            Expression::Variable(Binding::Shared(shared)) => {
                ("upvalue", &frame.function.shares[usize::from(*shared)].name)
            }
            Expression::Global(name, _) => ("global", name),
            Expression::Index(both, _) => match &both.1 {
                Expression::Text(name) => ("field", name),
                _ => return None,
            },
            Expression::Single(inner) => return self.name_of(frame, inner),
            _ => return None,
        };
        Some(format!("{kind} '{}'", String::from_utf8_lossy(name)))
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

    /// Counts the work to look at all of a text: to find it in a table, or to compare it.
    pub(crate) fn count_text(&mut self, value: &Value) {
        if let Value::Text(text) = value {
            self.spent += text.len() as u64 / 2;
        }
    }

    // Tables and what they say about themselves.

    /// What a value's metatable has under a name.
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

    /// `of[key]`, where `of` is the value of an expression.
    pub(crate) fn get(
        &mut self,
        frame: &Frame<'_>,
        (of, expression): (&Value, &Expression),
        key: &Value,
        line: u32,
    ) -> Outcome<Value> {
        if let Value::Table(id) = of {
            self.count_text(key);
            let table = self.heap.table(*id);
            let value = table.get(key);
            if value != Value::Nil || table.metatable.is_none() {
                return Ok(value);
            }
        } else if self.metatable(of).is_none() {
            let name = self.name_of(frame, expression);
            return Err(self.wrong("index", of, name, line));
        }
        self.index(of, key, line)
    }

    /// `of[key]`.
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
                    return self.ask(&function, &[of, key.clone()], line);
                }
                next => of = next,
            }
        }
        Err(self.error(line, "loop in gettable"))
    }

    /// Calls a function of a metatable, from a line of the script.
    fn ask(&mut self, function: &Value, arguments: &[Value], line: u32) -> Outcome<Value> {
        let first = self.stack.len();
        self.stack.extend_from_slice(arguments);
        self.line = line;
        self.is_method = false;
        self.call(function, first)?;
        let value = self.stack.get_mut(first).map(std::mem::take);
        self.stack.truncate(first);
        Ok(value.unwrap_or_default())
    }

    /// `of[key] = value`, where `of` is the value of an expression.
    pub(crate) fn put(
        &mut self,
        frame: &Frame<'_>,
        (of, expression): (&Value, &Expression),
        key: &Value,
        value: Value,
        line: u32,
    ) -> Outcome<()> {
        if !matches!(of, Value::Table(_)) && self.metatable(of).is_none() {
            let name = self.name_of(frame, expression);
            return Err(self.wrong("index", of, name, line));
        }
        self.set(of, key, value, line)
    }

    /// `of[key] = value`.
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
                        .ask(&function, &[of, key.clone(), value], line)
                        .map(drop);
                }
                next => of = next,
            }
        }
        Err(self.error(line, "loop in settable"))
    }

    /// Puts a value into a table, whatever its metatable says.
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

    // Operators.

    fn computed(
        &mut self,
        frame: &Frame<'_>,
        operator: Arithmetic,
        both: &(Expression, Expression),
        line: u32,
    ) -> Outcome<Value> {
        let left = self.value(frame, &both.0)?;
        let right = self.value(frame, &both.1)?;
        if let (Value::Number(left), Value::Number(right)) = (&left, &right) {
            return Ok(Value::Number(compute(operator, *left, *right)));
        }
        self.compute_others(frame, operator, both, (&left, &right), line)
    }

    #[inline(never)]
    fn compute_others(
        &mut self,
        frame: &Frame<'_>,
        operator: Arithmetic,
        both: &(Expression, Expression),
        (left, right): (&Value, &Value),
        line: u32,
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
        if let Some(value) = self.ask_either(name, left, right, line)? {
            return Ok(value);
        }
        let (culprit, expression) = match numbers.0 {
            None => (left, &both.0),
            Some(_) => (right, &both.1),
        };
        let name = self.name_of(frame, expression);
        Err(self.wrong("perform arithmetic on", culprit, name, line))
    }

    /// Has the metatable of one of two values say what comes out of them.
    fn ask_either(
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
        self.ask(&function, &[left.clone(), right.clone()], line)
            .map(Some)
    }

    fn negated(&mut self, frame: &Frame<'_>, of: &Expression, line: u32) -> Outcome<Value> {
        let value = self.value(frame, of)?;
        if let Some(number) = value.to_number() {
            return Ok(Value::Number(-number));
        }
        match self.ask_either("__unm", &value, &value, line)? {
            Some(value) => Ok(value),
            None => {
                let name = self.name_of(frame, of);
                Err(self.wrong("perform arithmetic on", &value, name, line))
            }
        }
    }

    fn length(&mut self, frame: &Frame<'_>, of: &Expression, line: u32) -> Outcome<Value> {
        match self.value(frame, of)? {
            Value::Text(text) => Ok(text.len().into()),
            Value::Table(id) => Ok(self.heap.table(id).len().into()),
            other => {
                let name = self.name_of(frame, of);
                Err(self.wrong("get length of", &other, name, line))
            }
        }
    }

    fn joined(&mut self, frame: &Frame<'_>, parts: &[Expression], line: u32) -> Outcome<Value> {
        let begin = self.stack.len();
        for part in parts {
            let value = self.value(frame, part)?;
            self.stack.push(value);
        }
        let mut values = self.stack.split_off(begin);
        let is_text = |value: &Value| matches!(value, Value::Text(_) | Value::Number(_));
        if values.iter().all(is_text) {
            return self.join(&values);
        }
        // From the right, as far as strings go at once.
        let mut right = values.pop().unwrap_or_default();
        while let Some(left) = values.pop() {
            right = if is_text(&left) && is_text(&right) {
                self.join(&[left, right])?
            } else if let Some(value) = self.ask_either("__concat", &left, &right, line)? {
                value
            } else {
                let (culprit, place) = match is_text(&left) {
                    true => (&right, values.len() + 1),
                    false => (&left, values.len()),
                };
                let name = self.name_of(frame, &parts[place]);
                return Err(self.wrong("concatenate", culprit, name, line));
            };
        }
        Ok(right)
    }

    fn join(&mut self, values: &[Value]) -> Outcome<Value> {
        let len = |value: &Value| match value {
            Value::Text(text) => text.len(),
            _ => 0,
        };
        self.take(values.iter().map(len).sum())?;
        let mut bytes = Vec::new();
        for value in values {
            match value {
                Value::Text(text) => bytes.extend_from_slice(text),
                other => bytes.extend_from_slice(&other.to_text().unwrap_or_default()),
            }
        }
        Ok(Value::Text(bytes.into()))
    }

    fn compared(
        &mut self,
        frame: &Frame<'_>,
        operator: Comparison,
        both: &(Expression, Expression),
        line: u32,
    ) -> Outcome<Value> {
        let left = self.value(frame, &both.0)?;
        let right = self.value(frame, &both.1)?;
        let is_so = match operator {
            Comparison::Equal => self.is_equal(&left, &right, line)?,
            Comparison::Unequal => !self.is_equal(&left, &right, line)?,
            Comparison::Less => self.is_less(&left, &right, line)?,
            Comparison::Greater => self.is_less(&right, &left, line)?,
            Comparison::LessOrEqual => self.is_at_most(&left, &right, line)?,
            Comparison::GreaterOrEqual => self.is_at_most(&right, &left, line)?,
        };
        Ok(Value::Boolean(is_so))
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
        let is_equal = self.ask_both("__eq", left, right, line)?;
        Ok(is_equal.is_some_and(|value| value.is_true()))
    }

    /// Has the metatables of two values say how they compare, if both say it in the same way.
    fn ask_both(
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
        self.ask(&function, &[left.clone(), right.clone()], line)
            .map(Some)
    }

    /// Whether a value comes before another.
    pub(crate) fn is_less(&mut self, left: &Value, right: &Value, line: u32) -> Outcome<bool> {
        match (left, right) {
            (Value::Number(left), Value::Number(right)) => Ok(left < right),
            (Value::Text(_), Value::Text(_)) => {
                self.count_text(left);
                Ok(left.to_text() < right.to_text())
            }
            _ => match self.ask_both("__lt", left, right, line)? {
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
        if let Some(value) = self.ask_both("__le", left, right, line)? {
            return Ok(value.is_true());
        }
        match self.ask_both("__lt", right, left, line)? {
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

/// Said where a script wants to change what all scripts share.
pub(crate) const READ_ONLY: &str = "Attempt to modify a readonly table";

fn no_key(key: &Value) -> &'static str {
    match key {
        Value::Nil => "table index is nil",
        _ => "table index is NaN",
    }
}

fn compute(operator: Arithmetic, left: f64, right: f64) -> f64 {
    match operator {
        Arithmetic::Add => left + right,
        Arithmetic::Subtract => left - right,
        Arithmetic::Multiply => left * right,
        Arithmetic::Divide => left / right,
        Arithmetic::Modulo => left - (left / right).floor() * right,
        // The system's may differ in the last digit from machine to machine.
        Arithmetic::Power => libm::pow(left, right),
    }
}
