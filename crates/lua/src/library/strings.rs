//! `string`.

use std::ops::Range;

use memchr::memmem;

use crate::heap::Closure;
use crate::library::pattern::{Capture, Matcher};
use crate::library::{Arguments, Body, Failure, NEXT_MATCH, Results, format};
use crate::run::Run;
use crate::value::{Text, Value};

pub(super) const FUNCTIONS: &[(&str, Body)] = &[
    ("byte", byte),
    ("char", char),
    ("find", |run, arguments| search(run, arguments, true)),
    ("format", format::format),
    ("gfind", matches),
    ("gmatch", matches),
    ("gsub", replace),
    ("len", |_, arguments| Ok(arguments.text(0)?.len().into())),
    ("lower", |run, arguments| {
        changed(run, arguments, |text| text.make_ascii_lowercase())
    }),
    ("match", |run, arguments| search(run, arguments, false)),
    ("rep", repeat),
    ("reverse", |run, arguments| {
        changed(run, arguments, |text| text.reverse())
    }),
    ("sub", |run, arguments| {
        let text = arguments.text(0)?;
        let part = range(
            arguments.integer(1)?,
            arguments.integer_or(2, -1)?,
            text.len(),
        );
        run.take(part.len())?;
        Ok(Value::text(&text[part]).into())
    }),
    ("upper", |run, arguments| {
        changed(run, arguments, |text| text.make_ascii_uppercase())
    }),
];

fn changed(
    run: &mut Run<'_>,
    arguments: &Arguments<'_>,
    change: fn(&mut [u8]),
) -> Result<Results, Failure> {
    let mut text = arguments.text(0)?.to_vec();
    run.take(text.len())?;
    change(&mut text);
    Ok(Value::Text(text.into()).into())
}

/// Converts inclusive 1-based string positions to a range. Negative positions count from the end.
fn range(begin: i64, end: i64, len: usize) -> Range<usize> {
    let from_end = |index: i64| {
        if index < 0 {
            index.saturating_add(len as i64 + 1)
        } else {
            index
        }
    };
    let begin = from_end(begin).max(1) as usize;
    let end = from_end(end).clamp(0, len as i64) as usize;
    if begin > end { 0..0 } else { begin - 1..end }
}

fn byte(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let text = arguments.text(0)?;
    let begin = arguments.integer_or(1, 1)?;
    let part = range(begin, arguments.integer_or(2, begin)?, text.len());
    if run.limits.overflows(arguments.values.len() + part.len()) {
        return Err("stack overflow (string slice too long)".into());
    }
    run.take(part.len() * size_of::<Value>())?;
    let bytes = text[part].iter().map(|byte| f64::from(*byte).into());
    Ok(Results::Many(bytes.collect()))
}

fn char(_: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let bytes = (0..arguments.values.len()).map(|index| {
        let byte = u8::try_from(arguments.integer(index)?);
        byte.map_err(|_| arguments.wrong(index, "invalid value"))
    });
    let text: Result<Vec<u8>, Failure> = bytes.collect();
    Ok(Value::Text(text?.into()).into())
}

fn repeat(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let text = arguments.text(0)?;
    let count = usize::try_from(arguments.integer(1)?).unwrap_or(0);
    run.take(text.len().saturating_mul(count))?;
    Ok(Value::Text(text.repeat(count).into()).into())
}

/// Returns the values of a match: its captures, or the whole match if there are none.
fn captured(
    run: &mut Run<'_>,
    text: &[u8],
    all: &Range<usize>,
    captures: &[Capture],
) -> Result<Vec<Value>, Failure> {
    let len = |capture: &Capture| match capture {
        Capture::Text(range) => range.len(),
        Capture::Position(_) | Capture::Open(_) => 0,
    };
    let copied = match captures.is_empty() {
        true => all.len(),
        false => captures.iter().map(len).sum(),
    };
    run.take(copied)?;
    let value = |capture: &Capture| match capture {
        Capture::Text(range) => Ok(Value::text(&text[range.clone()])),
        Capture::Position(at) => Ok(Value::from(at + 1)),
        Capture::Open(_) => Err(Failure::from("unfinished capture")),
    };
    match captures.is_empty() {
        true => Ok(vec![Value::text(&text[all.clone()])]),
        false => captures.iter().map(value).collect(),
    }
}

/// Returns how many steps the pattern matcher may take before the script reaches its work limit.
fn steps_left(run: &Run<'_>) -> usize {
    (run.limits.units.saturating_sub(run.spent()) / 4) as usize
}

fn search(run: &mut Run<'_>, arguments: &Arguments<'_>, is_find: bool) -> Result<Results, Failure> {
    let (text, pattern) = (arguments.text(0)?, arguments.text(1)?);
    let begin = match arguments.integer_or(2, 1)? {
        begin if begin < 0 => begin + text.len() as i64,
        begin => begin - 1,
    };
    let begin = (begin.max(0) as usize).min(text.len());
    let is_special = |byte: &u8| b"^$*+?.([%-".contains(byte);
    run.spend(3 * pattern.len())?;
    if is_find && (arguments.get(3).is_true() || !pattern.iter().any(is_special)) {
        run.spend((text.len() - begin + pattern.len()) / 2)?;
        let found = memmem::find(&text[begin..], &pattern).map(|at| at + begin);
        return Ok(match found {
            Some(at) => Results::Many(vec![(at + 1).into(), (at + pattern.len()).into()]),
            None => Results::One(Value::Nil),
        });
    }
    let mut matcher = Matcher::new(&text, &pattern, steps_left(run));
    let found = matcher.find(begin);
    run.spend(4 * matcher.steps)?;
    let Some(found) = found? else {
        return Ok(Results::One(Value::Nil));
    };
    if !is_find {
        return Ok(Results::Many(captured(
            run,
            &text,
            &found,
            &matcher.captures,
        )?));
    }
    let mut values = vec![(found.start + 1).into(), found.end.into()];
    if !matcher.captures.is_empty() {
        values.extend(captured(run, &text, &found, &matcher.captures)?);
    }
    Ok(Results::Many(values))
}

fn matches(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let (text, pattern) = (arguments.text(0)?, arguments.text(1)?);
    let state = run
        .heap
        .new_list([Value::Text(text), Value::Text(pattern), 0.0.into()]);
    Ok(Results::One(
        run.heap.new_closure(Closure::Bound(NEXT_MATCH, state)),
    ))
}

/// Advances a `gmatch` iterator, whose state is the text, the pattern and the next offset.
pub(super) fn next_match(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let state = arguments.table(0)?;
    let part = |index: usize| run.heap.table(state).get(&index.into());
    let (text, pattern) = (
        part(1).to_text().unwrap_or_default(),
        part(2).to_text().unwrap_or_default(),
    );
    let from = part(3).to_number().unwrap_or(0.0) as usize;
    if from > text.len() {
        return Ok(Results::One(Value::Nil));
    }
    let mut matcher = Matcher::new(&text, &pattern, steps_left(run));
    // In `gmatch`, `^` is a literal and not an anchor.
    let mut begin = from;
    let found = loop {
        match matcher.match_at(begin) {
            Ok(Some(end)) => break Ok(Some(begin..end)),
            Ok(None) if begin < text.len() => begin += 1,
            Ok(None) => break Ok(None),
            Err(error) => break Err(error),
        }
    };
    run.spend(4 * matcher.steps)?;
    let found = found?;
    let next = match &found {
        Some(found) => found.end + usize::from(found.is_empty()),
        None => text.len() + 1,
    };
    run.heap.set(state, &3.0.into(), next.into());
    match found {
        Some(found) => Ok(Results::Many(captured(
            run,
            &text,
            &found,
            &matcher.captures,
        )?)),
        None => Ok(Results::One(Value::Nil)),
    }
}

fn replace(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let (text, pattern) = (arguments.text(0)?, arguments.text(1)?);
    let by = match arguments.get(2) {
        by @ (Value::Text(_) | Value::Table(_) | Value::Closure(_) | Value::Native(_)) => {
            by.clone()
        }
        Value::Number(_) => Value::Text(arguments.text(2)?),
        _ => return Err(arguments.wrong_type(2, "string/function/table")),
    };
    let most = usize::try_from(arguments.integer_or(3, i64::MAX)?).unwrap_or(0);
    let anchored = pattern.strip_prefix(b"^");
    let mut matcher = Matcher::new(&text, anchored.unwrap_or(&pattern), steps_left(run));
    let (mut out, mut at, mut count) = (Vec::new(), 0, 0);
    while count < most {
        let steps = matcher.steps;
        let found = matcher.match_at(at);
        run.spend(4 * (matcher.steps - steps) + 20)?;
        let found = found?;
        if let Some(end) = found {
            count += 1;
            let values = captured(run, &text, &(at..end), &matcher.captures)?;
            put_replacement(run, &by, &text[at..end], &values, &mut out)?;
        }
        match found {
            Some(end) if end > at => at = end,
            _ => {
                let Some(&byte) = text.get(at) else {
                    break;
                };
                out.push(byte);
                at += 1;
            }
        }
        if anchored.is_some() {
            break;
        }
    }
    out.extend_from_slice(text.get(at..).unwrap_or_default());
    run.take(out.len())?;
    Ok(Results::Many(vec![Value::Text(out.into()), count.into()]))
}

/// Writes the replacement of a match, or the match itself if the table or function gives none.
fn put_replacement(
    run: &mut Run<'_>,
    by: &Value,
    all: &[u8],
    captures: &[Value],
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    let value = match by {
        Value::Text(by) => return put_text(run, by, all, captures, out),
        Value::Table(_) => run.index(by, &captures[0], run.line)?,
        function => run.call_for_one(function, captures)?,
    };
    match &value {
        Value::Nil | Value::Boolean(false) => out.extend_from_slice(all),
        Value::Text(_) | Value::Number(_) => {
            let text = value.to_text().unwrap_or_default();
            run.take(text.len())?;
            out.extend_from_slice(&text);
        }
        other => {
            let kind = other.type_name();
            return Err(format!("invalid replacement value (a {kind})").into());
        }
    }
    Ok(())
}

/// Writes a replacement string in which `%1` stands for the first capture, and `%0` for the whole match.
fn put_text(
    run: &mut Run<'_>,
    by: &Text,
    all: &[u8],
    captures: &[Value],
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    run.take(by.len())?;
    let mut rest = &by[..];
    while let Some((byte, behind)) = rest.split_first() {
        rest = behind;
        if *byte != b'%' {
            out.push(*byte);
            continue;
        }
        let Some((byte, behind)) = rest.split_first() else {
            // A trailing `%` writes a zero byte, as in C Lua, which reads the string's terminator here.
            out.push(0);
            break;
        };
        rest = behind;
        match byte {
            b'0' => {
                run.take(all.len())?;
                out.extend_from_slice(all);
            }
            b'1'..=b'9' => {
                let value = captures.get(usize::from(byte - b'1'));
                let value = value.ok_or("invalid capture index")?;
                let text = value.to_text().unwrap_or_default();
                run.take(text.len())?;
                out.extend_from_slice(&text);
            }
            other => out.push(*other),
        }
    }
    Ok(())
}
