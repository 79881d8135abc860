//! `table`.

use crate::library::{Arguments, Body, Failure, Results};
use crate::operators::READ_ONLY;
use crate::run::Run;
use crate::table::Table;
use crate::value::{TableId, Value};

pub(super) const FUNCTIONS: &[(&str, Body)] = &[
    ("concat", concat),
    ("foreach", for_each),
    ("foreachi", for_each_of_list),
    ("getn", |run, arguments| {
        Ok(run.heap.table(arguments.table(0)?).len().into())
    }),
    ("insert", insert),
    ("maxn", |run, arguments| {
        run.spend(5 * run.heap.table(arguments.table(0)?).size())?;
        let keys = run
            .heap
            .table(arguments.table(0)?)
            .pairs()
            .filter_map(|(key, _)| match key {
                Value::Number(number) => Some(number),
                _ => None,
            });
        Ok(keys.fold(0.0, f64::max).into())
    }),
    ("remove", remove),
    ("setn", |_, _| Err("'setn' is obsolete".into())),
    ("sort", sort),
];

fn for_change<'r>(run: &'r mut Run<'_>, id: TableId) -> Result<&'r mut Table, Failure> {
    let table = run.heap.table_mut(id);
    match table.is_fixed {
        true => Err(READ_ONLY.into()),
        false => Ok(table),
    }
}

fn concat(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let id = arguments.table(0)?;
    let between = match arguments.get(1) {
        Value::Nil => Default::default(),
        _ => arguments.text(1)?,
    };
    let begin = arguments.integer_or(2, 1)?;
    let end = arguments.integer_or(3, run.heap.table(id).len() as i64)?;
    let mut text = Vec::new();
    let mut index = begin;
    while index <= end {
        let value = run.heap.table(id).get(&Value::Number(index as f64));
        let Some(part) = value.to_text() else {
            let kind = value.type_name();
            let what = format!("invalid value ({kind}) at index {index} in table for 'concat'");
            return Err(what.into());
        };
        run.take(part.len() + between.len())?;
        run.spend(30)?;
        text.extend_from_slice(&part);
        if index < end {
            text.extend_from_slice(&between);
        }
        index += 1;
    }
    Ok(Value::Text(text.into()).into())
}

fn for_each(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let (id, function) = (arguments.table(0)?, arguments.function(1)?);
    let mut key = Value::Nil;
    loop {
        let next = run.heap.table(id).next(&key);
        let next = next.map_err(|()| Failure::from("invalid key to 'next'"))?;
        let Some((next, value, passed)) = next else {
            return Ok(Results::None);
        };
        run.spend(passed)?;
        let result = run.call_for_one(function, &[next.clone(), value])?;
        if result != Value::Nil {
            return Ok(Results::One(result));
        }
        key = next;
    }
}

fn for_each_of_list(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let (id, function) = (arguments.table(0)?, arguments.function(1)?);
    for index in 1..=run.heap.table(id).len() {
        let index = Value::from(index);
        let value = run.heap.table(id).get(&index);
        let result = run.call_for_one(function, &[index, value])?;
        if result != Value::Nil {
            return Ok(Results::One(result));
        }
    }
    Ok(Results::None)
}

fn insert(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let id = arguments.table(0)?;
    let len = run.heap.table(id).len();
    let (index, value) = match arguments.values {
        [_, value] => (len as i64 + 1, value),
        [_, _, value] => (arguments.integer(1)?, value),
        _ => return Err("wrong number of arguments to 'insert'".into()),
    };
    run.take(size_of::<Value>())?;
    if (1..=len as i64).contains(&index) {
        run.spend(3 * (len + 1 - index as usize))?;
        for_change(run, id)?.insert(index as usize - 1, value.clone());
        return Ok(Results::None);
    }
    if index < 1 {
        return Err(arguments.wrong(1, "position out of bounds"));
    }
    let table = for_change(run, id)?;
    table.set(&Value::Number(index as f64), value.clone());
    Ok(Results::None)
}

fn remove(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let id = arguments.table(0)?;
    let len = run.heap.table(id).len();
    let index = arguments.integer_or(1, len as i64)?;
    if !(1..=len as i64).contains(&index) {
        return Ok(Results::None);
    }
    run.spend(3 * (len - index as usize))?;
    Ok(Results::One(
        for_change(run, id)?.remove(index as usize - 1),
    ))
}

/// Implements `table.sort` as a merge sort, which ends and keeps all values even with a bad comparator.
fn sort(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let id = arguments.table(0)?;
    let function = match arguments.get(1) {
        Value::Nil => None,
        _ => Some(arguments.function(1)?),
    };
    let mut from = for_change(run, id)?.list().to_vec();
    run.take(2 * from.len() * size_of::<Value>())?;
    let mut to = Vec::with_capacity(from.len());
    let mut len = 1;
    while len < from.len() {
        for run_of_two in from.chunks(2 * len) {
            let (mut left, mut right) = run_of_two.split_at(len.min(run_of_two.len()));
            while let ([first, left_rest @ ..], [second, right_rest @ ..]) = (left, right) {
                run.spend(20)?;
                let is_second = match function {
                    Some(function) => {
                        let both = [second.clone(), first.clone()];
                        run.call_for_one(function, &both)?.is_true()
                    }
                    None => run.is_less(second, first, run.line)?,
                };
                if is_second {
                    to.push(second.clone());
                    right = right_rest;
                } else {
                    to.push(first.clone());
                    left = left_rest;
                }
            }
            to.extend_from_slice(left);
            to.extend_from_slice(right);
        }
        std::mem::swap(&mut from, &mut to);
        to.clear();
        len *= 2;
    }
    for_change(run, id)?.fill(from);
    Ok(Results::None)
}
