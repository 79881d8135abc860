//! The format of a graph's cache, which spares a restart from linking every vector again.
//!
//! The ids of documents and nodes differ after a restart, so a record names its node by the hash of
//! its vector. The vectors themselves are in the keyspace. Integers are little-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | `kvorumVG` |
//! | 1 | version: 1 |
//! | 1, 1 | element type and metric, numbered in the order of their enums |
//! | 4, 4, 4 | dimensions, M, EF_CONSTRUCTION |
//! | 4 | number of records |
//! | | the records |
//! | 4 | CRC32C of all bytes before |
//!
//! | bytes | content of a record |
//! |---|---|
//! | 1 | number of layers; 0 for a node that is not linked, whose record ends here |
//! | 8 | XXH3 of the vector's blob |
//! | varints | for each layer from 0: the number of links, then the record that each leads to |
//!
//! The file needs no fsync. It may be torn, old, or another replica's.

use kvorum_base::crc::{crc32c, crc32c_from};
use kvorum_base::cursor::put_varint;
use kvorum_base::{Malformed, Reader};

use crate::graph::{Graph, Layers, Parameters};
use crate::limits::{CACHE_BYTE_UNITS, LEVEL_MAX};
use crate::space::Space;
use crate::store::{Node, Store};
use crate::table::Table;

const MAGIC: &[u8] = b"kvorumVG";
const VERSION: u8 = 1;

/// Serializes a snapshot of an HNSW graph incrementally, so that a restart need not rebuild the graph.
pub struct CacheEncoder {
    /// The file's header; empty once `encode` has written it.
    header: Vec<u8>,
    layers: Layers,
    hashes: Table<u64>,
    nodes: std::ops::Range<u32>,
    /// The CRC of the bytes so far; `None` once `encode` has appended it.
    checksum: Option<u32>,
}

/// Reads a saved HNSW graph, one node at a time.
pub(crate) struct CacheDecoder {
    bytes: Vec<u8>,
    parameters: Parameters,
    records: u32,
    first: Position,
    next: Position,
}

#[derive(Clone, Copy)]
struct Position {
    record: u32,
    offset: usize,
    /// The CRC of the saved graph's bytes up to this position.
    checksum: u32,
}

/// A node of a saved HNSW graph. Decoding checks how many neighbours it has, but not that they exist.
pub(crate) struct Record {
    pub(crate) number: u32,
    /// The hash of the node's vector; `None` if the node was not in the graph, and so has no neighbour lists.
    pub(crate) hash: Option<u64>,
    /// For each graph layer, the `number` of each neighbour's record.
    pub(crate) lists: Vec<Vec<u32>>,
}

impl CacheEncoder {
    pub(crate) fn new(graph: &Graph, store: &Store) -> Self {
        let mut header = definition(store.vectors().space(), graph.parameters());
        header.extend(store.ids().end().to_le_bytes());
        Self {
            header,
            layers: graph.layers().clone(),
            hashes: store.hashes().clone(),
            nodes: 0..store.ids().end(),
            checksum: Some(0),
        }
    }

    /// Encodes more of the graph into `out` for about `units` nanoseconds. Returns whether it is complete.
    pub fn encode(&mut self, units: u64, out: &mut Vec<u8>) -> bool {
        let Some(checksum) = self.checksum.take() else {
            return true;
        };
        let start = out.len();
        out.append(&mut self.header);
        while (out.len() - start) as u64 * CACHE_BYTE_UNITS <= units
            && let Some(id) = self.nodes.next()
        {
            self.encode_record(Node(id), out);
        }
        let checksum = crc32c_from(checksum, &out[start..]);
        if self.nodes.is_empty() {
            out.extend(checksum.to_le_bytes());
        } else {
            self.checksum = Some(checksum);
        }
        self.nodes.is_empty()
    }

    fn encode_record(&self, node: Node, out: &mut Vec<u8>) {
        if !self.layers.is_linked(node) {
            out.push(0);
            return;
        }
        let level = self.layers.level(node);
        out.push(level + 1);
        out.extend(self.hashes.get(node.0).to_le_bytes());
        for layer in 0..=level {
            let neighbours = self.layers.neighbours(node, layer);
            put_varint(out, neighbours.len() as u64);
            for neighbour in neighbours {
                put_varint(out, neighbour.0.into());
            }
        }
    }
}

impl CacheDecoder {
    /// Opens a saved graph. Fails unless its header has the same space and parameters.
    pub(crate) fn new(
        bytes: Vec<u8>,
        space: Space,
        parameters: Parameters,
    ) -> Result<Self, Malformed> {
        let (mut reader, expected) = (Reader::new(&bytes), definition(space, parameters));
        if reader.take(expected.len(), "header of a graph")? != expected {
            return Err(reader.malformed("version or definition of a graph"));
        }
        let records = reader.u32("number of records")?;
        let offset = reader.position();
        let first = Position {
            record: 0,
            offset,
            checksum: crc32c(&bytes[..offset]),
        };
        Ok(Self {
            bytes,
            parameters,
            records,
            first,
            next: first,
        })
    }

    /// Returns the next record. After the last one, verifies the checksum, returns `None` and rewinds.
    pub(crate) fn next_record(&mut self) -> Result<Option<Record>, Malformed> {
        let rest = &self.bytes[self.next.offset..];
        let mut reader = Reader::new(rest);
        if self.next.record == self.records {
            if rest != self.next.checksum.to_le_bytes() {
                return Err(reader.malformed("checksum"));
            }
            self.next = self.first;
            return Ok(None);
        }
        let record = self.decode_record(&mut reader)?;
        self.next = Position {
            record: self.next.record + 1,
            offset: self.next.offset + reader.position(),
            checksum: crc32c_from(self.next.checksum, &rest[..reader.position()]),
        };
        Ok(Some(record))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    fn decode_record(&self, reader: &mut Reader<'_>) -> Result<Record, Malformed> {
        let layers = varint_below(reader, u32::from(LEVEL_MAX) + 2, "number of layers")? as u8;
        let hash = (layers > 0).then(|| reader.u64("hash")).transpose()?;
        let mut lists = Vec::new();
        for layer in 0..layers {
            let links_max = self.parameters.links_max(layer) as u32;
            let links = varint_below(reader, links_max + 1, "number of links")?;
            let list = (0..links).map(|_| varint_below(reader, self.records, "link"));
            lists.push(list.collect::<Result<_, _>>()?);
        }
        Ok(Record {
            number: self.next.record,
            hash,
            lists,
        })
    }
}

/// Replaces the last four bytes, so that fuzzing gets past the checksum.
pub(crate) fn with_correct_checksum(bytes: &[u8]) -> Vec<u8> {
    let body = &bytes[..bytes.len().saturating_sub(4)];
    [body, &crc32c(body).to_le_bytes()].concat()
}

/// Returns the start of a saved graph's header: the parameters, which must equal those of the index.
fn definition(space: Space, parameters: Parameters) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend([VERSION, space.element_type() as u8, space.metric() as u8]);
    for number in [space.dimensions(), parameters.m, parameters.ef_construction] {
        bytes.extend((number as u32).to_le_bytes());
    }
    bytes
}

fn varint_below(reader: &mut Reader<'_>, end: u32, what: &'static str) -> Result<u32, Malformed> {
    match reader.varint(what)? {
        value if value < u64::from(end) => Ok(value as u32),
        _ => Err(reader.malformed(what)),
    }
}
