//! Lua's base library: the global functions.

use crate::compiler;
use crate::heap::{Closure, Heap};
use crate::library::{Arguments, Body, Failure, NEXT_IN_LIST, Results};
use crate::number;
use crate::operators::READ_ONLY;
use crate::parser;
use crate::run::Run;
use crate::value::{Native, Value};

/// The most values that one `unpack` may return.
const UNPACKED_MAX: usize = 1_000_000;

/// The kilobytes of thread stack that are reserved for parsing a script.
const PARSING_LEVELS: u32 = 500;

pub(super) const FUNCTIONS: &[(&str, Body)] = &[
    // `next` must stay first: `step` recognises it by its index.
    ("next", next),
    ("assert", assert),
    ("collectgarbage", collect_garbage),
    ("error", error),
    ("gcinfo", |run, _| Ok((run.heap.taken / 1024).into())),
    ("getmetatable", get_metatable),
    ("ipairs", ipairs),
    ("load", load),
    ("loadstring", load_string),
    ("pairs", pairs),
    ("pcall", pcall),
    ("rawequal", |run, arguments| {
        run.count_text(arguments.any(0)?);
        Ok((arguments.any(0)? == arguments.any(1)?).into())
    }),
    ("rawget", |run, arguments| {
        let key = arguments.any(1)?;
        run.count_text(key);
        Ok(Results::One(run.heap.table(arguments.table(0)?).get(key)))
    }),
    ("rawset", raw_set),
    ("select", select),
    ("setmetatable", set_metatable),
    ("tonumber", to_number),
    ("tostring", |run, arguments| {
        let value = arguments.any(0)?.clone();
        Ok(Results::One(text_of(run, &value)?))
    }),
    ("type", |_, arguments| {
        Ok(arguments.any(0)?.type_name().into())
    }),
    ("unpack", unpack),
    ("xpcall", xpcall),
];

const NEXT: Native = Native::Standard(0, 0);

/// Advances a `pairs` or `ipairs` iteration without a call. Returns `None` if a real call is needed.
pub(crate) fn step(
    function: &Value,
    state: &Value,
    key: &Value,
    heap: &Heap,
) -> Option<(Value, Value, usize)> {
    let (Value::Native(native), Value::Table(id)) = (function, state) else {
        return None;
    };
    let table = heap.table(*id);
    match (*native, key) {
        (NEXT, _) => Some(table.next(key).ok()?.unwrap_or_default()),
        (NEXT_IN_LIST, Value::Number(at)) => {
            let key = Value::Number(at + 1.0);
            match table.get(&key) {
                Value::Nil => Some(Default::default()),
                value => Some((key, value, 0)),
            }
        }
        _ => None,
    }
}

fn next(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    run.count_text(arguments.get(1));
    let table = run.heap.table(arguments.table(0)?);
    match table.next(arguments.get(1)) {
        Ok(Some((key, value, passed))) => {
            run.spend(passed)?;
            Ok(Results::Many(vec![key, value]))
        }
        Ok(None) => Ok(Results::One(Value::Nil)),
        Err(()) => Err(Failure::Value("invalid key to 'next'".into())),
    }
}

pub(super) fn next_in_list(
    run: &mut Run<'_>,
    arguments: &Arguments<'_>,
) -> Result<Results, Failure> {
    let key = Value::Number(arguments.number(1)? + 1.0);
    match run.heap.table(arguments.table(0)?).get(&key) {
        Value::Nil => Ok(Results::One(Value::Nil)),
        value => Ok(Results::Many(vec![key, value])),
    }
}

/// Raises Redis's error for reading a global variable that does not exist.
pub(super) fn no_global(_: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let name = arguments.get(1).to_text().unwrap_or_default();
    let name = String::from_utf8_lossy(&name);
    Err(format!("Script attempted to access nonexistent global variable '{name}'").into())
}

fn assert(_: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    if arguments.any(0)?.is_true() {
        return Ok(Results::Many(arguments.values.to_vec()));
    }
    match arguments.values.get(1) {
        None => Err("assertion failed!".into()),
        Some(_) => {
            let message = arguments.text(1)?;
            Err(String::from_utf8_lossy(&message).into_owned().into())
        }
    }
}

fn collect_garbage(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let option = match arguments.get(0) {
        Value::Nil => None,
        _ => Some(arguments.text(0)?),
    };
    match option.as_deref() {
        Some(b"count") => Ok((run.heap.taken as f64 / 1024.0).into()),
        Some(b"step") => Ok(true.into()),
        None | Some(b"collect") => {
            run.collect_soon();
            Ok(0.0.into())
        }
        Some(b"stop" | b"restart" | b"setpause" | b"setstepmul") => Ok(0.0.into()),
        Some(other) => {
            let other = String::from_utf8_lossy(other);
            Err(arguments.wrong(0, &format!("invalid option '{other}'")))
        }
    }
}

fn error(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let level = arguments.integer_or(1, 1)?;
    Err(Failure::Value(match arguments.get(0) {
        Value::Text(text) if level > 0 => {
            let position = run.position(run.line_of(level as usize));
            Value::text(&[position.as_bytes(), text].concat())
        }
        value => value.clone(),
    }))
}

fn get_metatable(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let value = arguments.any(0)?;
    let metatable = run.metatable(value).map_or(Value::Nil, Value::Table);
    Ok(Results::One(match run.metamethod(value, "__metatable") {
        Value::Nil => metatable,
        shown => shown,
    }))
}

fn set_metatable(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let id = arguments.table(0)?;
    let metatable = match arguments.values.get(1) {
        Some(Value::Nil) => None,
        Some(Value::Table(id)) => Some(*id),
        _ => return Err(arguments.wrong(1, "nil or table expected")),
    };
    if run.metamethod(&Value::Table(id), "__metatable") != Value::Nil {
        return Err("cannot change a protected metatable".into());
    }
    let table = run.heap.table_mut(id);
    if table.is_fixed {
        return Err(READ_ONLY.into());
    }
    table.metatable = metatable;
    Ok(Results::One(Value::Table(id)))
}

fn pairs(_: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let table = Value::Table(arguments.table(0)?);
    Ok(Results::Many(vec![Value::Native(NEXT), table, Value::Nil]))
}

fn ipairs(_: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let table = Value::Table(arguments.table(0)?);
    Ok(Results::Many(vec![
        Value::Native(NEXT_IN_LIST),
        table,
        0.0.into(),
    ]))
}

fn load(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let function = arguments.function(0)?.clone();
    let mut source = Vec::new();
    loop {
        match run.call_for_one(&function, &[])? {
            Value::Text(part) if !part.is_empty() => {
                run.take(part.len())?;
                source.extend_from_slice(&part);
            }
            Value::Nil | Value::Text(_) => break,
            _ => return Err("reader function must return a string".into()),
        }
    }
    let chunk = match arguments.get(1) {
        Value::Nil => b"=(load)"[..].into(),
        _ => arguments.text(1)?,
    };
    compile(run, &source, &chunk)
}

fn load_string(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let source = arguments.text(0)?;
    let chunk = match arguments.get(1) {
        Value::Nil => source.clone(),
        _ => arguments.text(1)?,
    };
    compile(run, &source, &chunk)
}

fn compile(run: &mut Run<'_>, source: &[u8], chunk: &[u8]) -> Result<Results, Failure> {
    run.room_for(PARSING_LEVELS)?;
    run.take(source.len() * 32)?;
    run.spend(source.len() * 100)?;
    let mut looks = 0;
    let parsed = parser::parse(source, &chunk_name(chunk), &mut looks);
    run.spend(3 * looks)?;
    match parsed {
        Ok(function) => {
            let closure = Closure::Function(compiler::compile(&function), Default::default());
            Ok(Results::One(run.heap.new_closure(closure)))
        }
        Err(error) => Ok(Results::Many(vec![Value::Nil, error.0.into()])),
    }
}

/// Returns a chunk's name for errors: the text after a leading `=` or `@`, or else its first line.
fn chunk_name(chunk: &[u8]) -> String {
    if let [b'=' | b'@', name @ ..] = chunk {
        return String::from_utf8_lossy(name).into_owned();
    }
    let line = chunk
        .split(|byte| *byte == b'\n')
        .next()
        .unwrap_or_default();
    let shown = &line[..line.len().min(45)];
    let dots = if shown.len() < chunk.len() { "..." } else { "" };
    format!("[string \"{}{dots}\"]", String::from_utf8_lossy(shown))
}

fn pcall(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let function = arguments.any(0)?;
    match run.call_with(function, &arguments.values[1..]) {
        Ok(mut results) => {
            results.insert(0, true.into());
            Ok(Results::Many(results))
        }
        Err(thrown) if thrown.is_final => Err(thrown.into()),
        Err(thrown) => {
            // Host errors are tables with an `err` field. Redis scripts expect only that text here.
            let text = match &thrown.value {
                Value::Table(id) => run.heap.table(*id).get_text(b"err"),
                _ => Value::Nil,
            };
            let told = if text == Value::Nil {
                thrown.value
            } else {
                text
            };
            Ok(Results::Many(vec![false.into(), told]))
        }
    }
}

fn xpcall(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let handler = arguments.any(1)?;
    match run.call_with(arguments.get(0), &[]) {
        Ok(mut results) => {
            results.insert(0, true.into());
            Ok(Results::Many(results))
        }
        Err(thrown) if thrown.is_final => Err(thrown.into()),
        Err(thrown) => {
            run.take_text(&thrown.value)?;
            let value = run.call_for_one(handler, &[thrown.value])?;
            Ok(Results::Many(vec![false.into(), value]))
        }
    }
}

fn raw_set(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let id = arguments.table(0)?;
    let (key, value) = (arguments.any(1)?, arguments.any(2)?);
    run.count_text(key);
    run.set_raw(id, key, value.clone(), run.line)?;
    Ok(Results::One(Value::Table(id)))
}

fn select(_: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let others = arguments.values.get(1..).unwrap_or_default();
    if matches!(arguments.get(0), Value::Text(text) if **text == *b"#") {
        return Ok(others.len().into());
    }
    let from = match arguments.integer(0)? {
        from @ 1.. => from as usize - 1,
        from => {
            let from = others.len().checked_sub(from.unsigned_abs() as usize);
            from.filter(|_| arguments.integer(0).is_ok_and(|from| from != 0))
                .ok_or_else(|| arguments.wrong(0, "index out of range"))?
        }
    };
    Ok(Results::Many(
        others.get(from..).unwrap_or_default().to_vec(),
    ))
}

fn to_number(_: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let base = arguments.integer_or(1, 10)?;
    if base == 10 {
        let number = arguments.any(0)?.to_number();
        return Ok(Results::One(number.map_or(Value::Nil, Value::Number)));
    }
    if !(2..=36).contains(&base) {
        return Err(arguments.wrong(1, "base out of range"));
    }
    let text = arguments.text(0)?;
    if text.len() > number::DIGITS_MAX {
        return Ok(Results::One(Value::Nil));
    }
    let number = std::str::from_utf8(&text).ok().and_then(|text| {
        let text = text.trim_ascii();
        let digits = text.strip_prefix('-').unwrap_or(text);
        let digits = match digits
            .strip_prefix("0x")
            .or_else(|| digits.strip_prefix("0X"))
        {
            Some(hex) if base == 16 => hex,
            _ => digits,
        };
        let number = number::parse_in(digits, base as u32)?;
        Some(if text.starts_with('-') {
            -number
        } else {
            number
        })
    });
    Ok(Results::One(number.map_or(Value::Nil, Value::Number)))
}

/// Returns a value as `tostring` writes it.
pub(super) fn text_of(run: &mut Run<'_>, value: &Value) -> Result<Value, Failure> {
    let function = run.metamethod(value, "__tostring");
    if function != Value::Nil {
        return Ok(run.call_for_one(&function, std::slice::from_ref(value))?);
    }
    Ok(match value {
        Value::Text(_) => value.clone(),
        Value::Number(number) => number::text_of(*number).into(),
        Value::Nil => "nil".into(),
        Value::Null => "userdata: (nil)".into(),
        Value::Boolean(value) => value.to_string().into(),
        Value::Table(id) => format!("table: 0x{:08x}", id.0).into(),
        Value::Closure(id) => format!("function: 0x{:08x}", id.0).into(),
        Value::Native(Native::Host(function)) => format!("function: 0x{function:08x}").into(),
        Value::Native(Native::Standard(library, function)) => {
            format!("function: 0x01{library:03x}{function:03x}").into()
        }
        Value::Coroutine(id) => format!("thread: 0x{:08x}", id.0).into(),
        Value::Shared(_) => unreachable!("no script sees where a variable is"),
    })
}

fn unpack(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let id = arguments.table(0)?;
    let begin = arguments.integer_or(1, 1)?;
    let end = arguments.integer_or(2, run.heap.table(id).len() as i64)?;
    if begin > end {
        return Ok(Results::None);
    }
    let count = end.abs_diff(begin) as usize;
    if count >= UNPACKED_MAX || run.limits.overflows(arguments.values.len() + count + 1) {
        return Err("too many results to unpack".into());
    }
    run.take(count * size_of::<Value>())?;
    let table = run.heap.table(id);
    let values = (begin..=end).map(|index| table.get(&Value::Number(index as f64)));
    Ok(Results::Many(values.collect()))
}
