//! The value types. Each has a folder with its commands, and a [`ValueType`] in `description.rs`. The command
//! table, DUMP and RESTORE, views, backups, journals, imports and the key browser work from them.
//!
//! A new type needs its folder and an entry in [`TYPES`]. The crates below need their own part: the keyspace
//! a [`Kind`] with the rule for its elements, and `kvorum_rdb` the bytes of its form.
//!
//! `geo` and `hyperloglog` are not types: their commands work on sorted sets and strings.

pub(crate) mod blocked;
mod bloom;
pub(crate) mod changes;
mod client;
pub(crate) mod collections;
pub(crate) mod expiry;
pub(crate) mod geo;
mod hashes;
pub(crate) mod hyperloglog;
mod json;
mod lists;
mod murmur;
pub(crate) mod rdb;
mod sets;
mod sorted_sets;
pub(crate) mod streams;
pub(crate) mod strings;
pub(crate) mod timeouts;

use kvorum_base::UnixMillis;
use kvorum_keyspace::collection::{CollectionRef, Kind};
use kvorum_keyspace::{KeyAccess, Rule, ValueRef};
use kvorum_resp::Replies;

use crate::spec::Spec;
use changes::{Changes, Flow, Steps, Versions};
use rdb::{PartPosition, Sink, Source};

pub use client::{Browsing, Copying, Page};

/// All types, in the order in which COMMAND lists their commands.
pub static TYPES: &[&ValueType] = &[
    &strings::TYPE,
    &hashes::TYPE,
    &lists::TYPE,
    &sets::TYPE,
    &sorted_sets::TYPE,
    &streams::TYPE,
    &json::TYPE,
    &bloom::TYPE,
];

#[derive(Debug)]
pub struct ValueType {
    /// The reply of TYPE.
    pub name: &'static str,
    /// The feature that introduced the type; `None` if kvorum has always had it.
    pub(crate) rule: Option<Rule>,
    pub(crate) commands: &'static [&'static [Spec]],
    /// How the type is stored as a collection; `None` for strings, the only other values.
    pub(crate) collection: Option<CollectionType>,
    /// The type in RDB files and payloads.
    pub rdb: kvorum_rdb::Kind,
    /// The byte that marks a key of this type in the [pages](crate::page) of a backup: 1 to 15, except 7.
    pub(crate) page_code: u8,
    /// The command (and subcommand) that returns the length of a value, such as `LLEN`.
    pub(crate) len_command: &'static str,
    /// How the key browser shows a value.
    pub preview: Browsing,
    /// How tools copy a value between servers; `None` if reading and adding elements is not enough.
    pub copying: Option<Copying>,
}

/// How the generic commands handle a type that is stored as a collection.
#[derive(Debug)]
pub(crate) struct CollectionType {
    pub(crate) kind: Kind,
    /// Returns the reply of OBJECT ENCODING: the encoding that Redis would choose for these contents.
    pub(crate) encoding: fn(CollectionRef<'_>) -> &'static str,
    /// Writes the whole value as KVORUM.VIEW READ shows it, at the snapshot's time.
    pub(crate) reply: fn(&KeyAccess, CollectionRef<'_>, UnixMillis, &mut Replies<'_>),
    /// Emits the RDB parts of a value: see [`rdb::save`].
    pub(crate) save: fn(CollectionRef<'_>, UnixMillis, &mut PartPosition, Sink<'_>) -> Option<()>,
    /// Builds the collection's stored encoding from RDB parts; `None` if they are not a valid value.
    pub(crate) load: fn(&KeyAccess, Source<'_>) -> Option<Vec<u8>>,
    /// Writes the commands that turn the old version into the new one: see [`changes`].
    pub(crate) changes: fn(Versions<'_>, &mut Steps, &mut Changes<'_>) -> Flow,
}

impl ValueType {
    /// Returns the type that TYPE calls by this name.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<&'static Self> {
        Self::find(|one| one.name.as_bytes() == name)
    }

    #[must_use]
    pub fn of_rdb(kind: kvorum_rdb::Kind) -> Option<&'static Self> {
        Self::find(|one| one.rdb == kind)
    }

    /// Builds the request that returns the length of the value at `key`.
    #[must_use]
    pub fn len_request<'a>(&self, key: &'a [u8]) -> Vec<&'a [u8]> {
        self.len_command
            .split(' ')
            .map(str::as_bytes)
            .chain([key])
            .collect()
    }

    pub(crate) fn of(value: ValueRef<'_>) -> &'static Self {
        match value {
            ValueRef::String(_) => &strings::TYPE,
            ValueRef::Collection(collection) => Self::stored_as(collection.kind()),
        }
    }

    pub(crate) fn stored_as(kind: Kind) -> &'static Self {
        Self::find(|one| one.collection.as_ref().is_some_and(|own| own.kind == kind))
            .expect("every kind is in TYPES")
    }

    pub(crate) fn find(is_it: impl Fn(&Self) -> bool) -> Option<&'static Self> {
        TYPES.iter().copied().find(|one| is_it(one))
    }
}

impl CollectionType {
    pub(crate) fn of(collection: CollectionRef<'_>) -> &'static Self {
        let described = &ValueType::stored_as(collection.kind()).collection;
        described.as_ref().expect("found by its collection")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptions_agree_with_the_keyspace_and_each_other() {
        for kind in (0..=u8::MAX).filter_map(Kind::of_number) {
            assert_eq!(ValueType::stored_as(kind).name, kind.name());
        }
        for one in TYPES {
            let is_alike =
                |other: &ValueType| other.page_code == one.page_code || other.rdb == one.rdb;
            assert_eq!(ValueType::find(is_alike).unwrap().name, one.name);
            assert!(matches!(one.page_code, 1..=6 | 8..=14), "{}", one.name);
            for spec in one.commands.concat() {
                let is_early = |level| {
                    spec.is_known_at(level) && one.rule.is_some_and(|rule| !rule.holds_at(level))
                };
                assert!(
                    !(0..=kvorum_keyspace::LEVEL_MAX).any(is_early),
                    "{}",
                    spec.name
                );
            }
        }
    }
}
