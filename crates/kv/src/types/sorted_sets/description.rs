//! The type descriptor of sorted sets, for generic commands and tools.

use kvorum_base::UnixMillis;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::{CollectionRef, Kind, score};
use kvorum_rdb::Part;
use kvorum_resp::Replies;

use super::{blocking, combining, ranges};
use crate::types::client::{Browsing, Copying};
use crate::types::collections::is_packed;
use crate::types::rdb::{PartPosition, Sink, Source, load_members, save_each};
use crate::types::{CollectionType, ValueType};

pub(crate) static TYPE: ValueType = ValueType {
    name: "zset",
    rule: None,
    commands: &[
        super::SPECS,
        ranges::SPECS,
        combining::SPECS,
        blocking::SPECS,
    ],
    collection: Some(CollectionType {
        kind: Kind::SortedSet,
        encoding: |set| match is_packed(set) {
            true => "listpack",
            false => "skiplist",
        },
        reply,
        save,
        load,
        changes: super::changes::changes,
    }),
    rdb: kvorum_rdb::Kind::SortedSet,
    page_code: 5,
    len_command: "ZCARD",
    preview: Browsing {
        command: "ZRANGE",
        counts_bytes: false,
        options: |page| [page.range_options(), vec!["WITHSCORES".into()]].concat(),
        rows: |page, reply| page.rows(reply, 2),
    },
    copying: Some(Copying {
        read: ("ZRANGE", &["0", "-1", "WITHSCORES"]),
        width: 2,
        scan: Some("ZSCAN"),
        lookup: "ZMSCORE",
        confirms: |reply, args| is_same_score(reply.text(), args[1]),
        add: ("ZADD", &[1, 0]),
        single: None,
        has_expiries: false,
        part: |args, _| Some(Part::Scored(args[0], number(args[1])?)),
    }),
};

fn reply(_: &KeyAccess, set: CollectionRef<'_>, _: UnixMillis, replies: &mut Replies<'_>) {
    replies.array(2 * set.len() as usize);
    for one in set.row().iter() {
        replies.bulk(&one.member());
        replies.double(score::score_of(&one));
    }
}

fn save(
    set: CollectionRef<'_>,
    _: UnixMillis,
    position: &mut PartPosition,
    sink: Sink<'_>,
) -> Option<()> {
    save_each(set, position, |one| {
        sink(Part::Scored(&one.member(), score::score_of(&one)))
    })
}

fn load(_: &KeyAccess, source: Source<'_>) -> Option<Vec<u8>> {
    load_members(Kind::SortedSet, source, |part| match part {
        Part::Scored(member, score) => Some((score::key(score, member), Vec::new(), None)),
        _ => None,
    })
}

fn number(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Compares two scores numerically, since servers format one number differently: 0.1 or 0.10000000000000001.
fn is_same_score(found: Option<&[u8]>, wanted: &[u8]) -> bool {
    let found = found.and_then(number);
    found.is_some() && found == number(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_numbers() {
        assert!(is_same_score(Some(b"0.1"), b"0.10000000000000001"));
        assert!(is_same_score(Some(b"inf"), b"inf"));
        assert!(is_same_score(Some(b"-1e+300"), b"-1e300"));
        assert!(!is_same_score(Some(b"0.1"), b"0.2"));
        assert!(!is_same_score(None, b"0.2"));
    }
}
