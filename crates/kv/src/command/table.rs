//! The table of all commands, and looking them up.
//!
//! A family of commands is one file with one constant list; adding a family is one line here, or in the
//! description of its value type.

use kvorum_resp::Args;

use crate::command::admin::{catalog, fence, flush, mark, ranges, sweep, validation, view};
use crate::command::compound::{burst, session, transaction};
use crate::command::keys::{self, dump, expiry, listing, object, renaming, scan, sort};
use crate::command::scripting::{functions, scripts};
use crate::command::search;
use crate::command::server::{self, connection, introspect, pubsub};
use crate::spec::Spec;
use crate::types::{TYPES, geo, hyperloglog};

/// The command families that belong to no value type.
const OTHER_FAMILIES: &[&[Spec]] = &[
    geo::SPECS,
    geo::SEARCHES,
    hyperloglog::SPECS,
    sort::SPECS,
    keys::SPECS,
    renaming::SPECS,
    listing::SPECS,
    dump::SPECS,
    object::SPECS,
    expiry::SPECS,
    scan::SPECS,
    session::SPECS,
    transaction::SPECS,
    scripts::SPECS,
    functions::SPECS,
    catalog::SPECS,
    pubsub::SPECS,
    sweep::SPECS,
    view::SPECS,
    mark::SPECS,
    validation::SPECS,
    flush::SPECS,
    fence::SPECS,
    ranges::SPECS,
    search::SPECS,
    introspect::SPECS,
    connection::SPECS,
    server::SPECS,
];

/// The size of the name index: a power of two, at least four times the number of commands.
const NAME_INDEX_LEN: usize = 2048;

/// The largest operation number, plus one.
pub(crate) const OPERATIONS: usize = 512;

/// The longest command name. A longer name is unknown without a lookup.
const NAME_BYTES_MAX: usize = 24;

static ALL: &[&Spec] = &list_all();
static NAMES: [Option<&'static Spec>; NAME_INDEX_LEN] = index_names();
static BY_OPERATION: [Option<&'static Spec>; OPERATIONS] = index_operations();

const COUNT: usize = {
    let (mut count, mut number) = (0, 0);
    while let Some(specs) = family(number) {
        count += specs.len();
        number += 1;
    }
    count
};

const _: () = assert!(COUNT * 4 <= NAME_INDEX_LEN, "the name index is too small");

/// Returns the command family at index `number`: first those of the value types, then the others.
const fn family(mut number: usize) -> Option<&'static [Spec]> {
    let mut types = TYPES;
    while let [first, rest @ ..] = types {
        if number < first.commands.len() {
            return Some(first.commands[number]);
        }
        (number, types) = (number - first.commands.len(), rest);
    }
    match number < OTHER_FAMILIES.len() {
        true => Some(OTHER_FAMILIES[number]),
        false => None,
    }
}

/// Returns all top-level commands. Subcommands are not listed: each is in its parent's `subcommands`.
pub fn all() -> impl Iterator<Item = &'static Spec> + Clone {
    ALL.iter().copied()
}

pub fn with_subcommands() -> impl Iterator<Item = &'static Spec> {
    all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands))
}

/// Looks up a command by name, or a subcommand by `container|name`.
pub(crate) fn by_full_name(name: &[u8]) -> Option<&'static Spec> {
    match name.iter().position(|&byte| byte == b'|') {
        None => lookup(name),
        Some(bar) => lookup_subcommand(lookup(&name[..bar])?, &name[bar + 1..]),
    }
}

#[must_use]
pub const fn count() -> usize {
    COUNT
}

#[must_use]
pub fn lookup(name: &[u8]) -> Option<&'static Spec> {
    NAMES[index_of(name)?]
}

fn index_of(name: &[u8]) -> Option<usize> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let mut index = hash_name(name) % NAME_INDEX_LEN;
    while let Some(spec) = NAMES[index] {
        if spec.is_named(name) {
            return Some(index);
        }
        index = (index + 1) % NAME_INDEX_LEN;
    }
    None
}

/// The exclusive upper bound of the results of [`number`].
pub const NUMBERS: usize = FIRST_SUBCOMMAND + 256;

const FIRST_SUBCOMMAND: usize = OPERATIONS + NAME_INDEX_LEN;

fn subcommands() -> impl Iterator<Item = &'static Spec> {
    all().flat_map(|spec| spec.subcommands)
}

/// Returns a command's number for statistics. It is stable within a process, and never 0.
#[must_use]
pub fn number(spec: &Spec) -> u16 {
    if spec.operation != 0 {
        return spec.operation;
    }
    let of_subcommand =
        || Some(FIRST_SUBCOMMAND + subcommands().position(|one| one.name == spec.name)?);
    let of_command = index_of(spec.name.as_bytes()).map(|index| OPERATIONS + index);
    of_command.or_else(of_subcommand).unwrap_or(0) as u16
}

#[must_use]
pub fn numbered(number: u16) -> Option<&'static Spec> {
    match usize::from(number).checked_sub(OPERATIONS) {
        Some(index @ ..NAME_INDEX_LEN) => NAMES[index],
        Some(index) => subcommands().nth(index - NAME_INDEX_LEN),
        None => by_operation(number),
    }
}

/// Looks up a subcommand by name, ignoring case.
#[must_use]
pub fn lookup_subcommand(container: &'static Spec, name: &[u8]) -> Option<&'static Spec> {
    let prefix = container.name.len() + 1;
    container
        .subcommands
        .iter()
        .find(|spec| spec.name.as_bytes()[prefix..].eq_ignore_ascii_case(name))
}

/// Returns the spec of a request's command, or of its subcommand if it has one. Arguments are not checked.
#[must_use]
pub fn of_request(args: Args<'_>) -> Option<&'static Spec> {
    let spec = lookup(args.get(0))?;
    if spec.subcommands.is_empty() || args.len() < 2 {
        return Some(spec);
    }
    lookup_subcommand(spec, args.get(1))
}

/// Returns the command with this operation number, which identifies it in the log.
pub(crate) fn by_operation(operation: u16) -> Option<&'static Spec> {
    *BY_OPERATION.get(usize::from(operation))?
}

/// Hashes a command name with FNV-1a, ignoring case. A weak hash is safe, since clients cannot add names.
const fn hash_name(name: &[u8]) -> usize {
    let mut hash = 0x811c_9dc5u32;
    let mut at = 0;
    while at < name.len() {
        hash = (hash ^ name[at].to_ascii_lowercase() as u32).wrapping_mul(0x0100_0193);
        at += 1;
    }
    (hash ^ hash >> 15) as usize
}

const fn list_all() -> [&'static Spec; COUNT] {
    // The initial value is only a filler: every element is overwritten.
    let (mut all, mut at, mut number) = ([&burst::LOGGED; COUNT], 0, 0);
    while let Some(mut specs) = family(number) {
        while let [spec, rest @ ..] = specs {
            all[at] = spec;
            (at, specs) = (at + 1, rest);
        }
        number += 1;
    }
    all
}

const fn index_names() -> [Option<&'static Spec>; NAME_INDEX_LEN] {
    let (mut indexes, mut specs) = ([None; NAME_INDEX_LEN], ALL);
    while let [spec, rest @ ..] = specs {
        assert!(spec.name.len() <= NAME_BYTES_MAX, "a name is too long");
        let mut index = hash_name(spec.name.as_bytes()) % NAME_INDEX_LEN;
        while indexes[index].is_some() {
            index = (index + 1) % NAME_INDEX_LEN;
        }
        indexes[index] = Some(*spec);
        specs = rest;
    }
    indexes
}

const fn index_operations() -> [Option<&'static Spec>; OPERATIONS] {
    let (mut indexes, mut specs) = ([None; OPERATIONS], ALL);
    add_operations(&mut indexes, &burst::LOGGED);
    while let [spec, rest @ ..] = specs {
        add_operations(&mut indexes, spec);
        specs = rest;
    }
    indexes
}

const fn add_operations(indexes: &mut [Option<&'static Spec>], spec: &'static Spec) {
    // If this fails, it names a command whose spec lacks a required `clock`, `all_keys` or `script`.
    assert!(!spec.is_incomplete(), "{}", spec.name);
    let operation = spec.operation as usize;
    if operation != 0 {
        assert!(
            indexes[operation].is_none(),
            "an operation number is used twice"
        );
        indexes[operation] = Some(spec);
    }
    let mut subcommands = spec.subcommands;
    while let [subcommand, rest @ ..] = subcommands {
        add_operations(indexes, subcommand);
        subcommands = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_in_any_case() {
        for spec in all() {
            for name in [spec.name.to_lowercase(), spec.name.to_uppercase()] {
                assert_eq!(
                    lookup(name.as_bytes()).map(|found| found.name),
                    Some(spec.name)
                );
            }
        }
    }

    #[test]
    fn every_command_is_found_by_its_number() {
        for spec in all().chain(subcommands()) {
            let number = number(spec);
            assert!(
                number != 0 && usize::from(number) < NUMBERS,
                "{}",
                spec.name
            );
            assert_eq!(numbered(number).map(|found| found.name), Some(spec.name));
        }
        assert!(numbered(0).is_none());
    }
}
