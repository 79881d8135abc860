//! Code shared by the JSON commands: arguments, counted work, and one reply for each selected value.
//!
//! For a `$` path the reply is an array, with null for each value of the wrong type. For a legacy path it is
//! the result of a read's first value or a write's last one, and a wrong type is an error.

use std::collections::BTreeSet;

use kvorum_json::{Document, Match, Path, Plan, Text, Type, Value};
use kvorum_keyspace::collection::{CollectionRef, Kind};
use kvorum_keyspace::{KeyAccess, Limit, Located};
use kvorum_resp::{Args, Replies};

use crate::limits::JSON_BYTE_UNITS;
use crate::refusal::{Done, Refusal, STOPPED, SYNTAX, fixed, shown};
use crate::types::collections::typed;

pub(super) const NO_KEY: Refusal =
    fixed("ERR could not perform this operation on a key that doesn't exist");

pub(super) struct Target<'a> {
    pub(super) key: &'a [u8],
    pub(super) path: Path,
    spelled: &'a [u8],
}

/// A JSON command's results, one for each value that its path selects; `None` for one of the wrong type.
pub(super) struct Results<T> {
    pub(super) all: Vec<Option<T>>,
    pub(super) is_legacy: bool,
}

impl<T> Results<T> {
    pub(super) fn reply<'r>(&self, replies: &mut Replies<'r>, put: impl Fn(&mut Replies<'r>, &T)) {
        if !self.is_legacy {
            replies.array(self.all.len());
        }
        for result in &self.all {
            match result {
                Some(result) => put(replies, result),
                None => replies.null(),
            }
        }
    }
}

impl Results<u64> {
    pub(super) fn reply_counts(&self, replies: &mut Replies<'_>) {
        self.reply(replies, |replies, count| replies.integer(*count as i64));
    }
}

/// Counts work before it is done, and fails if that exceeds the request's work limit.
fn spend(keyspace: &KeyAccess, units: u64) -> Done {
    keyspace
        .affords(units)
        .then(|| keyspace.meter().add(units))
        .ok_or(STOPPED)
}

pub(super) fn parse_text<'a>(keyspace: &KeyAccess, text: &'a [u8]) -> Done<Text<'a>> {
    spend(keyspace, text.len() as u64 * JSON_BYTE_UNITS)?;
    Ok(kvorum_json::parse(text)?)
}

/// Reads a document, and counts the work. Fails for an absent key.
pub(super) fn inspect<T>(
    keyspace: &KeyAccess,
    stored: CollectionRef<'_>,
    look: impl FnOnce(&Document<'_>) -> Done<T>,
) -> Done<T> {
    inspect_beside(keyspace, stored, &mut 0, look)
}

/// As [`inspect`], for a command that reads several documents. `held_bytes` accumulates their memory use.
pub(super) fn inspect_beside<T>(
    keyspace: &KeyAccess,
    stored: CollectionRef<'_>,
    held_bytes: &mut u64,
    look: impl FnOnce(&Document<'_>) -> Done<T>,
) -> Done<T> {
    let room = keyspace.scratch_room().saturating_sub(*held_bytes);
    let document = Document::new(stored, keyspace.locator()).ok_or(NO_KEY)?;
    let document = document
        .within(keyspace.units_left().unwrap_or(u64::MAX))
        .holding_at_most(room);
    let result = look(&document);
    *held_bytes += document.held_bytes();
    if document.held_bytes() > room {
        keyspace.guard().exceeds(Limit::Scratch);
    }
    spend(keyspace, document.spent()).and(result)
}

/// Applies the planned changes to the document, if the request's work limit allows them.
pub(super) fn apply(keyspace: &mut KeyAccess, at: Located<'_>, plan: Plan<'_>) -> Done {
    if !keyspace.affords(plan.units()) {
        return Err(STOPPED);
    }
    if !plan.is_empty() {
        keyspace.edit_collection(at, Kind::Json, |edit| plan.apply(edit));
    }
    Ok(())
}

impl<'a> Target<'a> {
    pub(super) fn new(keyspace: &KeyAccess, key: &'a [u8], spelled: &'a [u8]) -> Done<Self> {
        let path = Path::parse(spelled);
        // Count work for an invalid path too: regular expressions before its error were compiled.
        spend(
            keyspace,
            path.as_ref()
                .map_or_else(|_| invalid_path_units(spelled), Path::parse_units),
        )?;
        Ok(Self {
            key,
            path: path?,
            spelled,
        })
    }

    /// Reads a key and a path, by default the root. At most `more` arguments may follow.
    pub(super) fn of(keyspace: &KeyAccess, args: Args<'a>, more: usize) -> Done<Self> {
        if args.len().saturating_sub(2) > more {
            return Err(SYNTAX);
        }
        Self::new(keyspace, args.get(0), args.iter().nth(1).unwrap_or(b"."))
    }

    pub(super) fn missing(&self) -> Refusal {
        let root: &[u8] = match self.spelled.first() {
            Some(b'$') => b"",
            Some(b'.' | b'[') => b"$",
            _ => b"$.",
        };
        Refusal::new(
            [
                b"ERR Path '",
                root,
                shown(self.spelled),
                b"' does not exist",
            ]
            .concat(),
        )
    }

    /// Removes the key if it has expired. Returns its location, and its collection, which may be empty.
    pub(super) fn settle<'k>(
        &self,
        keyspace: &'k mut KeyAccess,
    ) -> Done<(&'k KeyAccess, Located<'a>, CollectionRef<'k>)> {
        let at = keyspace.locate(self.key);
        keyspace.settled(at);
        Ok((keyspace, at, typed(keyspace.found(at), Kind::Json)?))
    }

    pub(super) fn change<'t, T>(
        &self,
        keyspace: &mut KeyAccess,
        decide: impl FnOnce(&Document<'_>, &mut Plan<'t>) -> Done<T>,
    ) -> Done<T> {
        let ((settled, at, stored), mut plan) = (self.settle(keyspace)?, Plan::default());
        let result = inspect(settled, stored, |document| {
            let result = decide(document, &mut plan)?;
            plan.check_size(document.text_len())?;
            Ok(result)
        })?;
        apply(keyspace, at, plan).map(|()| result)
    }

    /// Changes each JSON value of type `wanted` that the path selects. `Type::Double` means any number.
    pub(super) fn change_each<'t, T>(
        &self,
        keyspace: &mut KeyAccess,
        wanted: Type,
        mut decide: impl FnMut(&Match<'_>, &mut Plan<'t>) -> Done<T>,
    ) -> Done<Results<T>> {
        let is_legacy = self.path.is_legacy();
        self.change(keyspace, |document, plan| {
            let (matches, mut all) = (self.path.matches(document)?, Vec::new());
            // All changes are planned on the old document, so a value that is selected twice changes once.
            let (mut seen, is_alone) = (BTreeSet::new(), matches.len() == 1);
            for found in matches
                .iter()
                .filter(|found| is_alone || seen.insert(&found.location[..]))
            {
                all.push(
                    is_of(found.value, wanted)
                        .then(|| decide(found, plan))
                        .transpose()?,
                );
                document.spend(0)?;
            }
            if is_legacy {
                let first = matches.first().ok_or_else(|| self.missing())?.value;
                all = vec![Some(
                    all.into_iter()
                        .flatten()
                        .next_back()
                        .ok_or_else(|| wrong_type(wanted, first))?,
                )];
            }
            Ok(Results { all, is_legacy })
        })
    }

    /// Applies `look` to each selected value of the `wanted` type (`None`: any type). Returns `None` if the
    /// key is absent. If a legacy path selects nothing, the results hold a single `None`.
    pub(super) fn read_each<T>(
        &self,
        keyspace: &KeyAccess,
        wanted: Option<Type>,
        look: impl Fn(Value<'_>) -> T,
    ) -> Done<Option<Results<T>>> {
        let (stored, is_legacy) = (
            typed(keyspace.get(self.key), Kind::Json)?,
            self.path.is_legacy(),
        );
        let read = |document: &Document<'_>| {
            let mut all = Vec::new();
            for value in self.values(document)? {
                all.push(match wanted.filter(|wanted| !is_of(value, *wanted)) {
                    Some(wanted) if is_legacy => return Err(wrong_type(wanted, value)),
                    Some(_) => None,
                    None => Some(look(value)),
                });
                document.spend(0)?;
            }
            all.resize_with(all.len().max(is_legacy.into()), || None);
            Ok(Results { all, is_legacy })
        };
        (!stored.is_empty())
            .then(|| inspect(keyspace, stored, read))
            .transpose()
    }

    /// Returns the values that a read returns: for a legacy path at most one.
    pub(super) fn values<'d>(&'d self, document: &'d Document<'d>) -> Done<Vec<Value<'d>>> {
        let mut values = self.path.values(document)?;
        values.truncate(if self.path.is_legacy() { 1 } else { usize::MAX });
        Ok(values)
    }

    /// Fails if a path in the legacy syntax, which has no leading `$`, has selected nothing.
    pub(super) fn found<T>(&self, results: Results<T>) -> Done<Results<T>> {
        match results.all[..] {
            [None] if results.is_legacy => Err(self.missing()),
            _ => Ok(results),
        }
    }
}

fn is_of(value: Value<'_>, wanted: Type) -> bool {
    let kind = value.kind();
    kind == wanted || (kind, wanted) == (Type::Integer, Type::Double)
}

pub(super) fn wrong_type(wanted: Type, found: Value<'_>) -> Refusal {
    let (wanted, found) = (wanted.name(), found.kind().name());
    Refusal::new(format!(
        "WRONGTYPE wrong type of path value - expected {wanted} but found {found}"
    ))
}

/// Estimates the most work that the parser may have done on a path before it found an error.
fn invalid_path_units(path: &[u8]) -> u64 {
    let has_pattern = path.windows(2).any(|pair| pair == b"=~");
    path.len() as u64 * 1000 + u64::from(has_pattern) * kvorum_json::limits::PATTERN_UNITS_MAX
}
