//! Commands neither see nor change a hidden slot, nor what was frozen of a slot.

use std::collections::BTreeMap;

use kvorum_base::slot::slot_of;
use kvorum_base::{Prng, Slot, SlotSet, UnixMillis};
use kvorum_kv::{Change, Command, Delta, Keyspace, find, resolve};
use kvorum_resp::{ArgsBuf, Replies};

fn run(keyspace: &mut Keyspace, argv: &[&str]) -> String {
    let args: ArgsBuf = argv.iter().collect();
    let mut encoded = Vec::new();
    let spec = find(args.as_args()).expect("a command");
    resolve(spec, args.as_args(), &mut encoded).expect("a right one");
    let mut reply = Vec::new();
    Command::decode(&encoded).apply(keyspace, &mut Replies::stored(&mut reply));
    String::from_utf8_lossy(&reply).into_owned()
}

fn filled(prng: &mut Prng) -> Keyspace {
    let mut keyspace = Keyspace::new([1; 16]);
    keyspace.advance_clock(UnixMillis(1_000_000));
    let token = run(&mut keyspace, &["KVORUM.SESSION"]);
    let token = token.split("\r\n").nth(1).expect("a token").to_owned();
    for number in 0..prng.range(100, 2000) {
        let key = format!("{{{}}}{number}", prng.below(40));
        let sequence = (number + 1).to_string();
        match prng.below(4) {
            0 => run(&mut keyspace, &["SET", &key, "v", "PX", "1000"]),
            1 => run(
                &mut keyspace,
                &["KVORUM.ONCE", &token, &sequence, "SET", &key, "v"],
            ),
            _ => run(&mut keyspace, &["SET", &key, "v"]),
        };
    }
    keyspace
}

#[test]
fn a_hidden_slot_is_out_of_sight_and_stays_as_it_is() {
    for seed in 0..30 {
        let mut prng = Prng::new(seed);
        let mut keyspace = filled(&mut prng);
        let all = keyspace.len();
        let slots: Vec<Slot> = (0..40u32)
            .map(|tag| slot_of(tag.to_string().as_bytes()))
            .collect();
        let mut hidden: Vec<Slot> = slots.into_iter().filter(|_| prng.below(2) == 0).collect();
        hidden.sort_unstable();
        hidden.dedup();
        let before: Vec<u64> = hidden
            .iter()
            .map(|slot| keyspace.table().slot_hash(*slot))
            .collect();
        let keys: u64 = hidden
            .iter()
            .map(|slot| keyspace.table().slot_len(*slot))
            .sum();
        for slot in &hidden {
            keyspace.table_mut().set_served(*slot, false);
        }
        keyspace.check();
        assert_eq!(keyspace.len(), all - keys);
        let scan = run(&mut keyspace, &["SCAN", "0", "COUNT", "100000"]);
        assert_eq!(scan.matches("\r\n{").count() as u64, all - keys);

        // Neither time nor FLUSHALL gets at them.
        keyspace.advance_clock(UnixMillis(2_000_000));
        while keyspace.remove_expired(100) > 0 {}
        run(&mut keyspace, &["FLUSHALL"]);
        assert_eq!(keyspace.len(), 0);
        keyspace.check();
        let after: Vec<u64> = hidden
            .iter()
            .map(|slot| keyspace.table().slot_hash(*slot))
            .collect();
        assert_eq!(after, before);

        // What is shown again has lost nothing but what time took.
        for slot in &hidden {
            if prng.below(2) == 0 {
                keyspace.table_mut().set_served(*slot, true);
            } else {
                keyspace.table_mut().drop_slot(*slot);
                assert_eq!(
                    (
                        keyspace.table().slot_len(*slot),
                        keyspace.table().slot_hash(*slot)
                    ),
                    (0, 0)
                );
            }
            keyspace.check();
        }
        let left = keyspace.len();
        while keyspace.remove_expired(100) > 0 {}
        assert_eq!(keyspace.len(), left);
        keyspace.check();
    }
}

#[test]
fn what_is_frozen_of_slots_is_them_and_nothing_else() {
    for seed in 0..30 {
        let mut prng = Prng::new(seed);
        let mut keyspace = filled(&mut prng);
        let mut slots = SlotSet::none();
        for tag in 0..40u32 {
            if prng.below(2) == 0 {
                slots.insert(slot_of(tag.to_string().as_bytes()));
            }
        }
        let expected: Vec<(Slot, u64, u64)> = (slots.iter())
            .filter(|slot| keyspace.table().slot_len(*slot) > 0)
            .map(|slot| {
                (
                    slot,
                    keyspace.table().slot_len(slot),
                    keyspace.table().slot_hash(slot),
                )
            })
            .collect();
        let mut frozen = Delta::new(None, keyspace.freeze(&slots));
        run(&mut keyspace, &["FLUSHALL"]);
        let (mut seen, mut keys) = (Vec::new(), BTreeMap::<Slot, u64>::new());
        while let Some(change) = frozen.next_change() {
            match change {
                Change::Slot(item) => seen.push((item.slot, item.keys, item.hash)),
                Change::Key(item) => *keys.entry(slot_of(item.key)).or_default() += 1,
                Change::Session(slot, _) => assert!(slots.contains(slot)),
                gone => panic!("{gone:?} of what never was"),
            }
        }
        assert_eq!(seen, expected);
        let counts = expected.iter().map(|(slot, keys, _)| (*slot, *keys));
        assert_eq!(keys, counts.collect());
    }
}
