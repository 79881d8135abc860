//! The commands that set, merge and remove values of any type.

use std::collections::BTreeMap;

use kvorum_json::limits::DOCUMENT_BYTES_MAX;
use kvorum_json::{Document, Error, Match, Plan, Precision, Text, Type};
use kvorum_keyspace::{KeyAccess, Located};
use kvorum_resp::{Args, Replies};

use super::access::{NO_KEY, Target, apply, inspect_beside, parse_text};
use crate::refusal::{Done, Refusal, SYNTAX, fixed, wrong_arity};

const NOT_AT_ROOT: Refusal = fixed("ERR new objects must be created at the root");
const NOT_DEFINITE: Refusal =
    fixed("ERR wrong static path: only a path of names and indexes can add a member");
const NO_ITEM: Refusal = fixed("ERR array index out of range");
const UNKNOWN_PRECISION: Refusal = fixed("ERR FPHA takes FP16, BF16, FP32 or FP64");

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Always,
    IfAbsent,
    IfPresent,
    Merge,
}

pub(super) fn set(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (mut mode, mut precision) = (Mode::Always, None);
    let mut rest = args.cursor_from(3);
    while let Some(option) = rest.keyword() {
        match (&*option, mode) {
            (b"nx", Mode::Always) => mode = Mode::IfAbsent,
            (b"xx", Mode::Always) => mode = Mode::IfPresent,
            (b"fpha", _) => {
                precision = match rest.keyword().as_deref() {
                    Some(b"fp16") => Some(Precision::Float16),
                    Some(b"bf16") => Some(Precision::Bfloat16),
                    Some(b"fp32") => Some(Precision::Float32),
                    Some(b"fp64") => None,
                    _ => return Err(UNKNOWN_PRECISION),
                }
            }
            _ => return Err(SYNTAX),
        }
    }
    let mut text = parse_text(keyspace, args.get(2))?;
    if let Some(precision) = precision {
        keyspace.meter().on_elements(text.bytes().len() as u64);
        text = precision.round(&text)?;
    }
    write(keyspace, args, &text, mode, replies)
}

pub(super) fn merge(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let patch = parse_text(keyspace, args.get(2))?;
    write(keyspace, args, &patch, Mode::Merge, replies)
}

fn write(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    text: &Text<'_>,
    mode: Mode,
    replies: &mut Replies<'_>,
) -> Done {
    match plan(keyspace, args, text, mode, &mut 0)? {
        Some(planned) => apply(keyspace, planned.at, planned.plan).map(|()| replies.ok())?,
        None => replies.null(),
    }
    Ok(())
}

/// Applies JSON.MSET. All paths are resolved in the old documents, and nothing changes unless all are valid.
pub(super) fn mset(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    if !args.len().is_multiple_of(3) {
        return Err(wrong_arity("json.mset"));
    }
    let texts = args
        .iter()
        .skip(2)
        .step_by(3)
        .map(|text| parse_text(keyspace, text));
    let texts = texts.collect::<Done<Vec<_>>>()?;
    let (mut plans, mut added, mut held_bytes) = (Vec::new(), BTreeMap::new(), 0);
    for (number, text) in texts.iter().enumerate() {
        let args = args.skip(3 * number);
        let Some(planned) = plan(keyspace, args, text, Mode::Always, &mut held_bytes)? else {
            return Err(Target::of(keyspace, args, usize::MAX)?.missing());
        };
        // Count only added bytes. Two paths may replace the same value, so freed bytes could count twice.
        let (own, sum) = (
            planned.plan.added_bytes(),
            added.entry(args.get(0)).or_insert(0),
        );
        *sum += own;
        if *sum > own && planned.old_bytes + *sum > DOCUMENT_BYTES_MAX {
            return Err(Error::TooLarge.into());
        }
        plans.push(planned);
    }
    plans
        .into_iter()
        .try_for_each(|planned| apply(keyspace, planned.at, planned.plan))?;
    replies.ok();
    Ok(())
}

struct Planned<'a> {
    at: Located<'a>,
    plan: Plan<'a>,
    old_bytes: u64,
}

/// Plans the write of `text`. `args` begin with the key and the JSON path. `None` if nothing is to be
/// written.
fn plan<'a>(
    keyspace: &mut KeyAccess,
    args: Args<'a>,
    text: &'a Text<'_>,
    mode: Mode,
    held_bytes: &mut u64,
) -> Done<Option<Planned<'a>>> {
    let target = Target::of(keyspace, args, usize::MAX)?;
    let (keyspace, at, stored) = target.settle(keyspace)?;
    let whole = |old_bytes| {
        Ok(Some(Planned {
            at,
            plan: Plan::of_document(text.borrowed())?,
            old_bytes,
        }))
    };
    if stored.is_empty() {
        return match mode {
            Mode::IfPresent => Ok(None),
            _ if target.path.is_root() => whole(0),
            _ => Err(NOT_AT_ROOT),
        };
    }
    inspect_beside(keyspace, stored, held_bytes, |document| {
        let (old_bytes, mut plan) = (document.text_len(), Plan::default());
        if target.path.is_root() && matches!(mode, Mode::Always | Mode::IfPresent) {
            return whole(old_bytes);
        }
        match (&target.path.outermost(document)?[..], mode) {
            ([], Mode::IfPresent) | ([_, ..], Mode::IfAbsent) => return Ok(None),
            ([], _) => match new_member(&target, document)? {
                (Some(object), name) => plan.add(&object, name, text.borrowed())?,
                (None, _) => return Ok(None),
            },
            (_, Mode::Merge) => plan.merge(document, target.path.matches(document)?, text)?,
            (all, _) => all
                .iter()
                .try_for_each(|found| plan.replace(found, text.borrowed()))?,
        }
        plan.check_size(old_bytes)?;
        Ok(Some(Planned {
            at,
            plan,
            old_bytes,
        }))
    })
}

/// For a path that matches nothing, finds where to add a member: the parent object, if any, and the name.
fn new_member<'d>(
    target: &'d Target<'_>,
    document: &'d Document<'d>,
) -> Done<(Option<Match<'d>>, &'d [u8])> {
    if !target.path.is_definite() {
        return Err(NOT_DEFINITE);
    }
    let parent = target.path.parents(document)?.pop();
    Ok((
        parent.filter(|parent| parent.value.kind() == Type::Object),
        target.path.last_name().ok_or(NO_ITEM)?,
    ))
}

pub(super) fn delete(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let target = Target::of(keyspace, args, 0)?;
    let removed = target.change(keyspace, |document, plan| {
        let matches = target.path.outermost(document)?;
        matches.iter().try_for_each(|found| plan.remove(found))?;
        Ok(matches.len())
    });
    replies.integer(if removed == Err(NO_KEY) {
        0
    } else {
        removed? as i64
    });
    Ok(())
}

pub(super) fn clear(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let target = Target::of(keyspace, args, 0)?;
    let cleared = target.change(keyspace, |document, plan| {
        let mut cleared = 0;
        for found in target.path.outermost(document)? {
            let has_children = found.value.children().next().is_some();
            let empty = match (found.value.kind(), found.value.as_number()) {
                (Type::Array, _) if has_children => "[]",
                (Type::Object, _) if has_children => "{}",
                (_, Some(number)) if number.to_f64() != 0.0 => "0",
                _ => continue,
            };
            plan.replace(&found, kvorum_json::parse(empty.as_bytes())?)?;
            cleared += 1;
        }
        Ok(cleared)
    })?;
    replies.integer(cleared);
    Ok(())
}
