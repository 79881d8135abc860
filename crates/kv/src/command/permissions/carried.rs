//! How a script carries its caller's permissions: they are prefixed to its text, its hash, or its function's
//! name. So they pass through links, transactions, sessions and the log as part of one argument.
//!
//! ```text
//! word      | 0 | "rights" | rights, block | the word itself |
//! rights    | user, block | selectors, varint | for each: selector | flags 1, for a tracking caller |
//! selector  | commands, one bit each, block | first arguments | keys | channels |
//! a list    | 0 for all, or 1 + how many, varint | for each: number, varint | text, block |
//! ```
//!
//! Commands are encoded as numbers, since two versions may assign different ones to a category. A front end
//! always prefixes the permissions to whatever the client sent, and only the first prefix is read: a client
//! that forges its own gets a Lua error, or has fewer permissions.
//!
//! The flags ask for the keys that the script reads. An unrestricted caller then carries permissions that
//! allow everything, since a shard ignores the flags before [`Feature::TrackedScriptReads`].

use kvorum_base::cursor::{Reader, put_block, put_varint};
use kvorum_keyspace::Feature;
use kvorum_resp::{Args, ArgsBuf};

use super::commands::{Commands, LASTING_BYTES};
use super::{Permissions, Selector, each_command, wrapped};
use crate::command::compound::transaction::{Part, Transaction};
use crate::limits::CARRIED_PERMISSIONS_BYTES_MAX;
use crate::spec::{Group, Keys, Spec};

const MARK: &[u8] = b"\0rights";

const TRACKING: u8 = 1;
const UNRESTRICTED: u8 = 2;

const TOO_MANY: &str = "ERR this transaction has too many scripts for a user with so many rules: each script \
    carries them; nothing was done";

/// What a script knows about the client that runs it.
#[derive(Default, Debug)]
pub(crate) struct Caller {
    /// The caller's ACL permissions; `None` if it is unrestricted.
    pub(crate) permissions: Option<Permissions>,
    /// True if the reply must list the undeclared keys that the script reads, for `CLIENT TRACKING`.
    pub(crate) is_tracking: bool,
}

impl Caller {
    /// Decodes untrusted bytes. Malformed permissions allow nothing.
    pub(crate) fn decode(bytes: &[u8], level: u32) -> Self {
        let mut reader = Reader::new(bytes);
        let user = reader.block("user").unwrap_or_default().to_vec();
        let count = reader.varint("selectors").unwrap_or(0);
        let selectors: Option<_> = (0..count).map(|_| read_selector(&mut reader)).collect();
        let flags = match selectors.is_some() && Feature::TrackedScriptReads.is_on_at(level) {
            true => reader.u8("flags").unwrap_or(0),
            false => 0,
        };
        let selectors = selectors.unwrap_or_default();
        Self {
            permissions: (flags & UNRESTRICTED == 0).then_some(Permissions { user, selectors }),
            is_tracking: flags & TRACKING != 0,
        }
    }
}

/// Like [`Permissions::carried_by`], but each script also lists the undeclared keys that it reads in its
/// reply (see [`crate::split_reads`]). `permissions` is `None` for an unrestricted caller.
#[must_use]
pub fn listing_reads(
    permissions: Option<&Permissions>,
    spec: &'static Spec,
    args: Args<'_>,
) -> Option<ArgsBuf> {
    let unrestricted = Permissions {
        user: Vec::new(),
        selectors: vec![Selector {
            commands: Commands::ALL,
            first_arguments: Vec::new(),
            command_rules: Vec::new(),
            keys: None,
            channels: None,
        }],
    };
    match permissions {
        Some(permissions) => permissions.carried_with(&[TRACKING], spec, args),
        None => unrestricted.carried_with(&[TRACKING | UNRESTRICTED], spec, args),
    }
}

impl Permissions {
    /// Checks that the permissions, copied into each script of these requests, stay within the size limit.
    pub fn check_size<'a>(
        &self,
        requests: impl Iterator<Item = (&'static Spec, Args<'a>)>,
    ) -> Result<(), &'static str> {
        let mut scripts = 0;
        for (spec, args) in requests {
            each_command::<&str>(spec, args, &mut |spec, _| {
                scripts += usize::from(spec.group == Group::Scripting);
                Ok(())
            })?;
        }
        match scripts > 1 && scripts * self.encode().len() > CARRIED_PERMISSIONS_BYTES_MAX {
            true => Err(TOO_MANY),
            false => Ok(()),
        }
    }

    /// Returns the request with these ACL permissions encoded in front of each script, so that replicas can
    /// check the script's commands. Returns `None` if the request has no script.
    #[must_use]
    pub fn carried_by(&self, spec: &'static Spec, args: Args<'_>) -> Option<ArgsBuf> {
        self.carried_with(&[], spec, args)
    }

    fn carried_with(&self, flags: &[u8], spec: &'static Spec, args: Args<'_>) -> Option<ArgsBuf> {
        match spec.keys {
            Keys::Wrapped { at } => {
                let (inner, argv) = wrapped(spec, args)?;
                let inner = self.carried_with(flags, inner, argv)?;
                Some(args.iter().take(at).chain(inner.as_args().iter()).collect())
            }
            Keys::Transaction => {
                let Transaction { versions, parts } = Transaction::parse(args).ok()?;
                let carry = |part: &Part<'_>| match part {
                    Part::Command(argv) => {
                        self.before_script(flags, Transaction::spec_of(*argv).ok()?, *argv)
                    }
                    Part::Answered(_) => None,
                };
                let carried: Vec<_> = parts.iter().map(carry).collect();
                carried.iter().flatten().next()?;
                let parts = parts.iter().zip(&carried).map(|(part, carried)| {
                    (carried.as_ref()).map_or(*part, |argv| Part::Command(argv.as_args()))
                });
                let parts = parts.collect();
                Some(Transaction { versions, parts }.args())
            }
            _ => self.before_script(flags, spec, args),
        }
    }

    fn before_script(&self, flags: &[u8], spec: &Spec, args: Args<'_>) -> Option<ArgsBuf> {
        if spec.group != Group::Scripting || spec.keys == Keys::None {
            return None;
        }
        let mut script = MARK.to_vec();
        let mut rights = self.encode();
        rights.extend_from_slice(flags);
        put_block(&mut script, &rights);
        script.extend_from_slice(args.get(1));
        let head = [args.get(0), &script].into_iter();
        Some(head.chain(args.iter().skip(2)).collect())
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_block(&mut out, &self.user);
        put_varint(&mut out, self.selectors.len() as u64);
        for selector in &self.selectors {
            put_block(&mut out, selector.commands.lasting());
            let first_arguments = selector.first_arguments.iter();
            put_list(
                &mut out,
                Some(first_arguments.map(|(number, arg)| (*number, arg))),
            );
            let keys = selector.keys.as_ref().map(|keys| keys.iter());
            let keys = keys.map(|keys| keys.map(|(access, pattern)| (u16::from(*access), pattern)));
            put_list(&mut out, keys);
            let channels = selector.channels.as_ref();
            put_list(
                &mut out,
                channels.map(|all| all.iter().map(|name| (0, name))),
            );
        }
        out
    }
}

/// Splits an argument into its prefix of encoded permissions, if any, and the rest.
pub(crate) fn split(arg: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let carried = arg.strip_prefix(MARK).and_then(|rest| {
        let mut reader = Reader::new(rest);
        Some((Some(reader.block("rights").ok()?), reader.rest()))
    });
    carried.unwrap_or((None, arg))
}

/// Strips the prefix of encoded permissions from an argument.
#[must_use]
#[inline]
pub fn without_permissions(arg: &[u8]) -> &[u8] {
    split(arg).1
}

fn put_list<'a>(
    out: &mut Vec<u8>,
    list: Option<impl ExactSizeIterator<Item = (u16, &'a Vec<u8>)>>,
) {
    put_varint(out, list.as_ref().map_or(0, |list| list.len() as u64 + 1));
    for (number, text) in list.into_iter().flatten() {
        put_varint(out, number.into());
        put_block(out, text);
    }
}

/// A decoded list of an ACL selector: key patterns with their access flags, channels, or allowed first
/// arguments with their command's number. `None` allows everything.
struct List(Option<Vec<(u16, Vec<u8>)>>);

fn read_list(reader: &mut Reader<'_>) -> Option<List> {
    let Some(count) = reader.varint("a list").ok()?.checked_sub(1) else {
        return Some(List(None));
    };
    let items = (0..count).map(|_| {
        let number = u16::try_from(reader.varint("a number").ok()?).ok()?;
        Some((number, reader.block("a text").ok()?.to_vec()))
    });
    Some(List(Some(items.collect::<Option<_>>()?)))
}

fn read_selector(reader: &mut Reader<'_>) -> Option<Selector> {
    let bits = reader.block("commands").ok();
    let commands = Commands::of_lasting(bits.filter(|bits| bits.len() == LASTING_BYTES)?);
    let first_arguments = read_list(reader)?.0?;
    let keys = read_list(reader)?.0.map(|keys| {
        let keys = keys.into_iter();
        keys.map(|(access, pattern)| (access as u8, pattern))
            .collect()
    });
    let channels = read_list(reader)?.0;
    Some(Selector {
        commands,
        first_arguments,
        command_rules: Vec::new(),
        keys,
        channels: channels.map(|all| all.into_iter().map(|(_, name)| name).collect()),
    })
}
