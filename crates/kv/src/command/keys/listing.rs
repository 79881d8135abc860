//! KEYS and RANDOMKEY.
//!
//! KEYS walks a view of the buckets in steps, while writes continue. So it returns a shard's keys at one
//! moment.
//!
//! RANDOMKEY needs randomness, which neither a keyspace nor a log has. So a random number is appended to the
//! request when it is received.
//!
//! A pattern carries its database as the name of a key does, and matches only keys of that database.

use std::collections::VecDeque;
use std::sync::Arc;

use kvorum_base::name::{by_sign, name_of, parts_of};
use kvorum_base::{Slot, SlotSet, UnixMillis};
use kvorum_keyspace::{KeyBucket, KeyWalk, Position, StoredKey, Validity};
use kvorum_resp::{Args, Replies};

use crate::command::keys::everywhere;
use crate::glob::{Trial, prefix_of};
use crate::limits::{KEY_BYTES_MAX, KEYS_REPLY_BYTES_MAX, SCRIPT_UNITS_MAX, TOO_MANY_KEYS};
use crate::refusal::Refusal;
use crate::spec::{AllKeys, Categories, Clock, Group, Spec};
use crate::state::Keyspace;
use crate::work::Work;

const KEYS: u16 = 252;
const RANDOMKEY: u16 = 253;

const NO_ROOM_FOR_KEYS: &str =
    "OOM the matching keys need more memory than this node has free: use SCAN";

pub(crate) const SPECS: &[Spec] = &[
    Spec::long(KEYS, "keys", 2, keys)
        .categories(Categories::KEYSPACE.with(Categories::DANGEROUS))
        .tips(&["request_policy:all_shards", "nondeterministic_output_order"])
        .clock(Clock::Unused)
        .all_keys(AllKeys::List)
        .docs(Group::Generic, "1.0.0")
        .summary("Lists the keys that match a pattern.")
        .complexity("O(N) in the number of all keys"),
    Spec::shard_read(RANDOMKEY, "randomkey", 1, randomkey)
        .categories(Categories::KEYSPACE)
        .tips(&[
            "request_policy:all_shards",
            "response_policy:special",
            "nondeterministic_output",
        ])
        .clock(Clock::Unused)
        .all_keys(AllKeys::Random)
        .docs(Group::Generic, "1.0.0")
        .summary("Picks a key at random."),
];

fn keys(keyspace: &Keyspace, args: Args<'_>) -> Box<dyn Work> {
    Box::new(Matching::new(keyspace, args.get(1), None))
}

/// The longest KEYS pattern, which is as long as the longest key. A limit is needed because matching can
/// pause only between the segments of a pattern.
const PATTERN_BYTES_MAX: usize = KEY_BYTES_MAX;

const LONG_PATTERN: &str = "ERR the pattern is longer than 65536 bytes, the longest key";
const _: () = assert!(PATTERN_BYTES_MAX == 65_536, "the text says so");

/// The reply to an abandoned request. No client receives it.
const GIVEN_UP: &str = "ERR nobody waits for it";

/// The estimated nanoseconds to match and copy a key, or to find the next bucket of keys.
const UNITS_PER_KEY: u64 = 60;

/// The estimated nanoseconds to skip a key that lacks the pattern's literal prefix.
const UNITS_PER_KEY_PASSED: u64 = 15;

/// The state of a running KEYS command, with the matching keys found so far.
#[derive(Debug)]
pub(crate) struct Matching {
    walk: KeyWalk,
    /// The current bucket and its remaining keys. `trial` holds the progress of matching the first of them.
    bucket: Option<(KeyBucket, VecDeque<usize>)>,
    trial: Trial,
    /// The slots to scan. This shard owned all of them when the command began.
    slots: Arc<SlotSet>,
    /// The slots that the request named, and a checksum of their key ranges if the database is range-sharded.
    /// Both go into the reply. The requesting node checks with them that the shards together covered every
    /// key once.
    named: Option<(SlotSet, Option<u64>)>,
    /// The part of the log over which the same keys existed, if the reply must report that.
    pub(crate) validity: Option<Validity>,
    /// Keys that had expired at this time are left out.
    clock: UnixMillis,
    database: u8,
    pattern: Option<Vec<u8>>,
    /// The common prefix of all matching names.
    prefix: Vec<u8>,
    /// The matching keys, already encoded for the reply.
    found: Vec<u8>,
    count: usize,
    /// The error to return, if any. Even then the scan goes on releasing its snapshot bit by bit: the
    /// snapshot holds old copies of everything written meanwhile, and freeing those at once would stall the
    /// node.
    refusal: Option<&'static str>,
    /// An upper bound of the whole command's work, in estimated nanoseconds.
    units: u64,
    bytes: u64,
    /// The memory limit for the matching keys.
    room: u64,
}

impl Matching {
    /// Starts a search for keys that match `pattern` in the `named` slots, by default all of the shard's.
    pub(crate) fn new(keyspace: &Keyspace, pattern: &[u8], named: Option<SlotSet>) -> Self {
        let slots = match &named {
            Some(named) => Arc::new(named.clone()),
            None => Arc::clone(keyspace.served()),
        };
        let (database, pattern) = parts_of(pattern);
        let prefix = name_of(database, &prefix_of(pattern)).into_owned();
        if !prefix.is_empty() {
            keyspace.table().want_index();
        }
        let is_long = pattern.len() > PATTERN_BYTES_MAX;
        let pattern = (pattern != b"*" && !is_long).then(|| pattern.to_vec());
        // Matching costs up to key length times pattern length.
        let steps = pattern.as_ref().map_or(0, |pattern| pattern.len() as u64);
        let units = (keyspace.table().stored_len() + 1).saturating_mul(UNITS_PER_KEY);
        Self {
            walk: keyspace.table().walk(),
            bucket: None,
            trial: Trial::default(),
            slots,
            named: named.map(|named| {
                let seam = keyspace.table().seam(Some(database), &named);
                (named, seam)
            }),
            validity: None,
            clock: keyspace.expiry_clock(),
            database,
            prefix,
            pattern,
            found: Vec::new(),
            count: 0,
            refusal: is_long.then_some(LONG_PATTERN),
            units: units.saturating_add(steps.saturating_mul(keyspace.table().stored_bytes())),
            bytes: keyspace
                .table()
                .stored_bytes()
                .min(KEYS_REPLY_BYTES_MAX as u64),
            // Allow half of the free memory, since the found keys are copied once more into the reply.
            room: match keyspace.guard().is_on() {
                true => keyspace.room(),
                false => keyspace.own_headroom().reply_bytes,
            } / 2,
        }
    }

    /// Returns the next bucket of the key table, with the indexes of its keys that have the pattern's prefix.
    fn next_bucket(&mut self, left: &mut u64) -> Option<(KeyBucket, VecDeque<usize>)> {
        let bucket = self.walk.next_bucket()?;
        let len = bucket.keys_len() as u64 + 1;
        *left = left.saturating_sub(match () {
            () if self.prefix.is_empty() => 0,
            () if bucket.lacks_index() => len * UNITS_PER_KEY_PASSED,
            () => u64::from(len.ilog2()) * UNITS_PER_KEY,
        });
        let indexes = bucket.with_prefix(&self.prefix);
        Some((bucket, indexes.into()))
    }

    /// Matches one key; `false` if the budget ran out, and matching must resume later.
    fn examine(&mut self, stored: StoredKey<'_>, left: &mut u64) -> bool {
        let slot = stored.position().slot();
        let has_expired = stored.is_expired_at(self.clock);
        let (database, key) = parts_of(stored.name());
        let is_there = self.slots.contains(slot) && !has_expired && database == self.database;
        let is_match = match &self.pattern {
            Some(pattern) if is_there => self.trial.go_on(pattern, key, left),
            _ => Some(is_there),
        };
        *left = left.saturating_sub(UNITS_PER_KEY);
        if is_match.is_some() {
            self.trial = Trial::default();
        }
        if is_match == Some(true) {
            Replies::stored(&mut self.found).bulk(key);
            self.count += 1;
        }
        if self.found.len() > KEYS_REPLY_BYTES_MAX {
            self.refuse(TOO_MANY_KEYS);
        } else if self.found.len() as u64 > self.room {
            self.refuse(NO_ROOM_FOR_KEYS);
        }
        is_match.is_some()
    }

    fn refuse(&mut self, text: &'static str) {
        self.refusal.get_or_insert(text);
        self.found = Vec::new();
    }
}

/// Runs KEYS without pausing, for a script or transaction. It charges work for each key, and not for each
/// hash bucket. That way all replicas charge the same and stop at the same key.
pub(crate) fn keys_at_once(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    keyspace.need_all_here();
    if !keyspace.affords(keyspace.candidates_len(parts_of(args.get(1)).0) * UNITS_PER_KEY) {
        return crate::command::cost::void(replies);
    }
    if keyspace.reaches_others() {
        return everywhere::keys(keyspace, args.get(1), replies);
    }
    let mut matching = Matching::new(keyspace, args.get(1), None);
    // Allow one unit more than the request has left. Using them all then exceeds its limit, and aborts it.
    let units = keyspace
        .units_left()
        .map_or(SCRIPT_UNITS_MAX, |left| left + 1);
    let mut left = units;
    for stored in keyspace.candidates(matching.database, Position::first_of(Slot(0))) {
        if left == 0 || matching.refusal.is_some() {
            break;
        }
        matching.examine(stored, &mut left);
    }
    if left == 0 {
        matching.refuse("ERR to look at all keys takes longer than a script may");
    }
    keyspace.meter().add(units - left);
    if let Some(text) = matching.refusal.filter(|_| keyspace.affords(0)) {
        Refusal::new(text).stopping(keyspace);
    }
    matching.reply(replies);
}

impl Work for Matching {
    fn step(&mut self, units: u64) -> bool {
        let mut left = units.max(1);
        while left > 0 {
            let bucket = self.bucket.take();
            let Some((bucket, mut indexes)) = bucket.or_else(|| self.next_bucket(&mut left)) else {
                return true;
            };
            let len = bucket.keys_len();
            while left > 0 && self.refusal.is_none() && !indexes.is_empty() {
                indexes.pop_front_if(|index| self.examine(bucket.key(*index), &mut left));
            }
            if self.refusal.is_some() {
                left = left.saturating_sub((len as u64 + 1) * UNITS_PER_KEY_PASSED);
            } else if !indexes.is_empty() {
                self.bucket = Some((bucket, indexes));
            } else {
                left = left.saturating_sub(UNITS_PER_KEY);
            }
        }
        false
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        if let Some(text) = self.refusal {
            return replies.error(text);
        }
        if let Some((named, seam)) = &self.named {
            crate::command::admin::sweep::covers_read(named, *seam, self.validity, replies);
        }
        // An array of bulk strings is the same in RESP2 and RESP3.
        let head = format!("*{}\r\n", self.count);
        replies.encoded(&[head.as_bytes(), &self.found].concat());
    }

    fn units(&self) -> u64 {
        self.units
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn give_up(&mut self) -> bool {
        self.refuse(GIVEN_UP);
        false
    }
}

fn randomkey(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let database = crate::command::keys::database(args);
    let chance = args.iter().skip(1).find(|arg| by_sign(arg).is_none());
    match chance_of(chance.unwrap_or(b"0")) {
        Err(refusal) => refusal.reply(replies),
        Ok(_) if keyspace.reaches_others() => {
            replies.bulk_or_null(everywhere::some_key(keyspace, database));
        }
        Ok(chance) => {
            let (served, clock) = (keyspace.served(), keyspace.expiry_clock());
            replies.bulk_or_null(keyspace.table().some_key(database, served, chance, clock));
        }
    }
}

/// Parses the random number that the client's node appends to RANDOMKEY, by which the shard picks a key.
pub(crate) fn chance_of(text: &[u8]) -> Result<u64, Refusal> {
    let digits = std::str::from_utf8(text).ok();
    let chance = digits.and_then(|digits| digits.parse().ok());
    chance.ok_or_else(|| Refusal::new("ERR the chance is not a number of 64 bits"))
}
