//! KVORUM.CATALOG: how a change reaches the catalog ([`kvorum_keyspace::catalog`]) and its copies.
//!
//! ```text
//! KVORUM.CATALOG CHANGE ONCE|AGAIN command ...          -> [reply of the command, catalog]
//! KVORUM.CATALOG INSTALL catalog first last [...]       -> [[[first, last], ...], OK]
//! ```
//!
//! A front end sends CHANGE to the shard manager's group, and then INSTALL for the slots that are left until
//! all are covered. It does so after a refused change too: so a request that is repeated ends what a front
//! end that died has left half done. AGAIN says that the client sends the same change to every primary, as
//! cluster clients do; one that is made already succeeds then.

use kvorum_keyspace::catalog::Catalog;
use kvorum_keyspace::{Keyspace, Rule};
use kvorum_resp::{Args, ArgsBuf, Replies};

use crate::command::collections::as_it_is;
use crate::command::encode::Encoder;
use crate::command::refusal::{Refusal, SYNTAX, fixed};
use crate::command::spec::{Flags, Group, NodeCommand, Run, Spec};
use crate::command::sweep::{self, Sweeping};
use crate::command::{find, functions};
use crate::limits::CATALOG_AHEAD_MS_MAX;

const CHANGE: u16 = 325;
const INSTALL: u16 = 326;

const AGAIN: &[u8] = b"AGAIN";
const NO_CATALOG: Refusal = fixed("ERR this is no catalog, or one of a time that is far ahead");

/// INSTALL, as a command on some slots.
pub(super) const INSTALLING: Sweeping = Sweeping {
    operation: INSTALL,
    runs_at: 3,
    runs_max: usize::MAX,
};

/// The commands.
pub(super) const SPECS: &[Spec] = &[Spec::container("kvorum.catalog", CATALOG).docs(
    Group::Kvorum,
    "kvorum",
    "Commands on what belongs to the whole cluster.",
)];

const CATALOG: &[Spec] = &[
    Spec::write(
        CHANGE,
        "kvorum.catalog|change",
        -5,
        resolve_change,
        apply_change,
    )
    .flags(Flags::ADMIN)
    .needs(Rule::Functions)
    .docs(
        Group::Kvorum,
        "kvorum",
        "For front ends: changes the shard manager's libraries of functions.",
    ),
    Spec::write(
        INSTALL,
        "kvorum.catalog|install",
        -5,
        resolve_install,
        apply_install,
    )
    .flags(Flags::ADMIN)
    .needs(Rule::Functions)
    .docs(
        Group::Kvorum,
        "kvorum",
        "For front ends: gives the shards of some slots a copy of them.",
    ),
];

/// Whether the shard manager's group runs a command.
#[must_use]
#[inline]
pub fn is_of_manager(spec: &Spec) -> bool {
    spec.operation == CHANGE
}

/// Whether a write changes nothing when it comes a second time, however late.
#[must_use]
#[inline]
pub fn is_repeatable(spec: &Spec) -> bool {
    spec.operation == INSTALL
}

/// What the shard manager is sent for a client's request.
#[must_use]
pub fn change_of_catalog(args: Args<'_>, may_come_again: bool) -> ArgsBuf {
    args.behind(&[
        "KVORUM.CATALOG",
        "CHANGE",
        if may_come_again { "AGAIN" } else { "ONCE" },
    ])
}

/// The words of INSTALL before its slots.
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
