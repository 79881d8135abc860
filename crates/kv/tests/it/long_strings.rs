//! Strings in chunks: commands, views and moves.

use kvorum_base::SlotSet;
use kvorum_kv::Delta;

use crate::support::{keyspace_at, run, send, target, view_and_load};

#[test]
fn commands_reach_over_chunks() {
    let mut keyspace = keyspace_at(1000);
    for (request, reply) in [
        ("SET a ab", "+OK"),
        ("GETBIT a 4294967295", ":0"),
        ("SETRANGE a 33554431 xyz", ":33554434"),
        ("APPEND a !", ":33554435"),
        ("GETRANGE a -5 -1", "$5 \0xyz!"),
        (
            "BITFIELD a SET u16 268435452 0 GET u8 0 INCRBY u8 268435480 1",
            "*3 :34711 :97 :1",
        ),
        ("BITFIELD_RO a GET u24 268435448", "*1 :7340042"),
        ("BITCOUNT a -9 -1", ":8"),
        ("BITPOS a 1 -70000", ":268435449"),
        ("COPY a b", ":1"),
        ("SETBIT b 4294967295 1", ":0"),
        ("SETBIT b 4294967295 1", ":1"),
        ("STRLEN a", ":33554436"),
        ("STRLEN b", ":536870912"),
        ("GETRANGE b 0 2", "$3 ab\0"),
        ("INCR b", "-ERR value is not an integer or out of range"),
        (
            "SETBIT b 4294967296 1",
            "-ERR bit offset is not an integer or out of range",
        ),
        (
            "APPEND b x",
            "-ERR string exceeds maximum allowed size (proto-max-bulk-len)",
        ),
    ] {
        assert_eq!(
            run(&mut keyspace, request).replace("\r\n", " ").trim_end(),
            reply,
            "{request}"
        );
    }
    assert!(run(&mut keyspace, "GET a").ends_with("!\x01\r\n"));
    assert_eq!(view_and_load(&keyspace).state_hash(), keyspace.state_hash());
}

#[test]
fn a_move_sends_the_chunks_that_have_changed() {
    let (mut source, slots, mut sent) = (keyspace_at(1000), SlotSet::all(), None);
    let mut target = target(&slots);
    for (requests, chunks) in [
        (
            &[
                "SETBIT a 2147483648 1",
                "SETBIT a 7 1",
                "SETBIT a 9999999 1",
            ][..],
            3,
        ),
        (&["SETBIT a 8 1"], 2),
        (&["DEL a", "SETBIT a 4147483648 1"], 4),
        (&["DEL a", "SETBIT a 2147483648 1"], 1),
        (&["SET a 1"], 0),
    ] {
        requests
            .iter()
            .for_each(|request| drop(run(&mut source, request)));
        let mut delta = Delta::new(sent, source.freeze(&slots));
        // The slot and the key come first.
        assert_eq!(send(&mut delta, &mut target).1, 2 + chunks, "{requests:?}");
        assert_eq!(
            view_and_load(&target).table().slots_hash(&slots),
            source.table().slots_hash(&slots)
        );
        sent = Some(delta.into_new());
    }
}
