//! Makes the source's `--password` valid at the standby.
//!
//! That password is a setting of each node and in no row of the catalog, so the journal carries its hash. A
//! standby with the same setting needs nothing. Any other gets a row for the user `default`, as if the source
//! had run `ACL SETUSER`. The row admits the standby's own password too, which its routers and operators use.

use kvorum_base::Reader;
use kvorum_base::cursor::{put_block, put_varint};

use crate::journal::batch::Definitions;

const DEFAULT_USER_ROW: &[u8] = b"udefault";

/// Adds the source cluster's `--password` to the copied ACL user `default`, unless that user is disabled or
/// has other passwords. `own_hash` is the hash of this node's password, or empty if it has none.
pub(super) fn add_to_rows(definitions: &mut Definitions, own_hash: &str) {
    let Definitions {
        password_hash: Some(hash),
        rows,
        ..
    } = definitions
    else {
        return;
    };
    if hash.is_empty() || hash == own_hash {
        return;
    }
    let found = rows.binary_search_by(|(name, _)| name[..].cmp(DEFAULT_USER_ROW));
    let at = found.unwrap_or_else(|at| {
        rows.insert(at, (DEFAULT_USER_ROW.to_vec(), unchanged_user()));
        at
    });
    let row = &mut rows[at].1;
    if has_rule(row, b"on") && has_rule(row, b"nopass") {
        put_block(row, b"resetpass");
        for hash in [hash.as_str(), own_hash] {
            if !hash.is_empty() {
                put_block(row, format!("#{hash}").as_bytes());
            }
        }
    }
}

/// Returns the stored form of the initial ACL user `default`: a creation time, followed by its rules.
fn unchanged_user() -> Vec<u8> {
    let mut row = Vec::new();
    put_varint(&mut row, 0);
    for rule in ["on", "nopass", "~*", "&*", "+@all"] {
        put_block(&mut row, rule.as_bytes());
    }
    row
}

fn has_rule(row: &[u8], wanted: &[u8]) -> bool {
    let mut reader = Reader::new(row);
    reader.varint("time").is_ok()
        && std::iter::from_fn(|| reader.block("rule").ok()).any(|rule| rule == wanted)
}
