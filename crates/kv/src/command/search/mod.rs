//! Search in a cluster. [`kvorum_search`] knows what queries mean; this module ties it to shards.
//!
//! `reading` is one phase of a search at one shard, and [`message`] has its request and its result.
//!
//! The front end runs all FT.* commands, and sends KVORUM.SEARCH to the shards. That is a
//! [sweep](crate::command::admin::sweep), so it covers a moving slot once, and waits for the keys that are
//! lent.

pub mod message;
mod reading;

use kvorum_keyspace::Rule;

use crate::command::admin::sweep::{Sweeping, of_slots};
use crate::spec::{Categories, Flags, Group, NodeCommand, SearchCommand as Is, Spec};

pub use crate::state::graphs::{GraphJob, GraphTask};
pub use crate::state::indexes::{DATABASE, Memory, Upkeep, do_upkeep, has_indexes, restore_graphs};
pub use crate::state::rows;
pub use kvorum_search::limits::KEYS_MAX;
pub use kvorum_search::{
    Answer, Command, Coordinator, Cursor, Definition, Error, Next, Synonyms, blocks_in,
    edit_dictionary, explain, script_of_add,
};

const SEARCH: u16 = 380;

pub(crate) const SEARCHING: Sweeping = of_slots(SEARCH, 2, usize::MAX);

pub(crate) const SPECS: &[Spec] = &[
    change("ft.create", -5, Is::Create).summary("Defines an index over hashes or JSON documents."),
    change("ft.alter", -6, Is::Alter).summary("Adds fields to an index."),
    change("ft.dropindex", -2, Is::DropIndex)
        .categories(Categories::DANGEROUS)
        .summary("Removes an index, and with DD its documents."),
    change("ft.del", -3, Is::Del).summary("Deletes a key that has a prefix of an index."),
    change("ft.aliasadd", 3, Is::AliasAdd).summary("Gives an index another name."),
    change("ft.aliasupdate", 3, Is::AliasUpdate).summary("Points an alias to an index."),
    change("ft.aliasdel", 2, Is::AliasDel).summary("Removes an alias."),
    // As in Redis, these two are not in @read.
    of_front_end("ft._list", 1, Is::List)
        .categories(Categories::ADMIN)
        .summary("Lists the indexes."),
    of_front_end("ft.info", 2, Is::Info)
        .summary("Describes an index, with its size and its progress."),
    read("ft.tagvals", 3, Is::TagValues).summary("Lists the values of a tag field."),
    read("ft.search", -3, Is::Search).summary("Finds the documents that match a query."),
    read("ft.aggregate", -3, Is::Aggregate)
        .summary("Groups and transforms the documents that match a query."),
    read("ft.hybrid", -3, Is::Hybrid).summary("Combines a search by text with one by vector."),
    read("ft.explain", -3, Is::Explain)
        .complexity("O(N) in the length of the query")
        .summary("Shows how a query is parsed."),
    read("ft.explaincli", -3, Is::ExplainLines)
        .complexity("O(N) in the length of the query")
        .summary("Shows how a query is parsed, as a list of lines."),
    read("ft.cursor", -4, Is::Cursor).summary("Reads or ends a cursor of FT.AGGREGATE."),
    change("ft.add", -4, Is::Add)
        .needs(Rule::Synonyms)
        .summary("Writes a hash, under the conditions that its options set."),
    read("ft.get", 3, Is::Get)
        .needs(Rule::Synonyms)
        .summary("Returns the fields of a document of an index."),
    read("ft.mget", -3, Is::Mget)
        .needs(Rule::Synonyms)
        .summary("Returns the fields of several documents of an index."),
    change("ft.synupdate", -4, Is::SynUpdate)
        .needs(Rule::Synonyms)
        .summary("Adds words to a synonym group of an index."),
    read("ft.syndump", 2, Is::SynDump)
        .needs(Rule::Synonyms)
        .complexity("O(N) in the number of words")
        .summary("Lists the synonyms of an index, with their groups."),
    read("ft.spellcheck", -3, Is::Spellcheck)
        .needs(Rule::Synonyms)
        .summary("Suggests corrections for the words of a query that no document contains."),
    change("ft.dictadd", -3, Is::DictAdd)
        .needs(Rule::Synonyms)
        .summary("Adds words to a dictionary for FT.SPELLCHECK."),
    change("ft.dictdel", -3, Is::DictDel)
        .needs(Rule::Synonyms)
        .summary("Removes words from a dictionary."),
    read("ft.dictdump", 2, Is::DictDump)
        .needs(Rule::Synonyms)
        .complexity("O(N) in the number of words")
        .summary("Lists the words of a dictionary."),
    read("kvorum.verify", -3, Is::Verify)
        .flags(Flags::ADMIN)
        .docs(Group::Kvorum, "kvorum")
        .summary(
            "Runs FT.SEARCH, and fails if a scan of any shard gives another result than its index.",
        ),
    Spec::long(SEARCH, "kvorum.search", -4, reading::begin)
        .flags(Flags::ADMIN)
        .needs(Rule::Documents)
        .docs(Group::Kvorum, "kvorum")
        .summary("For front ends: one round of a search in some slots."),
];

const fn of_front_end(name: &'static str, arity: i32, command: Is) -> Spec {
    Spec::node(name, arity, NodeCommand::Search(command))
        .flags(Flags::NOSCRIPT)
        .needs(Rule::Documents)
        .docs(Group::Search, "8.0.0")
}

const fn change(name: &'static str, arity: i32, command: Is) -> Spec {
    of_front_end(name, arity, command).flags(Flags::WRITE)
}

const fn read(name: &'static str, arity: i32, command: Is) -> Spec {
    of_front_end(name, arity, command)
        .flags(Flags::READONLY)
        .complexity("O(N) in the number of matches")
}

/// Returns true for the internal request that runs a search in one shard.
#[must_use]
#[inline]
pub fn is_shard_search(spec: &Spec) -> bool {
    spec.operation == SEARCH
}
