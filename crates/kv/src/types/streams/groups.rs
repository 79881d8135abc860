//! XGROUP: creates, updates and destroys consumer groups.

use kvorum_base::name::key_of;
use kvorum_keyspace::collection::stream::Group;
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_resp::{ArgCursor, Args, Replies};

use super::claiming::{XAUTOCLAIM, XCLAIM};
use super::ids::{parse_any, parse_id};
use super::reading::{Request, XREADGROUP};
use super::waiting::stream_at;
use super::{edit, settle, stream_of};
use crate::encode::{Encoder, as_it_is};
use crate::limits::{LOOKUP_UNITS, PENDING_LET_GO_MAX};
use crate::refusal::{Done, Refusal, fixed, refusing, shown, wrong_subcommand};
use crate::spec::{Apply, Clock, Event, Flags, Group as Page, SECOND_KEY, Spec};

const CREATE: u16 = 268;
const SETID: u16 = 269;
const DESTROY: u16 = 270;
const CREATECONSUMER: u16 = 271;
const DELCONSUMER: u16 = 272;

const NO_STREAM: Refusal = fixed(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
     MKSTREAM option to create an empty stream automatically.",
);
const READ_NEGATIVE: Refusal = fixed("ERR value for ENTRIESREAD must be positive or -1");
const NAME_IS_TAKEN: Refusal = fixed("BUSYGROUP Consumer Group name already exists");
const TOO_MUCH_PENDING: Refusal = fixed(
    "ERR more than 100000 entries are pending with this consumer: XACK or XAUTOCLAIM some of them before",
);
const _: () = assert!(PENDING_LET_GO_MAX == 100_000, "the text says so");

pub(super) const SPECS: &[Spec] = &[Spec::container("xgroup", XGROUP)
    .docs(Page::Stream, "5.0.0")
    .summary("Commands about consumer groups.")];

const XGROUP: &[Spec] = &[
    group::<CREATE>("xgroup|create", -5, refusing!(apply_create))
        .keys(SECOND_KEY, &["RW", "insert"])
        .flags(Flags::DENYOOM)
        .docs(Page::Stream, "5.0.0")
        .summary("Adds a consumer group to a stream."),
    group::<CREATECONSUMER>("xgroup|createconsumer", 5, refusing!(apply_createconsumer))
        .keys(SECOND_KEY, &["RW", "insert"])
        .flags(Flags::DENYOOM)
        .event(Event::Own)
        .docs(Page::Stream, "6.2.0")
        .summary("Adds a consumer to a group."),
    group::<DELCONSUMER>("xgroup|delconsumer", 5, refusing!(apply_delconsumer))
        .keys(SECOND_KEY, &["RW", "delete"])
        .docs(Page::Stream, "5.0.0")
        .summary("Removes a consumer and its pending entries.")
        .complexity("O(M log N) for M pending entries"),
    group::<DESTROY>("xgroup|destroy", 4, refusing!(apply_destroy))
        .keys(SECOND_KEY, &["RW", "delete"])
        .docs(Page::Stream, "5.0.0")
        .summary("Removes a consumer group and its pending entries.")
        .complexity("O(log N) in the number of pending entries; memory is freed later"),
    Spec::pure("xgroup|help", 2, |_, replies| SPECS[0].help(replies))
        .flags(Flags::LOADING.with(Flags::STALE))
        .docs(Page::Stream, "5.0.0")
        .summary("Lists the subcommands."),
    group::<SETID>("xgroup|setid", -5, refusing!(apply_setid))
        .keys(SECOND_KEY, &["RW", "update"])
        .docs(Page::Stream, "5.0.0")
        .summary("Sets a group's last delivered id."),
];

const fn group<const OPERATION: u16>(name: &'static str, arity: i32, apply: Apply) -> Spec {
    let resolve = match OPERATION {
        CREATE | SETID => resolve::<OPERATION>,
        _ => as_it_is::<OPERATION>,
    };
    Spec::write(OPERATION, name, arity, resolve, apply).clock(Clock::Used)
}

#[derive(Clone, Copy, Default)]
struct Options {
    makes_stream: bool,
    /// How many entries the group has read, if that is known.
    read: Option<u64>,
}

impl Options {
    /// Parses the options. Returns `None` for an unknown one.
    fn parse(args: Args<'_>, is_create: bool) -> Result<Option<Self>, Refusal> {
        let mut options = Self::default();
        let mut rest = ArgCursor::new(args);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"mkstream" if is_create => options.makes_stream = true,
                b"entriesread" if rest.has(1) => match rest.integer()? {
                    -1 => options.read = None,
                    read => options.read = Some(u64::try_from(read).map_err(|_| READ_NEGATIVE)?),
                },
                _ => return Ok(None),
            }
        }
        Ok(Some(options))
    }

    /// Returns the group's entries-read counter, capped at the number of entries ever added to the stream.
    fn read_of(self, keyspace: &KeyAccess, key: &[u8]) -> Option<u64> {
        self.read
            .map(|read| match keyspace.follows(Rule::NewerCommands) {
                true => read.min(stream_of(keyspace, key).head().added),
                false => read,
            })
    }
}

fn resolve<const OPERATION: u16>(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let is_create = OPERATION == CREATE;
    let most = if is_create { 8 } else { 7 };
    match Options::parse(args.skip(5), is_create)? {
        Some(_) if args.len() <= most => as_it_is::<OPERATION>(args, out),
        _ => Err(wrong_subcommand(args)),
    }
}

fn options_of(args: Args<'_>, is_create: bool) -> Options {
    let options = Options::parse(args.skip(4), is_create).ok().flatten();
    options.expect("checked before it was logged")
}

pub(super) fn no_such_group(key: &[u8], group: &[u8]) -> Refusal {
    let (key, group) = (shown(key_of(key)), shown(group));
    let text = [
        b"NOGROUP No such consumer group '",
        group,
        b"' for key name '",
        key,
        b"'",
    ];
    Refusal::new(text.concat())
}

fn apply_create(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let options = options_of(args, true);
    let (key, name) = (args.get(1), args.get(2));
    let (at, len) = settle(keyspace, key)?;
    if len == 0 && !options.makes_stream {
        return Err(NO_STREAM);
    }
    let stream = stream_of(keyspace, key);
    let id = match args.get(3) {
        b"$" => stream.head().last,
        id => parse_id(id)?,
    };
    if stream.group(name).is_some() {
        return Err(NAME_IS_TAKEN);
    }
    let read = options.read_of(keyspace, key);
    edit(keyspace, at, |stream| stream.make_group(name, id, read));
    replies.ok();
    Ok(())
}

fn apply_setid(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let options = options_of(args, false);
    let mut group = settled_group(keyspace, args)?;
    let key = args.get(1);
    group.last = match args.get(3) {
        b"$" => stream_of(keyspace, key).head().last,
        id => parse_any(id, 0)?,
    };
    group.read = options.read_of(keyspace, key);
    let at = keyspace.locate(key);
    edit(keyspace, at, |stream| stream.put_group(args.get(2), group));
    replies.ok();
    Ok(())
}

/// Looks up the consumer group that an XGROUP subcommand names. Fails if the key or the group is missing.
fn settled_group(keyspace: &mut KeyAccess, args: Args<'_>) -> Done<Group> {
    let (key, name) = (args.get(1), args.get(2));
    let (_, len) = settle(keyspace, key)?;
    if len == 0 {
        return Err(NO_STREAM);
    }
    let group = stream_of(keyspace, key).group(name);
    group.ok_or_else(|| no_such_group(key, name))
}

fn apply_destroy(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (key, name) = (args.get(1), args.get(2));
    let (at, len) = settle(keyspace, key)?;
    if len == 0 {
        return Err(NO_STREAM);
    }
    let group = stream_of(keyspace, key).group(name);
    if let Some(group) = group {
        edit(keyspace, at, |stream| stream.drop_group(name, group.number));
    }
    replies.integer(i64::from(group.is_some()));
    Ok(())
}

/// Returns true if a logged command creates a consumer implicitly. Such a command is refused when memory is
/// full, like XGROUP CREATECONSUMER. Existing consumers may still read then, so that clients can drain a
/// stream.
pub(crate) fn makes_consumer(keyspace: &KeyAccess, spec: &Spec, args: Args<'_>) -> bool {
    let is_new = |key: &[u8], group: &[u8], name: &[u8]| {
        let stream = stream_at(keyspace, key);
        let group = stream.and_then(|stream| Some((stream, stream.group(group)?)));
        group.is_some_and(|(stream, group)| stream.consumer(group.number, name).is_none())
    };
    match spec.operation {
        XCLAIM | XAUTOCLAIM => is_new(args.get(0), args.get(1), args.get(2)),
        XREADGROUP => Request::parse(args, true).is_ok_and(|request| {
            let mut keys = request.keys.iter();
            let reader = request.reader;
            reader.is_some_and(|(group, name)| keys.any(|key| is_new(key, group, name)))
        }),
        _ => false,
    }
}

fn apply_createconsumer(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Done {
    let group = settled_group(keyspace, args)?;
    let (key, name, now) = (args.get(1), args.get(3), keyspace.clock().get());
    let is_new = stream_of(keyspace, key)
        .consumer(group.number, name)
        .is_none();
    if is_new {
        let at = keyspace.locate(key);
        edit(keyspace, at, |stream| {
            stream.consumer(group.number, name, now);
        });
    }
    replies.integer(i64::from(is_new));
    Ok(())
}

fn apply_delconsumer(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let group = settled_group(keyspace, args)?;
    let (key, name) = (args.get(1), args.get(3));
    let stream = stream_of(keyspace, key);
    let Some(consumer) = stream.consumer(group.number, name) else {
        replies.integer(0);
        return Ok(());
    };
    let pending = stream.held_len(group.number, consumer.number);
    if !keyspace.permits(pending <= PENDING_LET_GO_MAX, pending * LOOKUP_UNITS) {
        return Err(TOO_MUCH_PENDING);
    }
    let at = keyspace.locate(key);
    edit(keyspace, at, |stream| {
        stream.drop_consumer(group.number, name, consumer.number);
    });
    replies.integer(pending as i64);
    Ok(())
}
