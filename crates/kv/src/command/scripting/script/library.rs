//! Function libraries: Lua text with a name in its first line, which registers functions when it runs.
//!
//! A library cannot call commands while it registers, so its functions do not depend on keys.

use std::collections::BTreeMap;

use kvorum_lua::{Heap, HostCall, Native, Script, TableId, Value};

use super::calls::{FUNCTIONS, error};
use super::{Form, limits, thrown};
use crate::command::scripting::scripts::TOO_LONG;
use crate::limits::SCRIPT_TEXT_BYTES_MAX;
use crate::state::Keyspace;

/// The entry of the table `redis` that only libraries have.
pub(super) const REGISTER: (&str, &str, Value) = (
    "redis",
    "register_function",
    Value::Native(Native::Host(FUNCTIONS.len() as u16)),
);

/// The flags of functions, in the order of their bits. Only `no-writes` has an effect here.
pub(crate) const FLAGS: [&str; 5] = [
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];

const WRONG_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and \
    must be at least one character long";

#[derive(Clone, Debug)]
pub(crate) struct Function {
    pub(crate) name: String,
    pub(crate) description: Option<Vec<u8>>,
    pub(crate) flags: u8,
}

impl Function {
    pub(crate) fn only_reads(&self) -> bool {
        self.flags & 1 != 0
    }
}

/// The functions that a running library has registered, by their names in lower case.
#[derive(Default)]
pub(super) struct Registry(BTreeMap<String, (Function, Value)>);

impl Registry {
    /// Handles a `redis.*` call from a library's top-level code, which may only log and register functions.
    pub(super) fn call(&mut self, call: &mut HostCall<'_>) -> Result<Value, Value> {
        let done = match FUNCTIONS.get(usize::from(call.function)) {
            Some(&"log") => Ok(()),
            Some(name) => Err(format!("redis.{name} can only be called inside a function")),
            None => self
                .register(call.arguments, call.heap)
                .map_err(str::to_owned),
        };
        // Count the work of copying the function's name and description.
        let texts = |value: &Value| value.to_text().map_or(0, |text| text.len());
        let bytes: usize = match call.arguments {
            [Value::Table(id)] => call
                .heap
                .table(*id)
                .pairs()
                .map(|(_, value)| 64 + texts(value))
                .sum(),
            all => all.iter().map(texts).sum(),
        };
        call.heap.take(bytes);
        *call.spent += 500 + bytes as u64;
        done.map(|()| Value::Nil)
            .map_err(|text| error(&text, call.heap))
    }

    pub(super) fn callback(mut self, function: &Function) -> Value {
        let found = self.0.remove(&function.name.to_ascii_lowercase());
        found.map_or(Value::Nil, |(_, callback)| callback)
    }

    fn register(&mut self, arguments: &[Value], heap: &Heap) -> Result<(), &'static str> {
        let (function, callback) = match arguments {
            [Value::Table(id)] => named(*id, heap)?,
            [_] => {
                return Err(
                    "calling redis.register_function with a single argument is only applicable to Lua table \
                    (representing named arguments).",
                );
            }
            [name, callback] => {
                let name = name
                    .to_text()
                    .ok_or("first argument to redis.register_function must be a string")?;
                let callback = callable(callback)
                    .ok_or("second argument to redis.register_function must be a function")?;
                (function(&name, None, 0)?, callback)
            }
            _ => return Err("wrong number of arguments to redis.register_function"),
        };
        let name = function.name.to_ascii_lowercase();
        if self.0.contains_key(&name) {
            return Err("Function already exists in the library");
        }
        self.0.insert(name, (function, callback));
        Ok(())
    }
}

fn callable(value: &Value) -> Option<Value> {
    matches!(value, Value::Closure(_) | Value::Native(_)).then(|| value.clone())
}

fn checked_name(name: &[u8]) -> Result<String, &'static str> {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    match !name.is_empty() && name.iter().all(is_letter) {
        true => Ok(String::from_utf8_lossy(name).into_owned()),
        false => Err(WRONG_NAME),
    }
}

fn function(name: &[u8], description: Option<&[u8]>, flags: u8) -> Result<Function, &'static str> {
    Ok(Function {
        name: checked_name(name)?,
        description: description.map(<[u8]>::to_vec),
        flags,
    })
}

/// Parses the table form of `redis.register_function`'s arguments. Returns the function and its callback.
fn named(id: TableId, heap: &Heap) -> Result<(Function, Value), &'static str> {
    let (mut name, mut description, mut callback, mut flags) = (None, None, None, 0);
    for (key, value) in heap.table(id).pairs() {
        match &key.to_text().unwrap_or_default().to_ascii_lowercase()[..] {
            b"function_name" => {
                let wrong =
                    "function_name argument given to redis.register_function must be a string";
                name = Some(value.to_text().ok_or(wrong)?);
            }
            b"description" => {
                let wrong =
                    "description argument given to redis.register_function must be a string";
                description = Some(value.to_text().ok_or(wrong)?);
            }
            b"callback" => {
                let wrong = "callback argument given to redis.register_function must be a function";
                callback = Some(callable(value).ok_or(wrong)?);
            }
            b"flags" => flags = flags_in(value, heap)?,
            _ => return Err("unknown argument given to redis.register_function"),
        }
    }
    let name = name.ok_or("redis.register_function must get a function name argument")?;
    let callback = callback.ok_or("redis.register_function must get a callback argument")?;
    Ok((function(&name, description.as_deref(), flags)?, callback))
}

fn flags_in(list: &Value, heap: &Heap) -> Result<u8, &'static str> {
    /// The most flags that are read. The rest is ignored, to bound the work for each function registered.
    const LISTED_MAX: usize = 32;
    let Value::Table(id) = list else {
        return Err(
            "flags argument to redis.register_function must be a table representing function flags",
        );
    };
    let mut listed = heap.table(*id).pairs().take(LISTED_MAX);
    listed.try_fold(0, |flags, (_, flag)| {
        let flag = flag.to_text().unwrap_or_default();
        let bit = FLAGS
            .iter()
            .position(|known| flag.eq_ignore_ascii_case(known.as_bytes()));
        Ok(flags | 1 << bit.ok_or("unknown flag given")?)
    })
}

/// Returns the name in the first line of a library.
pub(crate) fn name_of(text: &[u8]) -> Result<String, String> {
    let text = text
        .strip_prefix(b"#!")
        .ok_or("ERR Missing library metadata")?;
    let end = text.iter().position(|byte| *byte == b'\n');
    let line = String::from_utf8_lossy(&text[..end.ok_or("ERR Invalid library metadata")?]);
    let mut words = line.split_ascii_whitespace();
    let (engine, mut name) = (words.next().unwrap_or_default(), None);
    for word in words {
        let given = word
            .split_once('=')
            .filter(|(option, _)| option.eq_ignore_ascii_case("name"));
        let (_, given) =
            given.ok_or_else(|| format!("ERR Invalid metadata value given: {word}"))?;
        if name.replace(given).is_some() {
            return Err(
                "ERR Invalid metadata value, name argument was given multiple times".into(),
            );
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    let name = checked_name(name.as_bytes()).map_err(|text| format!("ERR {text}"))?;
    match engine.eq_ignore_ascii_case("lua") {
        true => Ok(name),
        false => Err(format!("ERR Engine '{engine}' not found")),
    }
}

pub(super) fn parse(text: &[u8]) -> Result<Script, String> {
    if text.len() > SCRIPT_TEXT_BYTES_MAX {
        return Err(String::from_utf8_lossy(TOO_LONG.text()).into_owned());
    }
    Script::parse(text, Form::Library.chunk())
        .map_err(|error| format!("ERR Error compiling function: {}", error.0))
}

/// Runs a library, and returns the functions that it registers.
pub(crate) fn functions_of(keyspace: &Keyspace, text: &[u8]) -> Result<Vec<Function>, Vec<u8>> {
    let mut interpreter = keyspace.derived().begin_script();
    let mut registry = Registry::default();
    let kept = interpreter.script_of(keyspace, Form::Library, text);
    let done = kept.map_err(String::into_bytes).and_then(|kept| {
        let (machine, host) = (
            interpreter.machine(keyspace, Form::Library),
            &mut |mut call: HostCall<'_>| registry.call(&mut call),
        );
        machine.run(&kept.script, &[], limits(keyspace, 0), host, |ended| {
            keyspace.meter().add(ended.spent);
            let told = |failure| {
                [
                    &b"ERR Error registering functions: "[..],
                    &thrown(&failure, ended.heap),
                ]
                .concat()
            };
            ended.result.map(drop).map_err(told)
        })
    });
    keyspace.derived().end_script(interpreter);
    done?;
    match registry.0.is_empty() {
        true => Err("ERR No functions registered".into()),
        false => Ok(registry
            .0
            .into_values()
            .map(|(function, _)| function)
            .collect()),
    }
}
