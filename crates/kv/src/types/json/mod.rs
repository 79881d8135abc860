//! JSON documents. [`kvorum_json`] has their storage and paths; this folder has the commands.
//!
//! Writes are logged unchanged, and every replica parses them. A long text is then parsed in a long step,
//! instead of on the primary's event loop.

mod access;
mod arrays;
mod description;
mod reading;
mod scalars;
mod setting;

use kvorum_json::Path;
use kvorum_keyspace::Rule;
use kvorum_resp::Args;

use crate::limits::UNGUARDED_BYTES_MAX;
use crate::refusal::refusing;
use crate::spec::{
    Apply, Clock, Cost, Event, Flags, Group, Keys, ONE_KEY, Read, SECOND_KEY, Spec, Traits,
};

pub(super) use description::TYPE;

const READS: &[&str] = &["RO", "access"];
const UPDATES: &[&str] = &["RW", "update"];
const READS_AND_UPDATES: &[&str] = &["RW", "access", "update"];

const SPECS: &[Spec] = &[
    write::<330>("json.set", -4, refusing!(setting::set))
        .keys(ONE_KEY, UPDATES)
        .summary("Sets a document, or the values at a path."),
    write::<331>("json.mset", -4, refusing!(setting::mset))
        .keys(Keys::range(1, -1, 3), UPDATES)
        .cost(|args| cost_of(args, args.iter().skip(1).step_by(3), Cost::Nothing))
        .summary("Sets values in several documents in one step."),
    write::<332>("json.merge", 4, refusing!(setting::merge))
        .keys(ONE_KEY, UPDATES)
        .cost(|args| match args.payload_bytes() {
            ..=4096 => cost_of_write(args),
            _ => Cost::Anything,
        })
        .summary("Applies a merge patch to the values at a path."),
    delete::<333>("json.del"),
    delete::<334>("json.forget"),
    write::<335>("json.clear", -2, refusing!(setting::clear))
        .without(Flags::DENYOOM)
        .summary("Empties arrays and objects, and sets numbers to 0."),
    write::<336>("json.numincrby", 4, refusing!(scalars::calculate::<'+'>))
        .summary("Adds to numbers."),
    write::<337>("json.nummultby", 4, refusing!(scalars::calculate::<'*'>))
        .summary("Multiplies numbers."),
    write::<338>("json.numpowby", 4, refusing!(scalars::calculate::<'^'>))
        .summary("Raises numbers to a power."),
    write::<339>("json.toggle", 3, refusing!(scalars::toggle)).summary("Negates booleans."),
    write::<340>("json.strappend", -3, refusing!(scalars::strappend))
        .cost(cost_of_copy)
        .summary("Appends to strings."),
    write::<341>("json.arrappend", -4, refusing!(arrays::append))
        .summary("Appends items to arrays."),
    write::<342>("json.arrinsert", -5, refusing!(arrays::insert))
        .summary("Inserts items into arrays."),
    write::<343>("json.arrpop", -2, refusing!(arrays::pop))
        .cost(cost_of_copy)
        .without(Flags::DENYOOM)
        .summary("Removes an item from arrays, and returns it."),
    write::<344>("json.arrtrim", 5, refusing!(arrays::trim))
        .without(Flags::DENYOOM)
        .summary("Keeps only a range of items in arrays."),
    read(345, "json.get", -2, refusing!(reading::get))
        .cost(|args| match args.len() {
            ..=3 => cost_of_read(args),
            _ => Cost::Anything,
        })
        .summary("Returns the values at paths as JSON."),
    read(346, "json.mget", -3, refusing!(reading::mget))
        .keys(Keys::range(1, -2, 1), READS)
        .cost(|args| cost_of(args, args.iter().next_back(), Cost::Reply))
        .summary("Returns the values at one path in several documents."),
    read(347, "json.type", -2, refusing!(reading::kind)).summary("Returns the types of values."),
    read(348, "json.strlen", -2, refusing!(reading::strlen))
        .summary("Counts the bytes of strings."),
    read(349, "json.arrlen", -2, refusing!(reading::arrlen)).summary("Counts the items of arrays."),
    read(350, "json.objlen", -2, refusing!(reading::objlen))
        .summary("Counts the members of objects."),
    read(351, "json.objkeys", -2, refusing!(reading::objkeys))
        .cost(cost_of_walk)
        .summary("Returns the member names of objects."),
    read(352, "json.arrindex", -4, refusing!(arrays::index))
        .cost(cost_of_walk)
        .summary("Finds a value in arrays."),
    read(353, "json.resp", -2, refusing!(reading::resp))
        .cost(cost_of_walk)
        .summary("Returns JSON values as RESP types."),
    DEBUG,
];

const DEBUG: Spec = Spec::container(
    "json.debug",
    &[
        Spec::pure("json.debug|help", 2, reading::debug_help)
            .needs(Rule::Documents)
            .docs(Group::Json, "8.0.0")
            .summary("Lists the subcommands."),
        read(354, "json.debug|memory", -3, refusing!(reading::memory))
            .keys(SECOND_KEY, READS)
            .cost(|args| cost_of(args, args.iter().skip(3), Cost::Reply))
            .summary("Counts the bytes of values as compact JSON."),
    ],
)
.docs(Group::Json, "8.0.0")
.needs(Rule::Documents)
.summary("Inspects documents.");

const fn of_documents(spec: Spec) -> Spec {
    spec.needs(Rule::Documents)
        .clock(Clock::Unused)
        .docs(Group::Json, "8.0.0")
        .complexity("O(N) in the size of the values that the path visits")
}

const fn write<const OPERATION: u16>(name: &'static str, arity: i32, apply: Apply) -> Spec {
    of_documents(Spec::verbatim::<OPERATION>(name, arity, apply))
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, READS_AND_UPDATES)
        .cost(cost_of_write)
}

const fn delete<const OPERATION: u16>(name: &'static str) -> Spec {
    write::<OPERATION>(name, -2, refusing!(setting::delete))
        .without(Flags::DENYOOM)
        .keys(ONE_KEY, &["RW", "delete"])
        .event(Event::Named("json.del"))
        .traits(Traits::NO_DEL_EVENT)
        .summary("Removes a document, or the values at a path.")
}

const fn read(operation: u16, name: &'static str, arity: i32, read: Read) -> Spec {
    of_documents(Spec::read(operation, name, arity, read))
        .keys(ONE_KEY, READS)
        .cost(cost_of_read)
}

/// Returns a JSON command's cost class. A path that selects several values can be slow even in a short
/// document.
fn cost_of<'a>(args: Args<'_>, paths: impl IntoIterator<Item = &'a [u8]>, usual: Cost) -> Cost {
    let is_short = args.payload_bytes() as u64 <= UNGUARDED_BYTES_MAX;
    match is_short && paths.into_iter().all(Path::is_surely_definite) {
        true => usual,
        false => Cost::Anything,
    }
}

fn cost_of_write(args: Args<'_>) -> Cost {
    cost_of(args, args.iter().nth(1), Cost::Nothing)
}

fn cost_of_copy(args: Args<'_>) -> Cost {
    cost_of(args, args.iter().nth(1), Cost::Copy)
}

fn cost_of_read(args: Args<'_>) -> Cost {
    cost_of(args, args.iter().nth(2), Cost::Reply)
}

/// Returns the cost of a read that visits each child of a value.
fn cost_of_walk(args: Args<'_>) -> Cost {
    cost_of(args, args.iter().nth(2), Cost::Values)
}
