//! What a script computes with.

use std::sync::Arc;

/// The bytes of a string.
pub type Text = Arc<[u8]>;

/// Any value.
///
/// Tables and functions are known by numbers: they lie in the [`Heap`](crate::heap::Heap) and all go with it.
#[derive(Clone, PartialEq, Default, Debug)]
pub enum Value {
    /// Nothing.
    #[default]
    Nil,
    /// What stands for nothing where a table cannot hold that, such as in JSON.
    Null,
    /// A truth value.
    Boolean(bool),
    /// A number. There are no others than these.
    Number(f64),
    /// A string of any bytes.
    Text(Text),
    /// A table.
    Table(TableId),
    /// A function of the script.
    Closure(ClosureId),
    /// A function of a library.
    Native(Native),
    /// A coroutine.
    Coroutine(CoroutineId),
    /// In the place of a local variable: where it is, since functions share it. No script sees this.
    #[doc(hidden)]
    Shared(SharedId),
}

/// The number of a table.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TableId(pub(crate) u32);

/// The number of a function of the script.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClosureId(pub(crate) u32);

/// The number of a coroutine.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CoroutineId(pub(crate) u32);

/// The number of a variable that functions share.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SharedId(pub(crate) u32);

/// A function that is not written in Lua.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Native {
    /// One of the libraries here: which library, and which function of it.
    Standard(u8, u8),
    /// One of the host, by the number that it gave.
    Host(u16),
}

impl Value {
    /// A string.
    #[must_use]
    pub fn text(bytes: &[u8]) -> Self {
        Self::Text(Arc::from(bytes))
    }

    /// Whether a condition takes it for true: all but nil and false.
    #[must_use]
    pub fn is_true(&self) -> bool {
        !matches!(self, Value::Nil | Value::Boolean(false))
    }

    /// The name of its type.
    #[must_use]
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Nil => "nil",
            Value::Null => "userdata",
            Value::Boolean(_) => "boolean",
            Value::Number(_) => "number",
            Value::Text(_) => "string",
            Value::Table(_) => "table",
            Value::Coroutine(_) => "thread",
            Value::Closure(_) | Value::Native(_) | Value::Shared(_) => "function",
        }
    }

    /// The number that it is, or is the text of.
    #[must_use]
    pub fn to_number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Text(text) => crate::number::parse(text),
            _ => None,
        }
    }

    /// The string that it is, or that its number is written as.
    #[must_use]
    pub fn to_text(&self) -> Option<Text> {
        match self {
            Value::Text(text) => Some(Arc::clone(text)),
            Value::Number(number) => Some(Arc::from(crate::number::text_of(*number).as_bytes())),
            _ => None,
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::text(text.as_bytes())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::text(text.as_bytes())
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Self::Number(number)
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Boolean(value)
    }
}

impl From<usize> for Value {
    fn from(count: usize) -> Self {
        Self::Number(count as f64)
    }
}
