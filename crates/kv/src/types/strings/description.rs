//! The type descriptor of strings, for generic commands and tools.

use kvorum_rdb::Part;
use kvorum_resp::answer::Elements;

use super::{bitfield, bits, bounded, conditional, counters, lcs};
use crate::types::ValueType;
use crate::types::client::{Browsing, Copying, Page, Rows, is_last_arg};

pub(crate) static TYPE: ValueType = ValueType {
    name: "string",
    rule: None,
    commands: &[
        super::SPECS,
        conditional::SPECS,
        counters::SPECS,
        bounded::SPECS,
        bits::SPECS,
        bitfield::SPECS,
        lcs::SPECS,
    ],
    collection: None,
    rdb: kvorum_rdb::Kind::String,
    page_code: 1,
    len_command: "STRLEN",
    preview: Browsing {
        command: "GETRANGE",
        counts_bytes: true,
        options: |page| page.range_options(),
        rows,
    },
    copying: Some(Copying {
        read: ("GET", &[]),
        width: 1,
        scan: None,
        lookup: "GET",
        confirms: is_last_arg,
        add: ("APPEND", &[0]),
        single: Some(&[]),
        has_expiries: false,
        part: |args, _| Some(Part::Text(args[0])),
    }),
};

fn rows(page: &mut Page<'_>, reply: &mut Elements<'_>) -> Option<Rows> {
    let lines = reply.text()?.split(|byte| *byte == b'\n').map(page.escape);
    Some(vec![vec![Vec::from_iter(lines).join("\n")]])
}
