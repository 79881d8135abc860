//! The type descriptor of lists, for generic commands and tools.

use kvorum_base::UnixMillis;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::{CollectionRef, Kind, put};
use kvorum_rdb::Part;
use kvorum_resp::Replies;
use kvorum_resp::answer::Elements;

use super::{blocking, moving};
use crate::types::client::{Browsing, Copying, Page, Rows, is_last_arg};
use crate::types::rdb::{PartPosition, Sink, Source, save_each};
use crate::types::{CollectionType, ValueType};

/// The longest list that Redis keeps as a listpack, in bytes.
const PACKED_LIST_BYTES_MAX: u64 = 8 * 1024;

pub(crate) static TYPE: ValueType = ValueType {
    name: "list",
    rule: None,
    commands: &[super::SPECS, moving::SPECS, blocking::SPECS],
    collection: Some(CollectionType {
        kind: Kind::List,
        encoding: |list| match list.row().bytes() {
            ..=PACKED_LIST_BYTES_MAX => "listpack",
            _ => "quicklist",
        },
        reply,
        save,
        load,
        changes: super::changes::changes,
    }),
    rdb: kvorum_rdb::Kind::List,
    page_code: 2,
    len_command: "LLEN",
    preview: Browsing {
        command: "LRANGE",
        counts_bytes: false,
        options: |page| page.range_options(),
        rows,
    },
    copying: Some(Copying {
        read: ("LRANGE", &["0", "-1"]),
        width: 1,
        scan: None,
        lookup: "LRANGE",
        confirms: is_last_arg,
        add: ("RPUSH", &[0]),
        single: None,
        has_expiries: false,
        part: |args, _| Some(Part::Text(args[0])),
    }),
};

fn reply(_: &KeyAccess, list: CollectionRef<'_>, _: UnixMillis, replies: &mut Replies<'_>) {
    replies.array(list.len() as usize);
    (list.row().iter()).for_each(|one| replies.bulk(&one.value.bytes()));
}

fn save(
    list: CollectionRef<'_>,
    _: UnixMillis,
    position: &mut PartPosition,
    sink: Sink<'_>,
) -> Option<()> {
    save_each(list, position, |one| sink(Part::Text(&one.value.bytes())))
}

fn load(_: &KeyAccess, source: Source<'_>) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    source(&mut |part| {
        let Part::Text(text) = part else { return None };
        put(&mut encoded, &[], text);
        Some(())
    })?;
    Some(encoded)
}

fn rows(page: &mut Page<'_>, reply: &mut Elements<'_>) -> Option<Rows> {
    let mut rows = page.rows(reply, 1)?;
    for (row, index) in rows.iter_mut().zip(page.positions.clone()) {
        row.insert(0, index.to_string());
    }
    Some(rows)
}
