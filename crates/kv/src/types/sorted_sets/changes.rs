//! The commands that turn one version of a sorted set into another.

use kvorum_keyspace::collection::{Pair, score};
use kvorum_resp::number::put_double;

use crate::types::changes::{Changes, Flow, Steps, Versions};

/// The cost of one lookup in the member index, counted in elements of a linear scan.
const ELEMENTS_PER_SEARCH: u64 = 8;

pub(super) fn changes(versions: Versions<'_>, steps: &mut Steps, out: &mut Changes<'_>) -> Flow {
    let new = versions.new;
    steps.compare(versions, out, |pair, out| match pair {
        Pair::Added(one) => {
            let mut text = Vec::new();
            put_double(&mut text, score::score_of(&one));
            out.element("ZADD", &[&text, &one.member()]);
        }
        Pair::Removed(one) => {
            out.count(ELEMENTS_PER_SEARCH);
            // A member with a new score also appears as removed, but needs no ZREM.
            if new.score_of(out.locator, &one.member()).is_none() {
                out.element("ZREM", &[&one.member()]);
            }
        }
        Pair::Both(..) => {}
    })
}
