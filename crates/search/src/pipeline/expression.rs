//! The expressions of APPLY and FILTER, parsed by precedence climbing.
//!
//! An operand of the wrong type gives null, not an error. Text that spells a number counts as that number
//! wherever it meets one, since a hash stores only text.

use std::cmp::Ordering;

use super::columns::Columns;
use super::functions::Function;
use crate::error::{Result, check_limit};
use crate::limits::{OPERANDS_MAX, UNSLICED_UNITS_MAX};
use crate::query::Parameters;
use crate::syntax::{Scanner, number, parse, unescape, unescape_punctuation};
use crate::text::is_word_byte;
use crate::value::Value;

type Operator = fn(&Value, &Value) -> Value;

/// `!` binds more loosely than a comparison, as in Redis.
const NOT_PRECEDENCE: u8 = 3;
const POWER_PRECEDENCE: u8 = 6;
/// Each operator's token, precedence and function. `<=` must come before `<`, and so on for other prefixes.
const OPERATORS: &[(&str, u8, Operator)] = &[
    ("||", 1, |a, b| (a.is_true() || b.is_true()).into()),
    ("&&", 2, |a, b| (a.is_true() && b.is_true()).into()),
    ("==", 3, |a, b| holds(a, b, Ordering::is_eq).into()),
    ("!=", 3, |a, b| (!holds(a, b, Ordering::is_eq)).into()),
    ("<=", 3, |a, b| holds(a, b, Ordering::is_le).into()),
    (">=", 3, |a, b| holds(a, b, Ordering::is_ge).into()),
    ("<", 3, |a, b| holds(a, b, Ordering::is_lt).into()),
    (">", 3, |a, b| holds(a, b, Ordering::is_gt).into()),
    ("+", 4, |a, b| calculate(a, b, |a, b| a + b)),
    ("-", 4, |a, b| calculate(a, b, |a, b| a - b)),
    ("*", 5, |a, b| calculate(a, b, |a, b| a * b)),
    ("/", 5, |a, b| calculate(a, b, |a, b| a / b)),
    ("%", 5, |a, b| calculate(a, b, |a, b| a % b)),
    ("^", POWER_PRECEDENCE, |a, b| calculate(a, b, libm::pow)),
];

#[derive(Clone, Debug)]
pub(crate) enum Expression {
    Constant(Value),
    Column(usize),
    Not(Box<Self>),
    Negative(Box<Self>),
    /// A binary operation: the operator's symbol, its function, and the two operands.
    Binary(&'static str, Operator, Box<[Self; 2]>),
    Call(Function, Vec<Self>),
}

struct Parser<'a, 'd> {
    scanner: Scanner<'a>,
    columns: &'a mut Columns<'d>,
    parameters: &'a Parameters<'a>,
    operands: usize,
}

impl Expression {
    pub(super) fn parse(
        text: &[u8],
        columns: &mut Columns<'_>,
        parameters: &Parameters<'_>,
    ) -> Result<Self> {
        let mut parser = Parser {
            scanner: Scanner::new(text),
            columns,
            parameters,
            operands: 0,
        };
        let expression = parser.expression(0)?;
        parser.scanner.end()?;
        Ok(expression)
    }

    /// Evaluates the expression on a row. Adds the work to `units`, and fails if they exceed the limit.
    pub(super) fn evaluate(&self, row: &[Value], units: &mut u64) -> Result<Value> {
        let mut evaluate = |operand: &Self| operand.evaluate(row, units).map(Value::into_operand);
        let value = match self {
            Self::Constant(value) => value.clone(),
            Self::Column(column) => row[*column].clone(),
            Self::Not(operand) => (!evaluate(operand)?.is_true()).into(),
            Self::Negative(operand) => evaluate(operand)?.to_number().map(|number| -number).into(),
            Self::Binary(_, operator, operands) => {
                operator(&evaluate(&operands[0])?, &evaluate(&operands[1])?)
            }
            Self::Call(function, arguments) => {
                function.call(&arguments.iter().map(evaluate).collect::<Result<Vec<_>>>()?)?
            }
        };
        *units += value.memory_bytes() as u64;
        check_limit(*units, UNSLICED_UNITS_MAX, "units of work in expressions")?;
        Ok(value)
    }
}

impl Parser<'_, '_> {
    fn expression(&mut self, precedence_min: u8) -> Result<Expression> {
        self.scanner.enter()?;
        let mut left = self.operand()?;
        while let Some(&(token, precedence, operator)) =
            (OPERATORS.iter()).find(|(token, precedence, _)| {
                *precedence >= precedence_min && self.scanner.accept(token)
            })
        {
            // Only `^` is right-associative.
            let right = self.expression(POWER_PRECEDENCE.min(precedence + 1))?;
            left = Expression::Binary(token, operator, Box::new([left, right]));
        }
        self.scanner.leave();
        Ok(left)
    }

    fn operand(&mut self) -> Result<Expression> {
        self.operands += 1;
        check_limit(self.operands, OPERANDS_MAX, "operands in an expression")?;
        Ok(if self.scanner.accept("(") {
            let inner = self.expression(0)?;
            self.scanner.expect(")")?;
            inner
        } else if self.scanner.accept("!") {
            Expression::Not(self.expression(NOT_PRECEDENCE)?.into())
        } else if self.scanner.accept("-") {
            // A minus before a number binds more tightly than `^`, so `-2^2` is 4.
            Expression::Negative(Box::new(match self.scanner.rest() {
                [b'0'..=b'9', ..] => self.literal_or_call()?,
                _ => self.expression(POWER_PRECEDENCE)?,
            }))
        } else if self.scanner.accept("+") {
            self.expression(POWER_PRECEDENCE)?
        } else if self.scanner.accept("@") {
            let name = unescape(self.scanner.take_while(is_word_byte));
            Expression::Column(self.columns.resolve(&name)?)
        } else if self.scanner.accept("$") {
            let name = self.scanner.take_while(is_word_byte);
            Expression::Constant(Value::text(self.parameters.get(name)?))
        } else if let Some(text) = self.scanner.quoted()? {
            Expression::Constant(Value::text(unescape_punctuation(text)))
        } else {
            self.literal_or_call()?
        })
    }

    fn literal_or_call(&mut self) -> Result<Expression> {
        let start = self.scanner;
        let mut word = self
            .scanner
            .take_while(|byte| is_word_byte(byte) || byte == b'.');
        if self.scanner.accept("(") {
            return self.call(word);
        }
        if word.eq_ignore_ascii_case(b"null") {
            return Ok(Expression::Constant(Value::Null));
        }
        let ends_in_exponent = matches!(word.last(), Some(b'e' | b'E'));
        if ends_in_exponent && (self.scanner.accept("-") || self.scanner.accept("+")) {
            let exponent = self.scanner.take_while(is_word_byte);
            word = &start.rest()[..word.len() + 1 + exponent.len()];
        }
        let number = number(word).ok_or_else(|| start.syntax_error())?;
        Ok(Expression::Constant(number.into()))
    }

    fn call(&mut self, name: &[u8]) -> Result<Expression> {
        let mut arguments = Vec::new();
        while !self.scanner.accept(")") {
            if !arguments.is_empty() {
                self.scanner.expect(",")?;
            }
            arguments.push(self.expression(0)?);
        }
        Ok(Expression::Call(
            Function::named(name, arguments.len())?,
            arguments,
        ))
    }
}

fn calculate(one: &Value, other: &Value, operation: fn(f64, f64) -> f64) -> Value {
    let numbers = one.to_number().zip(other.to_number());
    numbers.map(|(one, other)| operation(one, other)).into()
}

/// Whether two values are comparable, and their order passes the test.
fn holds(one: &Value, other: &Value, test: fn(Ordering) -> bool) -> bool {
    let integer = |value: &Value| match value {
        Value::Text(text) => parse::<i128>(text),
        _ => value.long_integer(),
    };
    if matches!(one.operand(), Value::Number(_)) || matches!(other.operand(), Value::Number(_)) {
        if (one.long_integer().or(other.long_integer())).is_some()
            && let Some((one, other)) = integer(one).zip(integer(other))
        {
            return test(one.cmp(&other));
        }
        let numbers = one.to_number().zip(other.to_number());
        return numbers
            .and_then(|(one, other)| one.partial_cmp(&other))
            .is_some_and(test);
    }
    one.is_null() == other.is_null() && test(one.cmp(other))
}
