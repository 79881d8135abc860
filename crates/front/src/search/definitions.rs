//! Turns commands on indexes, aliases, synonyms and dictionaries into [catalog](crate::catalog) changes.
//!
//! Every row that a command reads is part of its compare-and-swap, even if it stays unchanged. So the shard
//! manager confirms the rows on which an error is based.

use std::collections::BTreeMap;

use kvorum_kv::catalog::{DICTIONARY_ROW, INDEX_ROW, rows_of};
use kvorum_kv::limits::{CATALOG_BYTES_MAX, DICTIONARIES_MAX, INDEXES_MAX};
use kvorum_kv::search::{DATABASE, Definition, Error, edit_dictionary, rows};
use kvorum_kv::{Catalog, NodeCommand, Run, SearchCommand as Is, Spec};
use kvorum_resp::Args;

use crate::catalog::Change;
use crate::connection::client::Client;
use crate::limits::CATALOG_RESERVE_BYTES;

/// A result whose error is the text of an error reply.
pub(super) type Done<T = ()> = Result<T, Vec<u8>>;
pub(super) type Request<'a> = (&'static Spec, Args<'a>);

const NO_PERMISSIONS: &str =
    "NOPERM User does not have the required permissions to query the index";

/// Returns an error's reply text. Syntax errors lose their `ERR` prefix: client libraries match their start.
pub(super) fn text_of(error: &Error) -> Vec<u8> {
    let bare = error.text().strip_prefix("ERR ");
    let bare = bare.filter(|text| text.starts_with("Syntax error"));
    bare.unwrap_or(error.text()).into()
}

/// Returns the error for an unknown index. Client libraries search it for either of two Redis messages, so it
/// contains both. For FT.DROPINDEX they compare the whole text, so that error is exactly Redis's.
pub(super) fn unknown(spec: &Spec, name: &[u8]) -> Vec<u8> {
    if matches!(spec.run, Run::Node(NodeCommand::Search(Is::DropIndex))) {
        return "Unknown Index name".into();
    }
    [
        b"Unknown index name ",
        &name[..name.len().min(128)],
        b": no such index",
    ]
    .concat()
}

/// Checks that the user may access all keys with these prefixes, since a search names no keys itself.
pub(super) fn check_permissions(
    client: &Client,
    request: Request<'_>,
    prefixes: &[Vec<u8>],
    writes: bool,
) -> Done {
    let (spec, args) = request;
    match &client.restricted {
        Some(user) if !user.permissions.covers(spec, args, prefixes, writes) => {
            Err(NO_PERMISSIONS.into())
        }
        _ => Ok(()),
    }
}

/// Computes the change of the stored index metadata for an FT.* command, or for a flush.
pub(crate) fn change(catalog: &Catalog, client: &Client, request: Request<'_>) -> Change {
    let mut change = Change::default();
    match request.0.run {
        Run::Node(NodeCommand::Search(command @ (Is::DictAdd | Is::DictDel))) => {
            let done = change_dictionary(catalog, request.1, command == Is::DictAdd, &mut change);
            let done = done.and_then(|count| check_reserve(catalog, &change).map(|()| count));
            return change.ended(done.map(Some));
        }
        Run::Node(_) => {}
        // As in Redis, a flush removes the dictionaries too.
        _ => rows_of(catalog.rows(), DICTIONARY_ROW)
            .for_each(|(name, row)| change.put(DICTIONARY_ROW, name, row, Vec::new())),
    }
    let mut draft = Draft {
        catalog,
        client,
        request,
        rows: BTreeMap::new(),
    };
    let mut done = draft.run();
    for (name, after) in draft.rows {
        change.put(INDEX_ROW, name, rows::row_of(catalog, name), after);
    }
    if matches!(request.0.run, Run::Node(NodeCommand::Search(Is::SynUpdate))) {
        done = done.and_then(|()| check_reserve(catalog, &change));
    }
    change.ended(done.map(|()| None))
}

/// Refuses a change of indexes or dictionaries that would grow the cluster's metadata into the space that is
/// reserved for users, settings, backups and standbys.
fn check_reserve(catalog: &Catalog, change: &Change) -> Done {
    let growth =
        (change.rows.iter()).map(|[_, before, after]| after.len().saturating_sub(before.len()));
    let (growth, limit) = (
        growth.sum::<usize>(),
        CATALOG_BYTES_MAX - CATALOG_RESERVE_BYTES,
    );
    if growth > 0 && catalog.encoded().len() + growth > limit {
        let all = "dictionaries, synonyms, indexes, functions and users";
        return Err(format!("ERR {all} would take more than {limit} bytes: delete some").into());
    }
    Ok(())
}

/// Runs FT.DICTADD or FT.DICTDEL, and returns the number of added or removed words.
fn change_dictionary(
    catalog: &Catalog,
    args: Args<'_>,
    adds: bool,
    change: &mut Change,
) -> Done<i64> {
    let (name, argv) = (args.get(1), Vec::from_iter(args.iter().skip(2)));
    let before = rows::dictionary(catalog, name);
    let edited = edit_dictionary(before, &argv, adds).map_err(|error| text_of(&error));
    let after = edited.as_ref().map_or(before, |(after, _)| after);
    change.put(DICTIONARY_ROW, name, before, after.to_vec());
    let is_full = || rows_of(catalog.rows(), DICTIONARY_ROW).count() >= DICTIONARIES_MAX;
    if adds && before.is_empty() && is_full() {
        return Err(format!("ERR a cluster has at most {DICTIONARIES_MAX} dictionaries").into());
    }
    edited.map(|(_, count)| count as i64)
}

struct Draft<'a> {
    catalog: &'a Catalog,
    client: &'a Client,
    request: Request<'a>,
    /// The new value of each metadata row that the command has read or written; empty for an absent row.
    rows: BTreeMap<&'a [u8], Vec<u8>>,
}

impl<'a> Draft<'a> {
    fn run(&mut self) -> Done {
        let (spec, args) = self.request;
        let Run::Node(NodeCommand::Search(command)) = spec.run else {
            // A flush drops all indexes. Add a dummy row in case there are none: an empty change would be
            // answered with OK, and the flush would never run.
            self.read(b"");
            self.rows
                .extend(rows::all(self.catalog).map(|(name, _)| (name, Vec::new())));
            return Ok(());
        };
        let (argv, name) = (Vec::from_iter(args.iter().skip(1)), args.get(1));
        let (name, row) = match command {
            Is::Create => (name, self.create(&argv)?),
            Is::Alter => {
                let (name, old) = self.index(name)?;
                let new = old.altered(&argv[1..]).map_err(|error| text_of(&error))?;
                (name, rows::of_definition(&new))
            }
            Is::SynUpdate => {
                let (name, old) = self.index(name)?;
                // Synonyms apply to all documents immediately, so this option changes nothing.
                let skips = argv[2].eq_ignore_ascii_case(b"SKIPINITIALSCAN");
                let added = &argv[2 + usize::from(skips)..];
                let synonyms = old.synonyms().clone().with_words(argv[1], added);
                let synonyms = synonyms.map_err(|error| text_of(&error))?;
                (name, rows::of_definition(&old.with_synonyms(synonyms)))
            }
            Is::DropIndex => (self.drop_aliases(name, &argv[1..])?, Vec::new()),
            _ => (name, self.alias(command, &argv)?),
        };
        if self.read(name).is_empty() && rows::all(self.catalog).count() >= INDEXES_MAX {
            return Err(
                format!("ERR a cluster has at most {INDEXES_MAX} indexes and aliases").into(),
            );
        }
        self.rows.insert(name, row);
        Ok(())
    }

    fn read(&mut self, name: &'a [u8]) -> &'a [u8] {
        let row = rows::row_of(self.catalog, name);
        self.rows.entry(name).or_insert_with(|| row.to_vec());
        row
    }

    /// Returns the name and the definition of the index that a name or an alias stands for.
    fn index(&mut self, given: &'a [u8]) -> Done<(&'a [u8], Definition)> {
        let name = rows::alias_in(self.read(given)).unwrap_or(given);
        let definition =
            rows::definition_in(self.read(name)).ok_or_else(|| unknown(self.request.0, given))?;
        check_permissions(self.client, self.request, definition.prefixes(), false)
            .map(|()| (name, definition))
    }

    fn create(&mut self, args: &[&'a [u8]]) -> Done<Vec<u8>> {
        if self.client.database() != DATABASE {
            return Err("Cannot create index on db != 0".into());
        }
        let definition = Definition::parse(args).map_err(|error| text_of(&error))?;
        check_permissions(self.client, self.request, definition.prefixes(), false)?;
        match self.read(args[0]) {
            [] => Ok(rows::of_definition(&definition)),
            _ => Err("Index already exists".into()),
        }
    }

    /// Removes the aliases of the index that FT.DROPINDEX names, and returns the index's real name.
    fn drop_aliases(&mut self, given: &'a [u8], options: &[&[u8]]) -> Done<&'a [u8]> {
        // Some client libraries send an empty argument to FT.DROPINDEX when they omit the option DD.
        if !matches!(options, [] | [b""]) {
            return Err("ERR FT.DROPINDEX takes only the option DD".into());
        }
        let (name, _) = self.index(given)?;
        let aliases = rows::all(self.catalog).filter(|(_, row)| rows::alias_in(row) == Some(name));
        self.rows
            .extend(aliases.map(|(alias, _)| (alias, Vec::new())));
        Ok(name)
    }

    /// Runs FT.ALIASADD, FT.ALIASUPDATE or FT.ALIASDEL. Returns the alias's new value, empty if deleted.
    fn alias(&mut self, command: Is, args: &[&'a [u8]]) -> Done<Vec<u8>> {
        let old = self.read(args[0]);
        match (command, rows::alias_in(old)) {
            (Is::AliasDel, None) => return Err("Alias does not exist".into()),
            (Is::AliasAdd, Some(_)) => return Err("Alias already exists".into()),
            (_, None) if !old.is_empty() => {
                return Err("Alias conflicts with an existing index name".into());
            }
            (_, Some(index)) if !self.read(index).is_empty() => drop(self.index(index)?),
            _ => {}
        }
        args.get(1).map_or(Ok(Vec::new()), |index| {
            Ok(rows::of_alias(self.index(index)?.0))
        })
    }
}
