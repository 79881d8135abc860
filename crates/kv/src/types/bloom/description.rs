//! The type descriptor of Bloom filters. Tools, files and the journal hold a filter as BF.SCANDUMP chunks.

use kvorum_base::UnixMillis;
use kvorum_keyspace::collection::{CollectionRef, Kind, Pair, put};
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_rdb::Part;
use kvorum_rdb::bloom::HEADER_CURSOR;
use kvorum_resp::answer::Elements;

use super::filter::{
    BLOCK_BYTES, block_name, block_offset, has_same_shape, header_of, padded, read_bytes,
    without_last_zeros,
};
use crate::types::changes::{Changes, Flow, Steps, Stop, Versions, digits};
use crate::types::client::{Browsing, Page, Rows};
use crate::types::rdb::{PartPosition, Sink, Source};
use crate::types::{CollectionType, ValueType};

pub(crate) static TYPE: ValueType = ValueType {
    name: "MBbloom--",
    rule: Some(Rule::Documents),
    commands: &[super::SPECS],
    collection: Some(CollectionType {
        kind: Kind::Bloom,
        encoding: |_| "raw",
        // A filter cannot list its items.
        reply: |_, _, _, replies| replies.array(0),
        save,
        load,
        changes,
    }),
    rdb: kvorum_rdb::Kind::Bloom,
    page_code: 9,
    len_command: "BF.CARD",
    preview: Browsing {
        command: "BF.INFO",
        counts_bytes: false,
        options: |_| Vec::new(),
        rows,
    },
    copying: None,
};

/// Emits a filter's chunks as RDB parts. `position.step` is the cursor of the last emitted chunk.
fn save(
    stored: CollectionRef<'_>,
    _: UnixMillis,
    position: &mut PartPosition,
    sink: Sink<'_>,
) -> Option<()> {
    let header = header_of(stored)?;
    while let Some((cursor, chunk)) = super::chunk_behind(stored, &header, position.step) {
        sink(Part::Chunk(cursor, &chunk))?;
        position.step = cursor;
    }
    Some(())
}

fn load(_: &KeyAccess, source: Source<'_>) -> Option<Vec<u8>> {
    let (mut elements, mut bits) = (Vec::new(), Vec::new());
    source(&mut |part| {
        match part {
            Part::Chunk(HEADER_CURSOR, header) => put(&mut elements, &[], header),
            Part::Chunk(_, chunk) => bits.extend_from_slice(chunk),
            _ => return None,
        }
        Some(())
    })?;
    for (number, block) in (0..).zip(bits.chunks(BLOCK_BYTES as usize).map(without_last_zeros)) {
        if !block.is_empty() {
            put(&mut elements, &block_name(number * BLOCK_BYTES), block);
        }
    }
    Some(elements)
}

fn rows(page: &mut Page<'_>, reply: &mut Elements<'_>) -> Option<Rows> {
    page.next = None;
    let rows = (0..reply.array()? / 2).map(|_| {
        let name = reply.text().map(page.escape)?;
        Some(vec![
            name,
            reply
                .integer()
                .map_or("none".into(), |number| number.to_string()),
        ])
    });
    rows.collect()
}

/// Writes the BF.LOADCHUNK commands that update a Bloom filter. Redis refuses a header chunk for an existing
/// filter, so a filter that has gained a layer is deleted and written whole. Otherwise the new header differs
/// only in its item counts. A Redis replica that refuses it then misses only those counts.
fn changes(versions: Versions<'_>, steps: &mut Steps, out: &mut Changes<'_>) -> Flow {
    let Versions { old, new } = versions;
    let header = header_of(new).expect("a stored filter has a header");
    if header_of(old).is_some_and(|old| !has_same_shape(&old, &header)) {
        return Err(Stop::Rewrite);
    }
    steps.compare(versions, out, |pair, out| {
        let mut load =
            |cursor, chunk: &[u8]| out.command("BF.LOADCHUNK", &[&digits(cursor), chunk]);
        let (before, after) = match pair.map(|block| block.value.text()) {
            Pair::Both(before, after) if before == after => return,
            Pair::Both(before, after) => (before, after),
            Pair::Added(after) => (&[][..], after),
            Pair::Removed(before) => (before, &[][..]),
        };
        let Some(offset) = block_offset(&pair.latest()) else {
            return load(HEADER_CURSOR, after);
        };
        let (before, after) = (padded(before), padded(after));
        let mut changed = (0..BLOCK_BYTES).filter(|at| before[*at as usize] != after[*at as usize]);
        let first = changed.next().unwrap_or(0);
        for range in
            header.chunks(offset + first..offset + changed.next_back().unwrap_or(first) + 1)
        {
            load(range.end + 1, &read_bytes(new, range));
        }
    })
}
