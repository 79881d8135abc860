//! KVORUM.CATALOG: how a change reaches the catalog ([`kvorum_keyspace::catalog`]) and its copies.
//!
//! ```text
//! KVORUM.CATALOG CHANGE ONCE|AGAIN command ...          -> [reply of the command, catalog]
//! KVORUM.CATALOG PUT [row before after ...]             -> [1 or 0, catalog]
//! KVORUM.CATALOG INSTALL catalog first last [...]       -> [[[first, last], ...], OK]
//! ```
//!
//! A front end sends CHANGE to the shard manager's group, and then INSTALL for the remaining slots until all
//! are covered. If the catalog has the switching row (see [`functions`]), a PUT then removes that row, and
//! INSTALL follows once more. AGAIN means that the client sends the same change to every primary, as cluster
//! clients do; a change that is already made then succeeds.
//!
//! PUT changes the rows of users, settings, indexes and backups if each has its expected value
//! (compare-and-swap). An empty value stands for no row. INSTALL follows if apply depends on one of the rows.

use bytes::Bytes;
use kvorum_keyspace::Rule;
use kvorum_keyspace::catalog::{BACKUP_ROW, Catalog, SWITCHING_ROW, is_of_front_ends};
use kvorum_resp::{Args, ArgsBuf, Replies};

use crate::command::admin::sweep::{self, Sweeping};
use crate::command::find;
use crate::command::scripting::functions;
use crate::encode::{Encoder, as_it_is};
use crate::limits::CATALOG_AHEAD_MS_MAX;
use crate::refusal::{Refusal, SYNTAX, fixed};
use crate::spec::{Flags, Group, NodeCommand, Run, Spec, Traits};
use crate::state::Keyspace;

const CHANGE: u16 = 325;
const INSTALL: u16 = 326;
const PUT: u16 = 327;

const AGAIN: &[u8] = b"AGAIN";
const TOO_LARGE: &str =
    "ERR users, settings and libraries together have at most 2 MiB; nothing was changed";
/// Empty rows that a front end of the previous release adds to the PUT of an index. They are never stored.
const MARKER_ROWS: [&[u8]; 2] = [b"?filters", b"?synonyms"];
const NO_CATALOG: Refusal = fixed("ERR this is no catalog, or one of a time that is far ahead");

/// Describes where the slot arguments of KVORUM.CATALOG INSTALL are.
pub(super) const INSTALLING: Sweeping = sweep::of_slots(INSTALL, 3, usize::MAX);

pub(crate) const SPECS: &[Spec] = &[Spec::container("kvorum.catalog", CATALOG)
    .traits(Traits::GRANTS_RIGHTS)
    .docs(Group::Kvorum, "kvorum")
    .summary("Commands on the cluster's catalog of functions, users and settings.")];

const CATALOG: &[Spec] = &[
    Spec::shard_write(
        CHANGE,
        "kvorum.catalog|change",
        -5,
        resolve_change,
        apply_change,
    )
    .flags(Flags::ADMIN)
    .needs(Rule::Functions)
    .traits(Traits::GRANTS_RIGHTS)
    .docs(Group::Kvorum, "kvorum")
    .summary("For front ends: changes the function libraries at the shard manager."),
    Spec::shard_write(
        INSTALL,
        "kvorum.catalog|install",
        -5,
        resolve_install,
        apply_install,
    )
    .flags(Flags::ADMIN)
    .needs(Rule::Functions)
    .traits(Traits::GRANTS_RIGHTS)
    .docs(Group::Kvorum, "kvorum")
    .summary("For front ends: installs a copy of the catalog at the shards of some slots."),
    Spec::shard_write(PUT, "kvorum.catalog|put", -2, resolve_put, apply_put)
        .flags(Flags::ADMIN)
        .needs(Rule::Users)
        .traits(Traits::GRANTS_RIGHTS)
        .docs(Group::Kvorum, "kvorum")
        .summary("For front ends: changes users and settings at the shard manager."),
];

/// Returns true if the command runs in the Raft group that has the authoritative cluster metadata.
#[must_use]
#[inline]
pub fn is_of_manager(spec: &Spec) -> bool {
    matches!(spec.operation, CHANGE | PUT)
}

#[must_use]
pub fn is_put(spec: &Spec) -> bool {
    spec.operation == PUT
}

/// Returns true if a write is idempotent: a duplicate changes nothing, however late it arrives.
#[must_use]
#[inline]
pub fn is_repeatable(spec: &Spec) -> bool {
    spec.operation == INSTALL
}

/// Wraps a client's command that changes cluster-wide metadata in a request to the shard manager.
#[must_use]
pub fn change_of_catalog(args: Args<'_>, may_come_again: bool) -> ArgsBuf {
    args.behind(&[
        "KVORUM.CATALOG",
        "CHANGE",
        if may_come_again { "AGAIN" } else { "ONCE" },
    ])
}

/// Returns the request to the shard manager that changes rows, each given as name, old value and new value.
#[must_use]
pub fn putting(rows: &[[Vec<u8>; 3]]) -> ArgsBuf {
    let head = [&b"KVORUM.CATALOG"[..], b"PUT"].into_iter();
    head.chain(rows.iter().flatten().map(Vec::as_slice))
        .collect()
}

/// Returns the request to the shard manager that lets the changed functions run, if `catalog` postpones any.
/// Send it only once every shard has `catalog`.
#[must_use]
pub fn ending_switch(catalog: &Catalog) -> Option<ArgsBuf> {
    let row = catalog.rows().get(SWITCHING_ROW)?;
    Some(putting(&[[
        SWITCHING_ROW.to_vec(),
        row.to_vec(),
        Vec::new(),
    ]]))
}

/// Returns the arguments of KVORUM.CATALOG INSTALL that precede its slots.
#[must_use]
pub fn installing(catalog: &[u8]) -> [&[u8]; 3] {
    [b"KVORUM.CATALOG", b"INSTALL", catalog]
}

fn resolve_change(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    match find(args.skip(3))?.run {
        Run::Node(NodeCommand::Function) => as_it_is::<CHANGE>(args.skip(1), out),
        _ => Err(SYNTAX),
    }
}

fn apply_change(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    replies.array(2);
    functions::change(keyspace, args.skip(1), args.get(0) == AGAIN, replies);
    replies.bulk(keyspace.catalog().encoded());
}

fn resolve_put(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let rows = args.skip(2);
    let may_be_put = |at| match rows.get(at) {
        name if MARKER_ROWS.contains(&name) => rows.get(at + 2).is_empty(),
        name => is_of_front_ends(name) || name.starts_with(&[BACKUP_ROW]),
    };
    if !rows.len().is_multiple_of(3) || !(0..rows.len()).step_by(3).all(may_be_put) {
        return Err(SYNTAX);
    }
    as_it_is::<PUT>(args.skip(1), out)
}

fn apply_put(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let mut rows = keyspace.catalog().rows().clone();
    keyspace
        .meter()
        .on_lookups((rows.len() + args.len()) as u64);
    let mut was_known = true;
    for at in (0..args.len()).step_by(3) {
        let (name, after) = (Bytes::copy_from_slice(args.get(at)), args.get(at + 2));
        let before = match after.is_empty() {
            true => rows.remove(&name),
            false => rows.insert(name, Bytes::copy_from_slice(after)),
        };
        was_known &= before.unwrap_or_default() == args.get(at + 1);
    }
    if was_known && rows != *keyspace.catalog().rows() && !keyspace.revise_catalog(&rows) {
        return replies.error(TOO_LARGE);
    }
    replies.array(2);
    replies.integer(was_known.into());
    replies.bulk(keyspace.catalog().encoded());
}

fn resolve_install(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let slots = sweep::encoded_slots(&INSTALLING, args)?;
    out.begin(INSTALL, 2).argument(&slots).argument(args.get(2));
    Ok(())
}

fn apply_install(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let version_max = keyspace.clock().get() + CATALOG_AHEAD_MS_MAX;
    if Catalog::decode(args.get(1)).is_none_or(|catalog| catalog.version() > version_max) {
        return NO_CATALOG.reply(replies);
    }
    keyspace.take_catalog(args.get(1));
    sweep::covers(&sweep::logged_slots(args), replies);
    replies.ok();
}
