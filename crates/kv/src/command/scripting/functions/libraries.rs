//! The libraries of functions as rows of the catalog.
//!
//! ```text
//! `l` name of a library               its text
//! `f` name of a function, lower case  library, block | name, block | flags 1 | description, block, if any
//! `bswitching`                        the version before the change, varint | for each function: name, block
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_base::cursor::{Reader, put_block, put_varint};
use kvorum_keyspace::catalog::{Catalog, FUNCTION_ROW, LIBRARY_ROW, Rows, SWITCHING_ROW, rows_of};

use crate::command::scripting::script::library::{self, Function};
use crate::state::Keyspace;

fn row_name(kind: u8, name: &[u8]) -> Bytes {
    [&[kind], name].concat().into()
}

pub(super) fn all(rows: &Rows) -> impl Iterator<Item = (&[u8], &[u8])> {
    rows_of(rows, LIBRARY_ROW)
}

pub(super) fn text<'a>(rows: &'a Rows, library: &[u8]) -> Option<&'a [u8]> {
    rows.get(&row_name(LIBRARY_ROW, library))
        .map(|text| &text[..])
}

/// Returns all functions, each with the name of its library.
pub(super) fn functions(rows: &Rows) -> impl Iterator<Item = (&[u8], Function)> {
    rows_of(rows, FUNCTION_ROW).filter_map(|(_, row)| read_function(row))
}

/// Looks up a function, ignoring case. Also returns the text of its library.
pub(crate) fn function<'a>(rows: &'a Rows, name: &[u8]) -> Option<(Function, &'a [u8])> {
    let (library, function) =
        read_function(rows.get(&row_name(FUNCTION_ROW, &name.to_ascii_lowercase()))?)?;
    Some((function, text(rows, library)?))
}

fn read_function(row: &[u8]) -> Option<(&[u8], Function)> {
    let mut reader = Reader::new(row);
    let library = reader.block("library").ok()?;
    let function = Function {
        name: String::from_utf8(reader.block("name").ok()?.to_vec()).ok()?,
        flags: reader.u8("flags").ok()?,
        description: reader.block("description").ok().map(<[u8]>::to_vec),
    };
    Some((library, function))
}

/// Removes a library and its functions. Returns whether it existed.
pub(super) fn remove(rows: &mut Rows, library: &[u8]) -> bool {
    if rows.remove(&row_name(LIBRARY_ROW, library)).is_none() {
        return false;
    }
    let is_its = |row: &[u8]| Reader::new(row).block("library").ok() == Some(library);
    rows.retain(|name, row| name.first() != Some(&FUNCTION_ROW) || !is_its(row));
    true
}

pub(super) fn clear(rows: &mut Rows) {
    rows.retain(|name, _| !matches!(name.first(), Some(&(LIBRARY_ROW | FUNCTION_ROW))));
}

/// Runs a function library, and adds it and its functions to the cluster metadata `rows`. After an error,
/// `rows` may be half-updated and must be discarded.
pub(super) fn add(keyspace: &Keyspace, rows: &mut Rows, text: &[u8]) -> Result<(), Vec<u8>> {
    let name = library::name_of(text)?;
    if rows
        .insert(row_name(LIBRARY_ROW, name.as_bytes()), text.to_vec().into())
        .is_some()
    {
        return Err(format!("ERR Library '{name}' already exists").into());
    }
    for function in library::functions_of(keyspace, text)? {
        let mut row = Vec::new();
        put_block(&mut row, name.as_bytes());
        put_block(&mut row, function.name.as_bytes());
        row.push(function.flags);
        if let Some(description) = &function.description {
            put_block(&mut row, description);
        }
        let row_name = row_name(FUNCTION_ROW, function.name.to_ascii_lowercase().as_bytes());
        if rows.insert(row_name, row.into()).is_some() {
            return Err(format!("ERR Function {} already exists", function.name).into());
        }
    }
    Ok(())
}

/// Returns the names of the functions whose calls wait until every shard has their change.
pub(super) fn switching(rows: &Rows) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(rows.get(SWITCHING_ROW).map_or(&[][..], |row| &row[..]));
    let has_version = reader.varint("version").is_ok();
    std::iter::from_fn(move || reader.block("function").ok().filter(|_| has_version))
}

/// Adds the functions of all libraries that differ between `before` and `rows` to the switching row. The
/// version makes each value of that row unique, so a compare-and-swap cannot end a later switch.
pub(super) fn begin_switch(before: &Catalog, rows: &mut Rows) {
    let (old, new) = (before.rows(), &*rows);
    let libraries = all(old).chain(all(new)).map(|(name, _)| name);
    let changed = BTreeSet::from_iter(libraries.filter(|name| text(old, name) != text(new, name)));
    if changed.is_empty() {
        return;
    }
    let names = (functions(old).chain(functions(new)))
        .filter(|(library, _)| changed.contains(library))
        .map(|(_, function)| function.name.into_bytes());
    let mut row = Vec::new();
    put_varint(&mut row, before.version());
    for name in BTreeSet::from_iter(names.chain(switching(old).map(<[u8]>::to_vec))) {
        put_block(&mut row, &name);
    }
    rows.insert(Bytes::from_static(SWITCHING_ROW), row.into());
}
