//! The type descriptor of hashes, for generic commands and tools.

use kvorum_base::UnixMillis;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::{CollectionRef, Kind};
use kvorum_rdb::Part;
use kvorum_resp::Replies;

use super::expiry;
use crate::types::client::{Browsing, Copying, is_last_arg};
use crate::types::collections::is_packed;
use crate::types::rdb::{PartPosition, Sink, Source, load_members, save_each};
use crate::types::{CollectionType, ValueType};

pub(crate) static TYPE: ValueType = ValueType {
    name: "hash",
    rule: None,
    commands: &[super::SPECS, expiry::SPECS],
    collection: Some(CollectionType {
        kind: Kind::Hash,
        encoding: |hash| match is_packed(hash) {
            true if hash.has_expiries() => "listpackex",
            true => "listpack",
            false => "hashtable",
        },
        reply,
        save,
        load,
        changes: super::changes::changes,
    }),
    rdb: kvorum_rdb::Kind::Hash,
    page_code: 4,
    len_command: "HLEN",
    preview: Browsing {
        command: "HSCAN",
        counts_bytes: false,
        options: |page| page.scan_options(),
        rows: |page, reply| page.scanned_rows(reply, 2),
    },
    copying: Some(Copying {
        read: ("HGETALL", &[]),
        width: 2,
        scan: Some("HSCAN"),
        lookup: "HMGET",
        confirms: is_last_arg,
        add: ("HSET", &[0, 1]),
        single: None,
        has_expiries: true,
        part: |args, expiry| Some(Part::Field(args[0], args[1], expiry)),
    }),
};

fn reply(_: &KeyAccess, hash: CollectionRef<'_>, clock: UnixMillis, replies: &mut Replies<'_>) {
    let fields = hash.fields(clock);
    replies.array(2 * fields.len() as usize);
    for field in fields.iter() {
        replies.bulk(&field.member());
        replies.bulk(&field.value.bytes());
    }
}

fn save(
    hash: CollectionRef<'_>,
    clock: UnixMillis,
    position: &mut PartPosition,
    sink: Sink<'_>,
) -> Option<()> {
    save_each(hash, position, |field| {
        if field.has_expired(clock) {
            return Some(());
        }
        let expiry = field.expiry.map(|ms| ms.get() as i64);
        sink(Part::Field(&field.member(), &field.value.bytes(), expiry))
    })
}

fn load(keyspace: &KeyAccess, source: Source<'_>) -> Option<Vec<u8>> {
    load_members(Kind::Hash, source, |part| {
        let Part::Field(field, value, expiry) = part else {
            return None;
        };
        let expiry = expiry.map(|ms| UnixMillis(ms.max(0) as u64));
        Some((keyspace.locator().member(field), value.to_vec(), expiry))
    })
}
