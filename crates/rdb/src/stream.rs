//! Reads a stream. The fields in brackets exist only in later encodings.
//!
//! ```text
//! stream  count, (base id, node)..., length, last id, [first id, deleted id, added], count, group...,
//!         [seconds, requests, count, (producer, count, (idempotent id, id)...)..., added, duplicates]
//! node    a listpack: live, deleted, count, field..., 0, entry...
//! entry   flags, id minus base id, (value... | count, (field, value)...), number of these elements
//! group   name, last id, [read], count, (id, delivered, times)...,
//!         count, (consumer, seen, [active], count, id...)..., [count, released id...]
//! ```

use std::borrow::Cow;
use std::io::BufRead;

use crate::input::Input;
use crate::limits::{ARGS_MAX, PENDING_MAX};
use crate::packed::{Packed, Packing};
use crate::part::Visit;
use crate::{Counters, Error, Id, Part, code};

const MALFORMED: &str = "a stream is malformed";

pub(crate) fn read<E: From<Error>>(
    input: &mut Input<impl BufRead>,
    code: u8,
    visit: Visit<'_, E>,
) -> Result<(), E> {
    for _ in 0..input.number()? {
        let base = input.string()?.and_then(|bytes| bytes.try_into().ok());
        let base = Id::from_bytes(base.ok_or(input.damaged(MALFORMED))?);
        match input.string()? {
            Some(bytes) => node(
                Packed::new(Packing::Listpack, &bytes, input.offset)?,
                base,
                visit,
            )?,
            None => visit(Part::TooLarge)?,
        }
    }
    let mut counters = Counters {
        added: input.number()?,
        last: id(input)?,
        deleted: Id::default(),
    };
    if code >= code::STREAM_COUNTED {
        let _first = id(input)?;
        (counters.deleted, counters.added) = (id(input)?, input.number()?);
    }
    visit(Part::Counters(counters))?;
    for _ in 0..input.number()? {
        group(input, code, visit)?;
    }
    if code >= code::STREAM_PRODUCERS {
        producers(input, visit)?;
    }
    Ok(())
}

fn node<E: From<Error>>(mut packed: Packed<'_>, base: Id, visit: Visit<'_, E>) -> Result<(), E> {
    let (_live, _deleted, count) = (
        packed.integer()?,
        packed.integer()?,
        packed.integer()? as u64,
    );
    if count > ARGS_MAX / 2 {
        return visit(Part::TooLarge);
    }
    let fields = texts(&mut packed, count)?;
    packed.integer()?;
    while packed.has_more()? {
        let flags = packed.integer()?;
        let id = Id(
            base.0.wrapping_add_signed(packed.integer()?),
            base.1.wrapping_add_signed(packed.integer()?),
        );
        let has_same_fields = flags & code::SAME_FIELDS != 0;
        let count = match has_same_fields {
            true => count,
            false => (packed.integer()? as u64).saturating_mul(2),
        };
        if count > ARGS_MAX {
            return visit(Part::TooLarge);
        }
        let own = texts(&mut packed, count)?;
        let own = own.iter().map(AsRef::as_ref);
        let args: Vec<&[u8]> = match has_same_fields {
            true => fields
                .iter()
                .zip(own)
                .flat_map(|(field, value)| [&field[..], value])
                .collect(),
            false => own.collect(),
        };
        packed.integer()?;
        if flags & code::DELETED == 0 {
            visit(Part::Entry(id, &args))?;
        }
    }
    Ok(())
}

fn texts<'a>(packed: &mut Packed<'a>, count: u64) -> Result<Vec<Cow<'a, [u8]>>, Error> {
    (0..count).map(|_| packed.text()).collect()
}

fn group<E: From<Error>>(
    input: &mut Input<impl BufRead>,
    code: u8,
    visit: Visit<'_, E>,
) -> Result<(), E> {
    let (name, last) = (input.string()?, id(input)?);
    let read = match code >= code::STREAM_COUNTED {
        true => Some(input.number()?).filter(|read| *read != u64::MAX),
        false => None,
    };
    visit(
        name.as_ref()
            .map_or(Part::TooLarge, |name| Part::Group(name, last, read)),
    )?;
    let count = input.number()?;
    let mut pending = (count <= PENDING_MAX).then(Vec::new);
    for _ in 0..count {
        let entry = (
            Id::from_bytes(input.array()?),
            input.time()?,
            input.number()?,
        );
        if let Some(pending) = &mut pending {
            pending.push(entry);
        }
    }
    match &mut pending {
        Some(pending) => pending.sort_unstable(),
        None => visit(Part::TooLarge)?,
    }
    // Refuse duplicate ids: a binary search may find any of them, and replicas must agree.
    let sorted = pending.as_deref().unwrap_or_default();
    if !sorted.is_sorted_by(|one, next| one.0 < next.0) {
        return Err(input.damaged(MALFORMED).into());
    }
    for _ in 0..input.number()? {
        let (name, seen_ms) = (input.string()?, input.time()?);
        if code >= code::STREAM_ACTIVE {
            input.time()?;
        }
        visit(
            name.as_ref()
                .map_or(Part::TooLarge, |name| Part::Consumer(name, seen_ms)),
        )?;
        let (name, count) = (name.unwrap_or_default(), input.number()?);
        owned(input, Some(&name), count, pending.as_deref(), visit)?;
    }
    if code >= code::STREAM_RELEASED {
        let count = input.number()?;
        owned(input, None, count, pending.as_deref(), visit)?;
    }
    Ok(())
}

/// Reads `count` ids of a consumer group's `pending` entries: those that `consumer` owns or, if that is
/// `None`, those that XNACK has released.
fn owned<E: From<Error>>(
    input: &mut Input<impl BufRead>,
    consumer: Option<&[u8]>,
    count: u64,
    pending: Option<&[(Id, i64, u64)]>,
    visit: Visit<'_, E>,
) -> Result<(), E> {
    for _ in 0..count {
        let id = Id::from_bytes(input.array()?);
        let Some(pending) = pending else { continue };
        let at = pending.binary_search_by_key(&id, |entry| entry.0);
        let (_, delivered_ms, times) = pending[at.map_err(|_| input.damaged(MALFORMED))?];
        visit(Part::Pending {
            id,
            consumer,
            delivered_ms,
            times,
        })?;
    }
    Ok(())
}

/// Reads a stream's XADD IDMP state. Skips a record whose producer or idempotent id exceeds the size limit.
fn producers<E: From<Error>>(
    input: &mut Input<impl BufRead>,
    visit: Visit<'_, E>,
) -> Result<(), E> {
    let (seconds, requests) = (input.number()?, input.number()?);
    if (seconds, requests) != code::RETENTION {
        visit(Part::Retention(seconds, requests))?;
    }
    for _ in 0..input.number()? {
        let producer = input.string()?;
        for _ in 0..input.number()? {
            if let (Some(producer), Some(name), id) = (&producer, input.string()?, id(input)?) {
                visit(Part::Request(producer, &name, id))?;
            }
        }
    }
    match (input.number()?, input.number()?) {
        (0, 0) => Ok(()),
        (added, duplicates) => visit(Part::RequestCounters(added, duplicates)),
    }
}

fn id(input: &mut Input<impl BufRead>) -> Result<Id, Error> {
    Ok(Id(input.number()?, input.number()?))
}
