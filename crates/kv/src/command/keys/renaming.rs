//! RENAME, RENAMENX and COPY.
//!
//! All three are one operation in the log.

use std::borrow::Cow;

use kvorum_base::name::{DATABASES, key_of, name_of};
use kvorum_keyspace::ValueRef;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::encode::Encoder;
use crate::refusal::{NOT_AN_INTEGER, Refusal, SYNTAX};
use crate::spec::{Categories, Clock, Event, Flags, Group, ONE_KEY, Spec, TWO_KEYS, Traits};
use crate::state::Keyspace;

const RENAME: u16 = 72;

pub(crate) const SPECS: &[Spec] = &[
    Spec::shard_write(RENAME, "rename", 3, resolve_rename, apply_rename)
        .categories(Categories::KEYSPACE)
        .keys(TWO_KEYS, &["OW", "update"])
        .first_key(&["RW", "access", "delete"])
        .clock(Clock::Unused)
        .event(Event::Chosen(event_for))
        .traits(Traits::NO_DEL_EVENT)
        .docs(Group::Generic, "1.0.0")
        .summary("Gives a key another name."),
    Spec::shard_write(0, "renamenx", 3, resolve_renamenx, apply_rename)
        .categories(Categories::KEYSPACE)
        .flags(Flags::FAST)
        .keys(TWO_KEYS, &["OW", "insert"])
        .first_key(&["RW", "access", "delete"])
        .docs(Group::Generic, "1.0.0")
        .summary("Renames a key unless the new name is taken."),
    Spec::shard_write(0, "copy", -3, resolve_copy, apply_rename)
        .categories(Categories::KEYSPACE)
        .flags(Flags::DENYOOM)
        .keys(TWO_KEYS, &["OW", "update"])
        .first_key(&["RO", "access"])
        .traits(Traits::HIDES_TARGET)
        .docs(Group::Generic, "6.2.0")
        .summary("Copies a key's value to another key.")
        .complexity("O(N) in the size of the value"),
    Spec::shard_write(0, "move", 3, resolve_move, apply_rename)
        .categories(Categories::KEYSPACE)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "access", "update"])
        .traits(Traits::HIDES_TARGET)
        .docs(Group::Generic, "1.0.0")
        .summary("Moves a key to another database, unless it exists there."),
    Spec::pure("swapdb", 3, refuse_swapdb)
        .flags(Flags::WRITE.with(Flags::FAST))
        .categories(Categories::KEYSPACE.with(Categories::DANGEROUS))
        .docs(Group::Server, "4.0.0")
        .summary("Refused, as in Redis Cluster."),
];

fn refuse_swapdb(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.error("ERR SWAPDB is not allowed in cluster mode");
}

/// The flags of a logged RENAME, which choose its action and its reply.
mod mode {
    /// Only if the destination is absent; replies 1 or 0.
    pub(crate) const IF_ABSENT: u8 = 1;
    /// COPY: the source key is kept, and the reply is 1 or 0.
    pub(crate) const COPY: u8 = 2;
    /// MOVE: an absent source key gives the reply 0 instead of an error.
    pub(crate) const IF_THERE: u8 = 4;
}

fn resolve_rename(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode(args.get(1), args.get(2), 0, out)
}

fn resolve_renamenx(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode(args.get(1), args.get(2), mode::IF_ABSENT, out)
}

fn resolve_copy(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let (mut mode, mut target) = (mode::COPY | mode::IF_ABSENT, Cow::Borrowed(args.get(2)));
    let mut words = args.cursor_from(3);
    while let Some(option) = words.keyword() {
        match &*option {
            b"replace" => mode = mode::COPY,
            b"db" => target = name_of(parse_database(words.value()?)?, key_of(args.get(2))),
            _ => return Err(SYNTAX),
        }
    }
    encode(args.get(1), &target, mode, out)
}

fn resolve_move(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let target = name_of(parse_database(args.get(2))?, key_of(args.get(1)));
    let mode = mode::IF_ABSENT | mode::IF_THERE;
    encode(args.get(1), &target, mode, out)
}

pub(crate) fn parse_database(text: &[u8]) -> Result<u8, Refusal> {
    let number = parse_integer(text).ok_or(NOT_AN_INTEGER)?;
    let number = u8::try_from(number).ok();
    let number = number.filter(|number| *number < DATABASES);
    number.ok_or_else(|| Refusal::new("ERR DB index is out of range"))
}

/// Encodes RENAME, RENAMENX or COPY for the log as: source, destination, mode.
fn encode(from: &[u8], to: &[u8], mode: u8, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    if from == to && mode & (mode::COPY | mode::IF_THERE) != 0 {
        return Err(Refusal::new(
            "ERR source and destination objects are the same",
        ));
    }
    out.begin(RENAME, 3)
        .argument(from)
        .argument(to)
        .argument(&[mode]);
    Ok(())
}

/// Returns the keyspace event of RENAME, MOVE or COPY for its source (`at` is 0) or its destination.
fn event_for(args: Args<'_>, at: usize) -> &'static str {
    let mode = args.get(2)[0];
    match (mode & mode::COPY != 0, mode & mode::IF_THERE != 0, at) {
        (true, ..) => "copy_to",
        (_, true, 0) => "move_from",
        (_, true, _) => "move_to",
        (.., 0) => "rename_from",
        _ => "rename_to",
    }
}

pub(crate) fn is_copy(spec: &Spec, args: Args<'_>) -> bool {
    spec.operation == RENAME && args.get(2)[0] & mode::COPY != 0
}

fn apply_rename(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let (from, to) = (keyspace.locate(args.get(0)), keyspace.locate(args.get(1)));
    if keyspace.ranges().ordered() != 0
        && keyspace.current_step().reach().is_none()
        && !keyspace.serves(to.key())
    {
        // Only a cluster client's script gets here. It cannot declare a key of another database in KEYS.
        return replies
            .error("ERR the other key is in another shard: send this script to a one-Redis port");
    }
    let mode = args.get(2)[0];
    let (is_copy, if_absent) = (mode & mode::COPY != 0, mode & mode::IF_ABSENT != 0);
    let Some(found) = keyspace.settled(from) else {
        return match is_copy || mode & mode::IF_THERE != 0 {
            true => replies.integer(0),
            false => replies.error("ERR no such key"),
        };
    };
    if let (ValueRef::String(text), true) = (found.value, is_copy) {
        // Charge for the string's size, although the copy shares its bytes until either key is written.
        let bytes = text.len();
        keyspace.meter().on_bytes(bytes);
    }
    let is_met = keyspace.settled(to).is_none() || !if_absent;
    if is_met && from.key() != to.key() {
        keyspace.put_copy(from, to);
        if !is_copy {
            keyspace.remove(from);
        }
    }
    match mode {
        0 => replies.ok(),
        _ => replies.integer(i64::from(is_met)),
    }
}
