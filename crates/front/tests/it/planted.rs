//! Judging the judge: each bug on purpose must be found, and the same seeds pass without it.

#![cfg(any(debug_assertions, feature = "planted"))]

use kvorum_base::Planted;
use kvorum_front::bugs;

use crate::histories::storm;
use crate::scenes::{count_while_keys_walk, flush_while_slots_move};
use crate::world::Reply;

#[test]
fn planted_a_write_that_overtakes_is_found() {
    let found = (1..=60).any(|seed| {
        storm(seed, 6000, Planted::with(bugs::WRITE_OVERTAKES))
            .is_err_and(|text| text.contains("overtaken") || text.contains("behind a write"))
    });
    assert!(found, "nobody noticed");
}

#[test]
fn planted_a_write_that_is_sent_twice_is_found() {
    let found = (1..=60).any(|seed| {
        storm(seed, 6000, Planted::with(bugs::UNKNOWN_RESENT))
            .is_err_and(|text| text.contains("twice"))
    });
    assert!(found, "nobody noticed");
}

#[test]
fn planted_a_moving_slot_that_is_missed_is_found() {
    let bug = Planted::with(bugs::MOVING_SLOT_MISSED);
    let found = (1..=60).any(|seed| flush_while_slots_move(seed, bug).is_err());
    assert!(found, "nobody noticed");
}

#[test]
fn planted_a_watch_that_is_forgotten_is_found() {
    let found = (1..=60).any(|seed| {
        storm(seed, 6000, Planted::with(bugs::WATCH_FORGOTTEN))
            .is_err_and(|text| text.contains("is lost"))
    });
    assert!(found, "nobody noticed");
}

#[test]
fn planted_a_key_that_walks_and_is_counted_twice_is_found() {
    let count = count_while_keys_walk(Planted::with(bugs::SEAMS_IGNORED));
    assert!(matches!(count, Reply::Integer(27..)), "{count:?}");
}
