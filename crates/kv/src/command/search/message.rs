//! KVORUM.SEARCH, between a front end and a shard.
//!
//! ```text
//! KVORUM.SEARCH question [marker] first last [...]  -> [[[first, last], ...], seam?, validity?, verdict]
//!
//! question  | catalog version, varint | hash of the index's row 8 | verifies 1 | name, block | request |
//! verdict   | 'P' | partial result |    or    | 'C' | catalog |    or    | 'B' |
//! ```
//!
//! Either side may have a stale catalog: a front end learns of changes late, and one that dies during a
//! change leaves some shards without it. So a shard answers only if the name resolves to the same row for
//! both. A question without a request only checks for a newer catalog.

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Malformed, Reader};
use kvorum_keyspace::catalog::Catalog;

use super::rows;

/// The search request that the node which serves the client sends to one shard.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    version: u64,
    row_hash: u64,
    pub(super) verifies: bool,
    pub(crate) name: &'a [u8],
    pub(super) request: &'a [u8],
}

/// A shard's answer to its part of a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict<'a> {
    /// The encoded search result for the shard's own slots, to be merged with those of the other shards.
    Partial(&'a [u8]),
    /// The shard has these newer index definitions. The sender must adopt them, and restart the search.
    Catalog(&'a [u8]),
    /// The shard's index definitions are outdated. It must get the sender's before it can search.
    Behind,
}

impl<'a> Question<'a> {
    /// Builds the message that sends a search [request](kvorum_search::Coordinator::request) to a shard.
    /// `name` is an index or alias in `catalog`, the sender's cluster metadata.
    #[must_use]
    pub fn new(catalog: &Catalog, name: &'a [u8], request: &'a [u8], verifies: bool) -> Self {
        Self {
            version: catalog.version(),
            row_hash: row_hash(catalog, name),
            verifies,
            name,
            request,
        }
    }

    /// Returns the name and first argument of a KVORUM.SEARCH request. The caller appends the slots.
    #[must_use]
    pub fn args(&self) -> [Vec<u8>; 2] {
        let mut out = Vec::new();
        put_varint(&mut out, self.version);
        out.extend(self.row_hash.to_le_bytes());
        out.push(self.verifies.into());
        put_block(&mut out, self.name);
        out.extend_from_slice(self.request);
        [b"KVORUM.SEARCH".to_vec(), out]
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        Ok(Self {
            version: reader.varint("version")?,
            row_hash: reader.u64("hash")?,
            verifies: reader.u8("flag")? != 0,
            name: reader.block("name")?,
            request: reader.rest(),
        })
    }

    /// Returns the shard's answer if no search is needed, for example if the sender has another index
    /// definition.
    pub(super) fn early_verdict<'c>(&self, catalog: &'c Catalog) -> Option<Verdict<'c>> {
        match self.request {
            [_, ..] if self.row_hash == row_hash(catalog, self.name) => None,
            [_, ..] if catalog.version() < self.version => Some(Verdict::Behind),
            [] if catalog.version() <= self.version => Some(Verdict::Partial(&[])),
            _ => Some(Verdict::Catalog(catalog.encoded())),
        }
    }
}

fn row_hash(catalog: &Catalog, name: &[u8]) -> u64 {
    rows::hash_of(rows::resolve(catalog, name).1)
}

impl<'a> Verdict<'a> {
    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            Self::Partial(partial) => [b"P", partial].concat(),
            Self::Catalog(catalog) => [b"C", catalog].concat(),
            Self::Behind => b"B".to_vec(),
        }
    }

    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        match bytes {
            [b'P', partial @ ..] => Some(Self::Partial(partial)),
            [b'C', catalog @ ..] => Some(Self::Catalog(catalog)),
            b"B" => Some(Self::Behind),
            _ => None,
        }
    }
}
