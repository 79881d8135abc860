//! The commands for the expiry of hash fields.
//!
//! Writes are logged unparsed, since Redis checks the type of the key before it checks the arguments.

use kvorum_base::UnixMillis;
use kvorum_keyspace::collection::{Edit, Finder, Kind};
use kvorum_keyspace::{KeyAccess, Located};
use kvorum_resp::{Args, Replies};

use super::request::{Change, Expire, only_fields};
use super::{GROWS, PER_FIELD, RANDOM, READ_ACCESS};
use crate::encode::{Encoder, LoggedExpiry, as_it_is};
use crate::refusal::Refusal;
use crate::spec::{Clock, Cost, Event, Flags, Group, ONE_KEY, Read, Spec, Traits};
use crate::types::collections::{find_member, look_up, settle};
use crate::types::expiry::{ABSENT, ENDLESS, Unit, conditions};
use crate::types::strings::{READ_WRITE, lifetime};

const HEXPIRE: u16 = 300;
const HPEXPIRE: u16 = 301;
const HEXPIREAT: u16 = 302;
const HPEXPIREAT: u16 = 303;
const HTTL: u16 = 304;
const HPTTL: u16 = 305;
const HEXPIRETIME: u16 = 306;
const HPEXPIRETIME: u16 = 307;
const HPERSIST: u16 = 308;
const HGETEX: u16 = 309;
const HSETEX: u16 = 310;
const HGETDEL: u16 = 311;

const UPDATES: &[&str] = &["RW", "update"];

pub(super) const SPECS: &[Spec] = &[
    expiring::<HEXPIRE>("Sets the TTL of hash fields in seconds."),
    expiring::<HPEXPIRE>("Sets the TTL of hash fields in milliseconds."),
    expiring::<HEXPIREAT>("Makes hash fields expire at a Unix time in seconds."),
    expiring::<HPEXPIREAT>("Makes hash fields expire at a Unix time in milliseconds."),
    reading_expiry(HTTL, "httl", httl)
        .summary("Returns the remaining TTL of hash fields in seconds.")
        .tips(RANDOM)
        .clock(Clock::UsedWithTime),
    reading_expiry(HPTTL, "hpttl", hpttl)
        .summary("Returns the remaining TTL of hash fields in milliseconds.")
        .tips(RANDOM)
        .clock(Clock::UsedWithTime),
    reading_expiry(HEXPIRETIME, "hexpiretime", hexpiretime)
        .summary("Returns when hash fields expire, as Unix times in seconds.")
        .clock(Clock::Used),
    reading_expiry(HPEXPIRETIME, "hpexpiretime", hpexpiretime)
        .summary("Returns when hash fields expire, as Unix times in milliseconds.")
        .clock(Clock::Used),
    on_fields(Spec::verbatim::<HPERSIST>("hpersist", -5, apply_hpersist))
        .keys(ONE_KEY, UPDATES)
        .clock(Clock::Unused)
        .event(Event::Own)
        .docs(Group::Hash, "7.4.0")
        .summary("Removes the expiry of hash fields."),
    on_fields(Spec::verbatim::<HGETEX>("hgetex", -5, apply_hgetex))
        .cost(|_| Cost::Repeats)
        .keys(ONE_KEY, READ_WRITE)
        .access_notes("RW and UPDATE because it changes the TTL")
        .clock(Clock::Used)
        .event(Event::Own)
        .docs(Group::Hash, "8.0.0")
        .summary("Returns the values of hash fields and changes their expiry."),
    on_fields(Spec::write(
        HSETEX,
        "hsetex",
        -6,
        resolve_hsetex,
        apply_hsetex,
    ))
    .flags(GROWS)
    .keys(ONE_KEY, UPDATES)
    .clock(Clock::Used)
    .event(Event::Own)
    .docs(Group::Hash, "8.0.0")
    .summary("Sets hash fields together with their expiry."),
    on_fields(Spec::verbatim::<HGETDEL>("hgetdel", -5, apply_hgetdel))
        .traits(Traits::POLLS)
        .keys(ONE_KEY, &["RW", "access", "delete"])
        .clock(Clock::Unused)
        .event(Event::Own)
        .docs(Group::Hash, "8.0.0")
        .summary("Removes hash fields and returns their values."),
];

const fn on_fields(spec: Spec) -> Spec {
    spec.flags(Flags::FAST).complexity(PER_FIELD).newer()
}

const fn expiring<const OPERATION: u16>(summary: &'static str) -> Spec {
    let (name, apply) = (named(OPERATION).0, apply_hexpire::<OPERATION>);
    on_fields(Spec::verbatim::<OPERATION>(name, -6, apply))
        .keys(ONE_KEY, UPDATES)
        .docs(Group::Hash, "7.4.0")
        .summary(summary)
        .clock(Clock::Used)
        .event(Event::Own)
}

const fn reading_expiry(operation: u16, name: &'static str, read: Read) -> Spec {
    on_fields(Spec::read(operation, name, -5, read))
        .keys(ONE_KEY, READ_ACCESS)
        .docs(Group::Hash, "7.4.0")
}

/// Returns the name and time unit of a command that sets field expiry times.
const fn named(operation: u16) -> (&'static str, Unit) {
    match operation {
        HEXPIRE => ("hexpire", Unit::Seconds),
        HPEXPIRE => ("hpexpire", Unit::Milliseconds),
        HEXPIREAT => ("hexpireat", Unit::UnixSeconds),
        _ => ("hpexpireat", Unit::UnixMilliseconds),
    }
}

/// Looks up the hash of a logged command for writing, and parses the arguments after its key. Writes the
/// error reply on failure.
fn begin<'a, R>(
    keyspace: &mut KeyAccess,
    args: Args<'a>,
    replies: &mut Replies<'_>,
    parse: impl FnOnce(Args<'a>) -> Result<R, Refusal>,
) -> Option<(Located<'a>, R)> {
    let (at, _) = settle(keyspace, args.get(0), Kind::Hash, replies)?;
    let request = parse(args.skip(1)).inspect_err(|refusal| refusal.reply(replies));
    Some((at, request.ok()?))
}

/// Calls `change` for each field. `change` writes that field's reply, and returns any keyspace event.
fn change_each(
    keyspace: &mut KeyAccess,
    at: Located<'_>,
    fields: Args<'_>,
    replies: &mut Replies<'_>,
    mut change: impl FnMut(&mut Edit<'_>, &[u8], &mut Replies<'_>) -> Option<&'static str>,
) {
    replies.array(fields.len());
    let event = keyspace.edit_collection(at, Kind::Hash, |hash| {
        let events = fields.iter().map(|field| change(hash, field, replies));
        events.fold(None, Option::or)
    });
    if let Some(event) = event {
        note(keyspace, at, event);
    }
}

/// Records a command's last keyspace event, followed by `del` if the hash is now gone.
fn note(keyspace: &mut KeyAccess, at: Located<'_>, event: &str) {
    keyspace.note_besides(event, at.key());
    if keyspace.effects().notes_events() && keyspace.found(at).is_none() {
        keyspace.note_besides("del", at.key());
    }
}

/// Sets a hash field's expiry time, or deletes the field if that time is due. Returns the notification name.
fn end_at(
    hash: &mut Edit<'_>,
    field: &[u8],
    expiry: UnixMillis,
    clock: UnixMillis,
) -> &'static str {
    if expiry <= clock {
        hash.take_out(field);
        return "hdel";
    }
    hash.set_expiry(field, Some(expiry));
    "hexpire"
}

fn apply_hexpire<const OPERATION: u16>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let (name, unit) = named(OPERATION);
    let parse = |args| Expire::parse(args, unit, name);
    let Some((at, request)) = begin(keyspace, args, replies, parse) else {
        return;
    };
    let expiry = (request.expiry.expiry(keyspace.clock())).expect("a time was read");
    let clock = keyspace.new_expiry_clock();
    change_each(
        keyspace,
        at,
        request.fields,
        replies,
        |hash, field, replies| {
            let found = hash.field(field);
            let is_met =
                found.map(|old| conditions::are_met(request.conditions, old.expiry, expiry));
            replies.integer(match is_met {
                None => ABSENT,
                Some(false) => 0,
                Some(true) if expiry > clock => 1,
                Some(true) => 2,
            });
            is_met?.then(|| end_at(hash, field, expiry, clock))
        },
    );
}

fn apply_hpersist(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some((at, fields)) = begin(keyspace, args, replies, only_fields) else {
        return;
    };
    change_each(keyspace, at, fields, replies, |hash, field, replies| {
        let old = hash.field(field).map(|found| found.expiry);
        replies.integer(old.map_or(ABSENT, |old| old.map_or(ENDLESS, |_| 1)));
        old??;
        hash.set_expiry(field, None);
        Some("hpersist")
    });
}

fn apply_hgetdel(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some((at, fields)) = begin(keyspace, args, replies, only_fields) else {
        return;
    };
    change_each(keyspace, at, fields, replies, |hash, field, replies| {
        let value = hash.field(field).map(|found| found.value.bytes());
        replies.bulk_or_null(value.as_deref());
        hash.take_out(field).then_some("hdel")
    });
}

fn apply_hgetex(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let parse = |args| Change::parse(args, false);
    let Some((at, request)) = begin(keyspace, args, replies, parse) else {
        return;
    };
    let clock = keyspace.clock();
    change_each(
        keyspace,
        at,
        request.fields,
        replies,
        |hash, field, replies| {
            let found = hash.field(field);
            replies.bulk_or_null(found.map(|found| found.value.bytes()).as_deref());
            let old = found?.expiry;
            if let Some(expiry) = request.expiry?.expiry(clock) {
                return Some(end_at(hash, field, expiry, clock));
            }
            old?;
            hash.set_expiry(field, None);
            Some("hpersist")
        },
    );
}

fn resolve_hsetex(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    Change::parse(args.skip(2), true)?;
    as_it_is::<HSETEX>(args, out)
}

fn apply_hsetex(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let parse = |args| Change::parse(args, true);
    let Some((at, request)) = begin(keyspace, args, replies, parse) else {
        return;
    };
    let (expiry, clock) = (
        request.expiry.unwrap_or(LoggedExpiry::Never),
        keyspace.clock(),
    );
    let (lifetime, expires_at) = (lifetime(keyspace, expiry), expiry.expiry(clock));
    let is_over = expires_at.is_some_and(|expires_at| expires_at <= keyspace.new_expiry_clock());
    let fields = || request.fields.iter().step_by(2);
    let is_met = keyspace.edit_collection(at, Kind::Hash, |hash| {
        let is_there = !hash.view().is_empty();
        let is_met = request.needs_key.is_none_or(|needed| needed == is_there)
            && (request.needs_fields)
                .is_none_or(|needed| fields().all(|field| hash.field(field).is_some() == needed));
        let values = request.fields.iter().skip(1).step_by(2);
        for (field, value) in fields().zip(values).filter(|_| is_met) {
            match is_over {
                true => hash.take_out(field),
                false => hash.put_field(field, value, lifetime),
            };
        }
        is_met
    });
    if is_met {
        keyspace.note_besides("hset", at.key());
    }
    if is_met && expires_at.is_some() {
        note(keyspace, at, if is_over { "hdel" } else { "hexpire" });
    }
    replies.integer(is_met.into());
}

/// Replies with `what` applied to each field's expiry time, or with -2 for a missing field and -1 for no TTL.
fn reply_each(
    keyspace: &KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
    what: impl Fn(UnixMillis) -> u64,
) {
    let Some(hash) = look_up(keyspace, args.get(1), Kind::Hash, replies) else {
        return;
    };
    let fields = match only_fields(args.skip(2)) {
        Ok(fields) => fields,
        Err(refusal) => return refusal.reply(replies),
    };
    replies.array(fields.len());
    let finder = Finder::default();
    for field in fields.iter() {
        let found = find_member(keyspace, &finder, hash, field);
        let told = |expiry: Option<_>| expiry.map_or(ENDLESS, |expiry| what(expiry) as i64);
        replies.integer(found.map_or(ABSENT, |found| told(found.expiry)));
    }
}

fn httl(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let clock = keyspace.reading_clock();
    reply_each(keyspace, args, replies, |expiry| {
        (expiry - clock).div_ceil(1000)
    });
}

fn hpttl(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let clock = keyspace.reading_clock();
    reply_each(keyspace, args, replies, |expiry| expiry - clock);
}

fn hexpiretime(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    reply_each(keyspace, args, replies, |expiry| {
        expiry.get().div_ceil(1000)
    });
}

fn hpexpiretime(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    reply_each(keyspace, args, replies, UnixMillis::get);
}
