//! The type descriptor of sets, for generic commands and tools.

use kvorum_base::UnixMillis;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::{CollectionRef, Kind};
use kvorum_rdb::Part;
use kvorum_resp::Replies;

use crate::types::client::{Browsing, Copying};
use crate::types::collections::is_packed;
use crate::types::rdb::{PartPosition, Sink, Source, load_members, save_each};
use crate::types::{CollectionType, ValueType};

/// The most integers that Redis keeps as an intset.
const INTEGERS_MAX: u64 = 512;

pub(crate) static TYPE: ValueType = ValueType {
    name: "set",
    rule: None,
    commands: &[super::SPECS],
    collection: Some(CollectionType {
        kind: Kind::Set,
        encoding,
        reply,
        save,
        load,
        changes: super::changes::changes,
    }),
    rdb: kvorum_rdb::Kind::Set,
    page_code: 3,
    len_command: "SCARD",
    preview: Browsing {
        command: "SSCAN",
        counts_bytes: false,
        options: |page| page.scan_options(),
        rows: |page, reply| page.scanned_rows(reply, 1),
    },
    copying: Some(Copying {
        read: ("SMEMBERS", &[]),
        width: 1,
        scan: Some("SSCAN"),
        lookup: "SMISMEMBER",
        confirms: |reply, _| reply.integer() == Some(1),
        add: ("SADD", &[0]),
        single: None,
        has_expiries: false,
        part: |args, _| Some(Part::Text(args[0])),
    }),
};

fn encoding(set: CollectionRef<'_>) -> &'static str {
    let mut members = set.row().iter();
    if set.row().len() <= INTEGERS_MAX && members.all(|member| member.name.integer().is_some()) {
        "intset"
    } else if is_packed(set) {
        "listpack"
    } else {
        "hashtable"
    }
}

fn reply(_: &KeyAccess, set: CollectionRef<'_>, _: UnixMillis, replies: &mut Replies<'_>) {
    replies.array(set.len() as usize);
    for one in set.row().iter() {
        replies.bulk(&one.member());
    }
}

fn save(
    set: CollectionRef<'_>,
    _: UnixMillis,
    position: &mut PartPosition,
    sink: Sink<'_>,
) -> Option<()> {
    save_each(set, position, |one| sink(Part::Text(&one.member())))
}

fn load(keyspace: &KeyAccess, source: Source<'_>) -> Option<Vec<u8>> {
    load_members(Kind::Set, source, |part| match part {
        Part::Text(member) => Some((keyspace.locator().member(member), Vec::new(), None)),
        _ => None,
    })
}
