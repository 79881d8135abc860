//! FILTER of FT.CREATE: an expression that decides which keys are documents.
//!
//! It differs from an aggregation's in what a missing field means, as in Redis. A comparison with one is
//! false, also by `!=`. Any other use but `exists`, `case`, `&&` and `||` leaves the key out.
//! A JSON null counts as missing.

use super::columns::{Columns, Source};
use super::expression::Expression;
use crate::definition::{Definition, FieldType, Identifier};
use crate::error::Result;
use crate::limits::DOCUMENT_SELECTED_BYTES_MAX;
use crate::query::Parameters;
use crate::stored::{Content, Item};
use crate::value::Value;

#[derive(Clone, Debug)]
pub(crate) struct Filter {
    expression: Expression,
    /// The source of the value for each column that the expression reads.
    inputs: Vec<Input>,
}

#[derive(Clone, Debug)]
enum Input {
    Unused,
    Key,
    Stored {
        identifier: Identifier,
        is_numeric: bool,
    },
}

impl Filter {
    pub(crate) fn parse(text: &[u8], definition: &Definition) -> Result<Self> {
        let mut columns = Columns::new(Some(definition));
        // Act as if `LOAD *` was given, so that the expression may name fields outside the schema.
        columns.load_all()?;
        let expression = Expression::parse(text, &mut columns, &Parameters::default())?;
        let inputs = columns.into_list().into_iter().map(|column| {
            let (identifier, is_numeric) = match column.source {
                Source::Key => return Input::Key,
                Source::Stored(identifier) => (identifier, false),
                Source::Field(field) => {
                    let field = &definition.fields()[field];
                    let is_numeric = field.kind() == FieldType::Numeric;
                    (field.identifier().clone(), is_numeric)
                }
                _ => return Input::Unused,
            };
            Input::Stored {
                identifier,
                is_numeric,
            }
        });
        Ok(Self {
            expression,
            inputs: inputs.collect(),
        })
    }

    /// Whether a key passes the filter; false if its fields are too large. Adds the work done to `units`.
    pub(crate) fn admits(&self, content: &Content<'_>, units: &mut u64) -> bool {
        let mut room = DOCUMENT_SELECTED_BYTES_MAX;
        let row = self.inputs.iter().map(|input| {
            let value = input.read(content)?;
            *units += value.memory_bytes() as u64;
            room = room.checked_sub(value.memory_bytes())?;
            Some(value)
        });
        let row: Option<Vec<Value>> = row.collect();
        row.and_then(|row| evaluate(&self.expression, &row, units))
            .is_some_and(|value| value.is_true())
    }
}

impl Input {
    fn read(&self, content: &Content<'_>) -> Option<Value> {
        Some(match self {
            Self::Unused => Value::Null,
            Self::Key => Value::text(content.stored().key),
            Self::Stored {
                identifier,
                is_numeric,
            } => {
                let items = content.select(identifier).ok()?;
                let value = items.first().map(|item| match item {
                    Item::Bytes(_) if *is_numeric && let Some(number) = item.to_number() => {
                        number.into()
                    }
                    _ => item.to_operand(),
                });
                value.into()
            }
        })
    }
}

/// Evaluates part of an index's FILTER. A result of `None` makes the whole filter reject the key.
fn evaluate(expression: &Expression, row: &[Value], units: &mut u64) -> Option<Value> {
    let is_missing =
        |operand: &Expression| matches!(operand, Expression::Column(at) if row[*at].is_null());
    let mut truth = |operand| evaluate(operand, row, units).map(|value| value.is_true());
    match expression {
        Expression::Not(operand) if !is_missing(operand) => Some((!truth(operand)?).into()),
        Expression::Binary("&&", _, both) => Some((truth(&both[0])? && truth(&both[1])?).into()),
        Expression::Binary("||", _, both) => Some((truth(&both[0])? || truth(&both[1])?).into()),
        Expression::Binary("==" | "!=" | "<" | "<=" | ">" | ">=", operator, both) => {
            let [one, other] = both.each_ref().map(|side| evaluate(side, row, units));
            let holds = operator(&one?, &other?).is_true();
            Some((holds && !both.iter().any(is_missing)).into())
        }
        Expression::Column(_) | Expression::Constant(_) => expression.evaluate(row, units).ok(),
        Expression::Not(_) => None,
        // Arithmetic and functions give null for an operand that is missing or of the wrong type.
        _ => (expression.evaluate(row, units).ok()).filter(|value| !value.is_null()),
    }
}
