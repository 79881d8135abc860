//! The numbers of subscribers that scripts get from PUBLISH and PUBSUB NUMSUB.
//!
//! Every replica must give a script the same number, so it comes through the log. The primary begins an entry
//! with the counts of the channels that its scripts probably use: the short elements of their KEYS and ARGV.
//! It does so only for a script that uses the result of such a call, so other scripts pay nothing.
//!
//! A script that needs the count of another channel goes on with a guess, to find more of them. It is then
//! rolled back, like one that lacks a key, and its next entry has these counts too.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::name::key_of;
use kvorum_keyspace::catalog::Catalog;
use kvorum_lua::Script as Compiled;
use kvorum_resp::Args;
use kvorum_resp::number::parse_integer;

use super::functions::libraries;
use crate::command::compound::{burst, session, transaction};
use crate::command::permissions::carried::without_permissions;
use crate::command::table;
use crate::encode::Decoded;
use crate::limits::{KEPT_SCRIPTS_BYTES_MAX, LIKELY_CHANNEL_BYTES_MAX, LIKELY_CHANNELS_MAX};
use crate::spec::{Keys, Script, Spec};

/// Whether a script uses the result of a command that counts subscribers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Counting {
    Never,
    /// It uses the result of a command whose name is not a literal. Redisson passes `publish` in ARGV.
    IfNamed,
    Always,
}

fn counts_subscribers(command: &[u8]) -> bool {
    let mut names = ["publish", "spublish", "pubsub"].into_iter();
    names.any(|name| command.eq_ignore_ascii_case(name.as_bytes()))
}

impl Counting {
    fn of(text: &[u8]) -> Self {
        let mut counting = Self::Never;
        if let Ok(script) = Compiled::parse(text, "") {
            script.each_used_call(&mut |field, first| match (field, first) {
                (_, Some(command)) if counts_subscribers(command) => counting = Self::Always,
                (b"call" | b"pcall", None) => counting = counting.max(Self::IfNamed),
                _ => {}
            });
        }
        // The name may also reach the call through a variable.
        let mut literals = text.split(|byte| matches!(byte, b'\'' | b'"'));
        match counting == Self::IfNamed && literals.any(counts_subscribers) {
            true => Self::Always,
            false => counting,
        }
    }
}

/// Predicts the channels whose subscribers the scripts of an entry count. A wrong guess only costs a commit.
#[derive(Default, Debug)]
pub struct ChannelForecast {
    scripts: BTreeMap<Box<[u8]>, Counting>,
    bytes: usize,
}

impl ChannelForecast {
    /// Adds the likely channels of the scripts in an encoded command to `found`.
    #[inline]
    pub fn add(&mut self, command: &[u8], catalog: &Catalog, found: &mut BTreeSet<Vec<u8>>) {
        self.add_member(command, None, catalog, found);
    }

    /// `batch` holds the texts of the scripts, if the command is a member of a burst.
    #[inline]
    fn add_member(
        &mut self,
        command: &[u8],
        batch: Option<Args<'_>>,
        catalog: &Catalog,
        found: &mut BTreeSet<Vec<u8>>,
    ) {
        let may_have_scripts = |spec: &&Spec| {
            spec.script.is_some()
                || matches!(
                    spec.keys,
                    Keys::Wrapped { .. } | Keys::Transaction | Keys::Burst
                )
        };
        if let Some(operation) = command.first_chunk()
            && let Some(spec) =
                table::by_operation(u16::from_le_bytes(*operation)).filter(may_have_scripts)
            && let Ok(decoded) = Decoded::new(command)
        {
            self.add_decoded(spec, decoded.args(), batch, catalog, found);
        }
    }

    fn add_decoded(
        &mut self,
        spec: &Spec,
        args: Args<'_>,
        batch: Option<Args<'_>>,
        catalog: &Catalog,
        found: &mut BTreeSet<Vec<u8>>,
    ) {
        match (spec.keys, spec.script) {
            (Keys::Wrapped { .. }, _) => {
                self.add_decoded(session::wrapped(args).1, args.skip(1), None, catalog, found);
            }
            (Keys::Transaction, _) => {
                for one in transaction::commands_of(args).iter() {
                    self.add(one, catalog, found);
                }
            }
            (Keys::Burst, _) => {
                for member in burst::logged_members(args) {
                    self.add_member(member, Some(args), catalog, found);
                }
            }
            (_, Some(kind)) => {
                let args = args.skip(usize::from(spec.is_read()));
                let text = match batch.filter(|_| kind != Script::Function) {
                    Some(batch) => burst::text_at(batch, args.get(0)),
                    None => text_of(kind, args.get(0), catalog),
                };
                if text.is_some_and(|text| self.counts(text, args)) {
                    add_arguments(args, found);
                }
            }
            _ => {}
        }
    }

    /// Returns true if a request is a script that probably counts subscribers, and so may have to run again.
    pub fn may_count(&mut self, spec: &Spec, args: Args<'_>, catalog: &Catalog) -> bool {
        let text = (spec.script).and_then(|kind| text_of(kind, args.get(1), catalog));
        text.is_some_and(|text| self.counts(text, args.skip(1)))
    }

    fn counts(&mut self, text: &[u8], args: Args<'_>) -> bool {
        let text = without_permissions(text);
        let is_named = || args.iter().skip(2).any(counts_subscribers);
        let counting = match self.scripts.get(text) {
            Some(counting) => *counting,
            None => {
                if self.bytes > KEPT_SCRIPTS_BYTES_MAX {
                    *self = Self::default();
                }
                self.bytes += text.len();
                *self
                    .scripts
                    .entry(text.into())
                    .or_insert(Counting::of(text))
            }
        };
        counting == Counting::Always || counting == Counting::IfNamed && is_named()
    }
}

/// Returns the text of a script, given its first argument: that text, or the name of a function.
fn text_of<'a>(kind: Script, first: &'a [u8], catalog: &'a Catalog) -> Option<&'a [u8]> {
    match kind {
        Script::Function => {
            Some(libraries::function(catalog.rows(), without_permissions(first))?.1)
        }
        _ => Some(first),
    }
}

/// Adds a script's KEYS and ARGV to `found`. `args` start at its text.
fn add_arguments(args: Args<'_>, found: &mut BTreeSet<Vec<u8>>) {
    let count = args.iter().nth(1).and_then(parse_integer).unwrap_or(0);
    let given = (0..).zip(args.iter().skip(2));
    let names = given.map(|(at, arg)| if at < count { key_of(arg) } else { arg });
    let short = names.filter(|name| name.len() <= LIKELY_CHANNEL_BYTES_MAX);
    found.extend(short.take(LIKELY_CHANNELS_MAX).map(<[u8]>::to_vec));
}
