//! The values of Lua.

use std::sync::Arc;

pub type Text = Arc<[u8]>;

/// A Lua value.
///
/// Tables and functions are referenced by id: they live in the [`Heap`](crate::heap::Heap), and are freed
/// with it.
#[derive(Clone, PartialEq, Default, Debug)]
pub enum Value {
    #[default]
    Nil,
    /// A null that a table can hold, unlike nil: `cjson.null`.
    Null,
    Boolean(bool),
    /// A number. Lua 5.1 has only doubles.
    Number(f64),
    Text(Text),
    Table(TableId),
    /// A Lua function with its upvalues, or a native function with a bound argument.
    Closure(ClosureId),
    /// A function of a library or of the host.
    Native(Native),
    Coroutine(CoroutineId),
    /// In a local variable's slot: the heap cell of a variable that closures capture. No script sees this.
    #[doc(hidden)]
    Shared(SharedId),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TableId(pub(crate) u32);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClosureId(pub(crate) u32);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CoroutineId(pub(crate) u32);

/// The id of a heap cell that holds an upvalue (a variable that closures capture).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SharedId(pub(crate) u32);

/// A function that is not written in Lua.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Native {
    /// A standard library function: the index of its library, and its index in that library.
    Standard(u8, u8),
    /// A host function, by the number that the host gave it.
    Host(u16),
}

impl Value {
    #[must_use]
    pub fn text(bytes: &[u8]) -> Self {
        Self::Text(Arc::from(bytes))
    }

    #[must_use]
    pub fn is_true(&self) -> bool {
        !matches!(self, Value::Nil | Value::Boolean(false))
    }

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

    #[must_use]
    pub fn to_number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Text(text) => crate::number::parse(text),
            _ => None,
        }
    }

    /// Returns the value as a string, formatting a number if necessary.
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
