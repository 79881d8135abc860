//! Indexes, aliases and dictionaries as rows of the catalog. Backups and the journal store these bytes.
//!
//! ```text
//! name of the row   'i' | the name of the index or the alias
//! an index          'D' | the arguments after FT.CREATE, as blocks
//! with synonyms     'S' | synonyms, block | the row of the index without them
//! an alias          'A' | the name of its index
//!
//! name of the row   'd' | the name of the dictionary
//! a dictionary      its words, as blocks
//! ```

use kvorum_base::Reader;
use kvorum_base::cursor::put_block;
use kvorum_keyspace::catalog::{Catalog, DICTIONARY_ROW, INDEX_ROW, rows_of};
use kvorum_search::{Definition, Synonyms, blocks_in};

const DEFINITION: u8 = b'D';
const SYNONYMS: u8 = b'S';
const ALIAS: u8 = b'A';

/// Encodes a search index's definition and synonyms for storage in the cluster-wide metadata.
#[must_use]
pub fn of_definition(definition: &Definition) -> Vec<u8> {
    let (mut row, synonyms) = (Vec::new(), definition.synonyms().encoded());
    if !synonyms.is_empty() {
        row.push(SYNONYMS);
        put_block(&mut row, synonyms);
    }
    row.push(DEFINITION);
    definition
        .args()
        .iter()
        .for_each(|arg| put_block(&mut row, arg));
    row
}

/// Encodes an alias of `index` as a row of the cluster-wide metadata.
#[must_use]
pub fn of_alias(index: &[u8]) -> Vec<u8> {
    [&[ALIAS], index].concat()
}

/// Decodes the index definition in a row; `None` for an alias, or for options unknown to this version.
#[must_use]
pub fn definition_in(row: &[u8]) -> Option<Definition> {
    let args = blocks_in(schema_in(row).strip_prefix(&[DEFINITION])?);
    let definition = Definition::parse(&Vec::from_iter(args)).ok()?;
    Some(definition.with_synonyms(Synonyms::decode(synonyms_in(row))))
}

/// Returns an encoded index definition without its synonyms. The index is rebuilt only if these bytes change.
pub(crate) fn schema_in(row: &[u8]) -> &[u8] {
    split(row).map_or(row, |(_, schema)| schema)
}

/// Returns the synonyms part of an encoded index definition; empty if it has none.
#[must_use]
pub fn synonyms_in(row: &[u8]) -> &[u8] {
    split(row).map_or(&[], |(synonyms, _)| synonyms)
}

fn split(row: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut reader = Reader::new(row.strip_prefix(&[SYNONYMS])?);
    Some((reader.block("synonyms").ok()?, reader.rest()))
}

/// Returns the encoded FT.DICTADD dictionary `name` from the cluster metadata; empty if there is none.
#[must_use]
pub fn dictionary<'a>(catalog: &'a Catalog, name: &[u8]) -> &'a [u8] {
    let name = [&[DICTIONARY_ROW], name].concat();
    catalog.rows().get(&name[..]).map_or(&[], |row| row)
}

/// If `row` encodes an alias, returns the name of the search index that it points to.
#[must_use]
pub fn alias_in(row: &[u8]) -> Option<&[u8]> {
    row.strip_prefix(&[ALIAS])
}

/// Returns the encoded index definition or alias with this name; empty if there is none.
#[must_use]
pub fn row_of<'a>(catalog: &'a Catalog, name: &[u8]) -> &'a [u8] {
    catalog
        .rows()
        .get(&[&[INDEX_ROW], name].concat()[..])
        .map_or(&[], |row| row)
}

/// Looks up a search index by name or alias. Returns its real name and its encoded definition.
#[must_use]
pub fn resolve<'a>(catalog: &'a Catalog, name: &'a [u8]) -> (&'a [u8], &'a [u8]) {
    let row = row_of(catalog, name);
    alias_in(row).map_or((name, row), |index| (index, row_of(catalog, index)))
}

pub fn all(catalog: &Catalog) -> impl Iterator<Item = (&[u8], &[u8])> {
    rows_of(catalog.rows(), INDEX_ROW)
}

/// Returns the hash of an encoded index definition, which identifies the index in messages and file names.
pub(crate) fn hash_of(row: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(row)
}
