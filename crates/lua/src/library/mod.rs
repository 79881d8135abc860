//! The standard libraries that scripts can use.

mod base;
mod binary;
mod bits;
mod coroutines;
mod format;
mod json;
mod maths;
mod msgpack;
mod pattern;
mod strings;
mod tables;

use crate::Dialect;
use crate::heap::Heap;
use crate::run::{Run, Thrown};
use crate::value::{Native, TableId, Text, Value};

pub(crate) use base::step;
pub(crate) use coroutines::Coroutines;

type Body = fn(&mut Run<'_>, &Arguments<'_>) -> Result<Results, Failure>;

pub(crate) enum Results {
    None,
    One(Value),
    Many(Vec<Value>),
}

impl<T: Into<Value>> From<T> for Results {
    fn from(value: T) -> Self {
        Self::One(value.into())
    }
}

/// The error that a library function raises.
pub(crate) enum Failure {
    /// A message, which gets the script's position as a prefix.
    Message(String),
    /// A value that is thrown as it is.
    Value(Value),
    /// An error from a function that the library function had called.
    Thrown(Box<Thrown>),
}

impl From<Box<Thrown>> for Failure {
    fn from(thrown: Box<Thrown>) -> Self {
        Self::Thrown(thrown)
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::Message(message)
    }
}

impl From<&str> for Failure {
    fn from(message: &str) -> Self {
        Self::Message(message.to_owned())
    }
}

/// The library settings that a script can change while it runs.
#[derive(Debug)]
pub(crate) struct Settings {
    json: json::Settings,
    chance: maths::Chance,
}

impl Settings {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            json: json::Settings::default(),
            chance: maths::Chance::new(seed),
        }
    }
}

pub(crate) struct Arguments<'a> {
    /// The function's name in error messages.
    pub(crate) name: &'static str,
    /// True for a method call (`a:b()`). Errors then do not count the first argument.
    pub(crate) is_method: bool,
    pub(crate) values: &'a [Value],
}

impl Arguments<'_> {
    fn get(&self, index: usize) -> &Value {
        self.values.get(index).unwrap_or(&Value::Nil)
    }

    fn wrong(&self, index: usize, what: &str) -> Failure {
        match index + usize::from(!self.is_method) {
            0 => format!("calling '{}' on bad self ({what})", self.name).into(),
            index => format!("bad argument #{index} to '{}' ({what})", self.name).into(),
        }
    }

    fn wrong_type(&self, index: usize, expected: &str) -> Failure {
        let got = self.values.get(index).map_or("no value", Value::type_name);
        self.wrong(index, &format!("{expected} expected, got {got}"))
    }

    /// Returns the argument at index `index`, which may be nil but must be present.
    fn any(&self, index: usize) -> Result<&Value, Failure> {
        let value = self.values.get(index);
        value.ok_or_else(|| self.wrong(index, "value expected"))
    }

    fn number(&self, index: usize) -> Result<f64, Failure> {
        let number = self.get(index).to_number();
        number.ok_or_else(|| self.wrong_type(index, "number"))
    }

    /// Returns an argument truncated to an integer, such as an index or a count. Huge values are clamped, so
    /// that the sum and the difference of two still fit.
    fn integer(&self, index: usize) -> Result<i64, Failure> {
        const FAR: f64 = 4e18;
        Ok(self.number(index)?.clamp(-FAR, FAR) as i64)
    }

    fn integer_or(&self, index: usize, default: i64) -> Result<i64, Failure> {
        match self.get(index) {
            Value::Nil => Ok(default),
            _ => self.integer(index),
        }
    }

    fn text(&self, index: usize) -> Result<Text, Failure> {
        let text = self.get(index).to_text();
        text.ok_or_else(|| self.wrong_type(index, "string"))
    }

    fn table(&self, index: usize) -> Result<TableId, Failure> {
        match self.get(index) {
            Value::Table(id) => Ok(*id),
            _ => Err(self.wrong_type(index, "table")),
        }
    }

    fn function(&self, index: usize) -> Result<&Value, Failure> {
        match self.get(index) {
            function @ (Value::Closure(_) | Value::Native(_)) => Ok(function),
            _ => Err(self.wrong_type(index, "function")),
        }
    }
}

/// A library: its name, and its named functions. The functions of the first library are global.
type Library = (&'static str, &'static [(&'static str, Body)]);

/// All libraries. `tostring` shows the indexes of libraries and functions, so new ones go at the end.
const LIBRARIES: &[Library] = &[
    ("_G", base::FUNCTIONS),
    ("string", strings::FUNCTIONS),
    ("table", tables::FUNCTIONS),
    ("math", maths::FUNCTIONS),
    ("bit", bits::FUNCTIONS),
    ("struct", binary::FUNCTIONS),
    ("cjson", json::FUNCTIONS),
    ("cmsgpack", msgpack::FUNCTIONS),
    // Functions without a global name, which scripts get only indirectly, such as iterators.
    ("", HIDDEN),
    ("coroutine", coroutines::FUNCTIONS),
];

const HIDDEN: &[(&str, Body)] = &[
    ("gmatch", strings::next_match),
    ("?", base::no_global),
    ("ipairs", base::next_in_list),
    ("?", coroutines::resume_wrapped),
];

const NEXT_MATCH: Native = Native::Standard(8, 0);
const NO_GLOBAL: Native = Native::Standard(8, 1);
const NEXT_IN_LIST: Native = Native::Standard(8, 2);
const RESUME_WRAPPED: Native = Native::Standard(8, 3);

pub(crate) fn function(library: u8, function: u8) -> (&'static str, Body) {
    LIBRARIES[usize::from(library)].1[usize::from(function)]
}

/// Creates all libraries, and returns the table of global variables. All of it is read-only to scripts.
pub(crate) fn install(heap: &mut Heap, dialect: Dialect, host: &[(&str, &str, Value)]) -> TableId {
    let globals = heap.new_table();
    let mut all = vec![globals];
    for (at, (library, functions)) in LIBRARIES.iter().enumerate() {
        let id = match *library {
            "" => continue,
            "coroutine" if dialect == Dialect::Shallow => continue,
            "_G" => globals,
            _ => heap.new_table(),
        };
        for (index, (name, _)) in functions.iter().enumerate() {
            let native = Native::Standard(at as u8, index as u8);
            heap.set(id, &(*name).into(), Value::Native(native));
        }
        heap.set(globals, &(*library).into(), Value::Table(id));
        all.push(id);
    }
    heap.set(globals, &"_VERSION".into(), "Lua 5.1".into());
    let constants = [
        ("math", "pi", Value::Number(std::f64::consts::PI)),
        ("math", "huge", Value::Number(f64::INFINITY)),
        ("cjson", "null", Value::Null),
        ("cjson", "_NAME", "cjson".into()),
        ("cjson", "_VERSION", "2.1.0".into()),
        ("cmsgpack", "_NAME", "cmsgpack".into()),
        ("cmsgpack", "_VERSION", "lua-cmsgpack 0.4.0".into()),
    ];
    for (library, name, value) in constants.iter().chain(host) {
        let id = match heap.table(globals).get_text(library.as_bytes()) {
            Value::Table(id) => id,
            _ => {
                let id = heap.new_table();
                heap.set(globals, &(*library).into(), Value::Table(id));
                all.push(id);
                id
            }
        };
        heap.set(id, &(*name).into(), value.clone());
    }
    let strings = heap.table(globals).get_text(b"string");
    let of_texts = heap.new_table();
    heap.set(of_texts, &"__index".into(), strings);
    heap.text_metatable = Some(of_texts);
    let of_globals = heap.new_table();
    heap.set(of_globals, &"__index".into(), Value::Native(NO_GLOBAL));
    heap.table_mut(globals).metatable = Some(of_globals);
    for id in all.into_iter().chain([of_texts, of_globals]) {
        heap.table_mut(id).is_fixed = true;
    }
    globals
}
