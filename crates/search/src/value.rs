//! The values in the rows of a result, with their order, their text, and their form in a partial result.
//!
//! | tag 1 | then |
//! |---|---|
//! | 0, null | nothing |
//! | 1, number | the bits of a double, 8 |
//! | 2, text | a block |
//! | 3, list | a varint count, and that many values |
//! | 4, JSON | a block with its text, and a null, a number or a text |

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use kvorum_base::Reader;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_resp::Replies;

use crate::error::Result;
use crate::syntax;

/// Redis prints computed numbers with this precision, and clients' tests compare the text.
const SIGNIFICANT_DIGITS: usize = 12;
/// The overhead of a reference-counted allocation: its counts, and the allocator's rounding.
pub(crate) const ALLOCATION_BYTES: usize = 24;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Value {
    Number(Number),
    Text(Arc<[u8]>),
    /// A list of values, none of which is a list.
    List(Arc<[Value]>),
    Json(Arc<Json>),
    Null,
}

/// A JSON array or long integer: its exact text, and the simpler value that expressions compute with.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Json {
    /// The value that expressions and sorts use in place of the JSON text: a null, a number or a text.
    operand: Value,
    text: Box<[u8]>,
}

/// A double, encoded as an integer that sorts in the same order. Both zeros are equal, and so are all NaNs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Number(u64);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Row {
    /// The document's key; empty if the row is the result of a GROUPBY.
    pub(crate) key: Vec<u8>,
    /// The row's position after the latest sort or grouping, or 0 if none ran. Later sorts break ties by it.
    pub(crate) rank: usize,
    pub(crate) values: Vec<Value>,
}

impl Number {
    const SIGN: u64 = 1 << 63;

    pub(crate) fn new(number: f64) -> Self {
        // Adding zero turns -0 into 0.
        let bits = if number.is_nan() {
            f64::NAN.abs()
        } else {
            number + 0.0
        }
        .to_bits();
        Self(if bits < Self::SIGN {
            bits | Self::SIGN
        } else {
            !bits
        })
    }

    pub(crate) fn get(self) -> f64 {
        f64::from_bits(if self.0 < Self::SIGN {
            !self.0
        } else {
            self.0 ^ Self::SIGN
        })
    }

    /// The inverse of [`Self::ordered_bytes`], read as a big-endian integer.
    pub(crate) fn from_ordered(integer: u64) -> Self {
        Self(integer)
    }

    pub(crate) fn ordered_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }
}

impl Value {
    pub(crate) fn text(bytes: impl AsRef<[u8]>) -> Self {
        Self::Text(bytes.as_ref().into())
    }

    pub(crate) fn json(operand: Self, text: &[u8]) -> Self {
        let text = text.into();
        Self::Json(Json { operand, text }.into())
    }

    /// Returns the value that sorts and expressions use. It differs from `self` only for a JSON value.
    pub(crate) fn operand(&self) -> &Self {
        match self {
            Self::Json(json) => &json.operand,
            plain => plain,
        }
    }

    /// Like [`Self::operand`], but a JSON integer too long for a double also keeps its exact digits.
    pub(crate) fn into_operand(self) -> Self {
        match (self.long_integer(), self) {
            (Some(id), json) => Self::json(json.operand().clone(), id.to_string().as_bytes()),
            (None, Self::Json(json)) => json.operand.clone(),
            (None, plain) => plain,
        }
    }

    /// Returns the exact value of a JSON integer that is too long for a double; `None` for any other value.
    pub(crate) fn long_integer(&self) -> Option<i128> {
        let Self::Json(json) = self else {
            return None;
        };
        let is_long = matches!(json.operand, Self::Number(number) if is_long(number.get()));
        let mut items = json.text.split(|byte| b"[,]".contains(byte));
        syntax::parse(items.find(|item| is_long && !item.is_empty())?)
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(crate) fn is_true(&self) -> bool {
        match self {
            Self::Number(number) => number.get() != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(list) => !list.is_empty(),
            Self::Json(json) => json.operand.is_true(),
            Self::Null => false,
        }
    }

    pub(crate) fn to_number(&self) -> Option<f64> {
        match self.operand() {
            Self::Number(number) => Some(number.get()),
            Self::Text(text) => syntax::number(text),
            _ => None,
        }
    }

    pub(crate) fn to_bytes(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Number(number) => Some(format_number(number.get()).into_bytes().into()),
            Self::Text(text) => Some(Cow::Borrowed(text)),
            Self::Json(json) => Some(Cow::Borrowed(&json.text)),
            _ => None,
        }
    }

    pub(crate) fn elements(&self) -> &[Self] {
        match self {
            Self::List(list) => list,
            single => std::slice::from_ref(single),
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Text(text) => ALLOCATION_BYTES + text.len(),
                Self::List(list) => memory_bytes(list),
                Self::Json(json) => {
                    2 * ALLOCATION_BYTES + json.text.len() + json.operand.memory_bytes()
                }
                _ => 0,
            }
    }

    pub(crate) fn reply(&self, replies: &mut Replies<'_>) {
        if let Self::List(list) = self {
            replies.array(list.len());
            list.iter().for_each(|element| element.reply(replies));
        } else {
            replies.bulk_or_null(self.to_bytes().as_deref());
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.push(0),
            Self::Number(number) => {
                out.push(1);
                out.extend(number.get().to_le_bytes());
            }
            Self::Text(text) => {
                out.push(2);
                put_block(out, text);
            }
            Self::List(list) => {
                out.push(3);
                put_varint(out, list.len() as u64);
                list.iter().for_each(|element| element.encode(out));
            }
            Self::Json(json) => {
                out.push(4);
                put_block(out, &json.text);
                json.operand.encode(out);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self> {
        if reader.rest().first() != Some(&3) {
            return Self::decode_element(reader);
        }
        reader.u8("list")?;
        let elements = (0..reader.varint("list")?).map(|_| Self::decode_element(reader));
        elements.collect::<Result<_>>().map(Self::List)
    }

    fn decode_element(reader: &mut Reader<'_>) -> Result<Self> {
        if reader.rest().first() != Some(&4) {
            return Self::decode_plain(reader);
        }
        reader.u8("JSON")?;
        let text = reader.block("JSON")?;
        Ok(Self::json(Self::decode_plain(reader)?, text))
    }

    fn decode_plain(reader: &mut Reader<'_>) -> Result<Self> {
        match reader.u8("value")? {
            0 => Ok(Self::Null),
            1 => Ok(f64::from_bits(reader.u64("number")?).into()),
            2 => Ok(Self::text(reader.block("text")?)),
            _ => Err(reader.malformed("value").into()),
        }
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Self::Number(Number::new(number))
    }
}

impl From<bool> for Value {
    fn from(truth: bool) -> Self {
        f64::from(truth).into()
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl Row {
    pub(crate) fn of_nulls(width: usize) -> Self {
        Self {
            key: Vec::new(),
            rank: 0,
            values: vec![Value::Null; width],
        }
    }

    /// Orders two rows whose sort keys are equal: by their previous position, and then by document key.
    pub(crate) fn break_tie(&self, other: &Self) -> Ordering {
        (self.rank.cmp(&other.rank)).then_with(|| compare_keys(&self.key, &other.key))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.key.len() + memory_bytes(&self.values)
    }

    /// Encodes the row's key and values, but not `rank`, which is set only after merging all shards' rows.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_block(out, &self.key);
        self.values.iter().for_each(|value| value.encode(out));
    }

    pub(crate) fn decode(reader: &mut Reader<'_>, width: usize) -> Result<Self> {
        Ok(Self {
            key: reader.block("key")?.to_vec(),
            rank: 0,
            values: decode_values(reader, width)?,
        })
    }
}

/// Returns whether a double is so large that several integers round to it.
pub(crate) fn is_long(number: f64) -> bool {
    number.abs() >= (1_u64 << f64::MANTISSA_DIGITS) as f64
}

/// The order of keys in results. Shorter keys come first, so `doc:9` precedes `doc:10`.
pub(crate) fn compare_keys(one: &[u8], other: &[u8]) -> Ordering {
    (one.len(), one).cmp(&(other.len(), other))
}

pub(crate) fn decode_values(reader: &mut Reader<'_>, count: usize) -> Result<Vec<Value>> {
    (0..count).map(|_| Value::decode(reader)).collect()
}

pub(crate) fn add_count(sum: &mut u64, reader: &mut Reader<'_>) -> Result<()> {
    *sum = sum.saturating_add(reader.varint("count")?);
    Ok(())
}

pub(crate) fn memory_bytes(values: &[Value]) -> usize {
    ALLOCATION_BYTES + values.iter().map(Value::memory_bytes).sum::<usize>()
}

/// Prints an integer in full, and any other number like C's `%.12g`.
pub(crate) fn format_number(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", SIGNIFICANT_DIGITS - 1);
    let Some((digits, exponent)) = scientific.split_once('e') else {
        return scientific.to_lowercase();
    };
    let exponent: i32 = exponent.parse().expect("a printed exponent");
    if (-4..SIGNIFICANT_DIGITS as i32).contains(&exponent) {
        return scientific
            .parse::<f64>()
            .expect("a printed number")
            .to_string();
    }
    format!(
        "{}e{exponent:+03}",
        digits.trim_end_matches('0').trim_end_matches('.')
    )
}
