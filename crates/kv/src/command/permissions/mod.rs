//! ACL permissions on commands, keys and channels, as in Redis 7.
//!
//! A user has one *selector* or more, and a request is allowed if one of them allows all of it. A front end
//! checks each request on arrival. A script's calls are known only at apply, which depends only on the log
//! entry and the state, so the script carries its caller's permissions ([`carried`]).
//!
//! - [`rules`]: the rules of `ACL SETUSER` that build a selector;
//! - [`commands`]: sets of commands, and their numbers.

pub(crate) mod carried;
mod commands;
mod rules;

use kvorum_base::name::key_of;
use kvorum_resp::{Args, ArgsBuf};

use crate::command::compound::transaction::Transaction;
use crate::command::{access_of, declared_keys_of, table};
use crate::glob;
use crate::refusal::printed;
use crate::spec::{Flags, Group, Keys, ListenCommand, NodeCommand, Run, Spec, Traits};
use commands::Commands;

pub use rules::{Selector, WrongRule};

/// The kinds of access that a key pattern grants.
const READ: u8 = 1;
const WRITE: u8 = 2;

/// The most pattern bytes that one permission check examines. A key that needs more counts as forbidden.
const STEPS_MAX: u64 = 8 << 20;

/// The prefix of a denial's text inside a script.
pub const IN_SCRIPT: &[u8] = b"ERR ACL failure in script: ";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Permissions {
    /// The user's name, for the texts of errors.
    pub user: Vec<u8>,
    /// The user's ACL selectors; never empty.
    pub selectors: Vec<Selector>,
}

/// The reason for an ACL refusal. The derived `Ord` is Redis's priority: the greatest reason is reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Denial<'a> {
    /// The user may not run the command of this name.
    Command(&'static str),
    /// The user may not access this key, which is given with its index among the request's keys.
    Key(usize, &'a [u8]),
    /// The user may not use this channel, which is given with its position in the request.
    Channel(usize, &'a [u8]),
}

impl Denial<'_> {
    /// Returns the error text for a client. Only `ACL DRYRUN` names the key or channel (`names_it`).
    #[must_use]
    pub fn text(self, user: &[u8], names_it: bool) -> Vec<u8> {
        let (verb, object, noun) = match self {
            Self::Command(name) => ("run", name.as_bytes(), "command"),
            Self::Key(_, key) => ("access", printed(key), "key"),
            Self::Channel(_, channel) => ("access", printed(channel), "channel"),
        };
        if !names_it && !matches!(self, Self::Command(_)) {
            return format!("No permissions to access a {noun}").into();
        }
        let (middle, end) = (
            format!(" has no permissions to {verb} the '"),
            format!("' {noun}"),
        );
        [b"User ", user, middle.as_bytes(), object, end.as_bytes()].concat()
    }
}

impl Denial<'static> {
    /// Parses the ACL denial at the start of a script's error text. That text does not name the denied key or
    /// channel.
    #[must_use]
    pub fn of_text(text: &[u8], user: &[u8]) -> Option<Self> {
        let after_user = text.get(b"User ".len() + user.len()..).unwrap_or_default();
        let name = after_user.split(|byte| *byte == b'\'').nth(1);
        let args: ArgsBuf = (name.unwrap_or_default().split(|byte| *byte == b'|')).collect();
        let command = table::of_request(args.as_args()).map(|spec| Self::Command(spec.name));
        let mut all = command
            .into_iter()
            .chain([Self::Key(0, b""), Self::Channel(0, b"")]);
        all.find(|denial| text.starts_with(&denial.text(user, false)))
    }
}

impl Permissions {
    #[must_use]
    pub fn allows_all(&self) -> bool {
        self.selectors.iter().any(Selector::allows_all)
    }

    /// Returns true if the user has `~* +@all`. Channels are not checked: such a user can grant itself any.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.selectors.iter().any(Selector::is_admin)
    }

    /// Checks that the user may run a request, or each command of a transaction. The keys must already be
    /// prefixed with their database.
    pub fn check<'a>(&self, spec: &'static Spec, args: Args<'a>) -> Result<(), Denial<'a>> {
        self.check_within(spec, args, &mut { STEPS_MAX })
    }

    /// As [`Self::check`], but also returns the number of pattern bytes examined.
    pub(crate) fn check_counted<'a>(
        &self,
        spec: &'static Spec,
        args: Args<'a>,
    ) -> (Result<(), Denial<'a>>, u64) {
        let mut steps = STEPS_MAX;
        let checked = self.check_within(spec, args, &mut steps);
        (checked, STEPS_MAX - steps)
    }

    fn check_within<'a>(
        &self,
        spec: &'static Spec,
        args: Args<'a>,
        steps: &mut u64,
    ) -> Result<(), Denial<'a>> {
        if spec.keys == Keys::Transaction
            && let Ok(transaction) = Transaction::parse(args)
        {
            for (at, (name, _)) in transaction.versions.iter().enumerate() {
                let mut selectors = self.selectors.iter();
                if !selectors.any(|selector| selector.allows_key(key_of(name), 0, steps)) {
                    return Err(Denial::Key(at, key_of(name)));
                }
            }
        }
        each_command(spec, args, &mut |spec, args| {
            let mut greatest = Denial::Command(spec.name);
            for selector in &self.selectors {
                match selector.check(spec, args, steps) {
                    Ok(()) => return Ok(()),
                    Err(denial) => greatest = greatest.max(denial),
                }
            }
            Err(greatest)
        })
    }

    /// Checks SORT's BY and GET patterns, which build key names and so need permission to read every key.
    pub fn check_patterns(&self, spec: &'static Spec, args: Args<'_>) -> Result<(), &'static str> {
        each_command(spec, args, &mut |spec, args| {
            let reads_all = |selector: &Selector| {
                selector.reads_all_keys() && selector.check(spec, args, &mut { STEPS_MAX }).is_ok()
            };
            if !spec.has(Traits::KEY_PATTERNS) || self.selectors.iter().any(reads_all) {
                return Ok(());
            }
            let mut argv = args.iter().skip(2);
            while let Some(arg) = argv.next() {
                match &arg.to_ascii_lowercase()[..] {
                    b"by" if argv.next().is_some_and(|pattern| pattern.contains(&b'*')) => {
                        return Err(
                            "ERR BY option of SORT denied due to insufficient ACL permissions.",
                        );
                    }
                    b"get" if argv.next().is_some() => {
                        return Err(
                            "ERR GET option of SORT denied due to insufficient ACL permissions.",
                        );
                    }
                    b"store" => drop(argv.next()),
                    _ => {}
                }
            }
            Ok(())
        })
    }

    #[must_use]
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.selectors
            .iter()
            .any(|selector| selector.allows_key(key, READ, &mut { STEPS_MAX }))
    }

    /// Returns true if one selector allows the command, and access to every key that starts with one of
    /// `prefixes`. With `writes`, that must include write access.
    #[must_use]
    pub fn covers(
        &self,
        spec: &'static Spec,
        args: Args<'_>,
        prefixes: &[Vec<u8>],
        writes: bool,
    ) -> bool {
        let has_all = |selector: &Selector, prefix: &[u8], needed: u8| {
            // A pattern that ends with `*` and matches the prefix matches every key with that prefix. Exclude
            // patterns with `[` or `\`, in which the final `*` may be a literal.
            let is_open = |pattern: &[u8]| {
                pattern.ends_with(b"*") && !pattern.iter().any(|byte| b"[\\".contains(byte))
            };
            let covers = |(access, pattern): &(u8, Vec<u8>)| {
                access & needed != 0
                    && is_open(pattern)
                    && (pattern == b"*"
                        || glob::matches_within(pattern, prefix, &mut { STEPS_MAX }) == Some(true))
            };
            selector
                .keys
                .as_ref()
                .is_none_or(|keys| keys.iter().any(covers))
        };
        self.selectors.iter().any(|selector| {
            selector.allows_command(spec, args)
                && (prefixes.iter()).all(|prefix| {
                    has_all(selector, prefix, READ) && (!writes || has_all(selector, prefix, WRITE))
                })
        })
    }

    /// Whether the user may send this subcommand of SENTINEL. Only a rule that names SENTINEL forbids it.
    #[must_use]
    pub fn may_call_sentinel(&self, subcommand: &[u8]) -> bool {
        let verdicts = || {
            self.selectors
                .iter()
                .filter_map(|selector| selector.sentinel_verdict(subcommand))
        };
        verdicts().next().is_none() || verdicts().any(|allows| allows)
    }

    /// Returns true if the user may subscribe to a channel, or to a pattern of channels.
    #[must_use]
    pub fn may_listen(&self, name: &[u8], is_pattern: bool) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|selector| selector.allows_channel(name, is_pattern, &mut { STEPS_MAX }))
    }
}

/// Returns the command inside a wrapper such as KVORUM.ONCE. `None` for a nested wrapper, which is refused
/// later.
fn wrapped<'a>(spec: &Spec, args: Args<'a>) -> Option<(&'static Spec, Args<'a>)> {
    let Keys::Wrapped { at } = spec.keys else {
        return None;
    };
    let argv = (args.len() > at).then(|| args.skip(at))?;
    let inner = table::of_request(argv).filter(|inner| inner.takes(argv.len()))?;
    (!matches!(inner.keys, Keys::Wrapped { .. })).then_some((inner, argv))
}

/// Visits a request's command, or the commands nested in it. Malformed ones are skipped, and refused later.
fn each_command<'a, E>(
    spec: &'static Spec,
    args: Args<'a>,
    visit: &mut dyn FnMut(&'static Spec, Args<'a>) -> Result<(), E>,
) -> Result<(), E> {
    match spec.keys {
        Keys::Wrapped { .. } => {
            wrapped(spec, args).map_or(Ok(()), |(spec, args)| each_command(spec, args, visit))
        }
        Keys::Transaction => {
            let transaction = Transaction::parse(args).ok();
            let mut commands = transaction.iter().flat_map(Transaction::commands);
            commands.try_for_each(|argv| match Transaction::spec_of(argv) {
                Ok(spec) if spec.may_be_queued() || spec.is(NodeCommand::Select) => {
                    visit(spec, argv)
                }
                _ => Ok(()),
            })
        }
        _ => visit(spec, args),
    }
}

/// Returns true if a command reaches keys or users without naming them, and so needs permission for all keys.
fn reaches_all_keys(spec: &Spec) -> bool {
    spec.group == Group::Kvorum && spec.keys == Keys::None && !spec.has(Traits::UNPRIVILEGED)
}

/// Returns true if the keys that the user may not read are removed from a command's reply.
fn is_filtered(spec: &Spec) -> bool {
    matches!(spec.run, Run::Node(NodeCommand::HotKeys))
}

/// Returns true if only kvorum's own tools and nodes send this command. No ACL category grants it.
fn is_of_tools(spec: &Spec) -> bool {
    reaches_all_keys(spec) && !spec.is(NodeCommand::Range)
}

impl Selector {
    fn allows_all(&self) -> bool {
        self.is_admin() && self.channels.is_none()
    }

    fn is_admin(&self) -> bool {
        self.commands == Commands::ALL && self.keys.is_none()
    }

    fn reads_all_keys(&self) -> bool {
        let is_all = |(access, pattern): &(u8, Vec<u8>)| access & READ != 0 && pattern == b"*";
        self.keys
            .as_ref()
            .is_none_or(|keys| keys.iter().any(is_all))
    }

    fn check<'a>(
        &self,
        spec: &'static Spec,
        args: Args<'a>,
        steps: &mut u64,
    ) -> Result<(), Denial<'a>> {
        if !self.allows_command(spec, args) {
            return Err(Denial::Command(spec.name));
        }
        if self.keys.is_some() && spec.group != Group::PubSub {
            for (at, key) in declared_keys_of(spec, args).map(key_of).enumerate() {
                if !self.allows_key(key, needed_for(access_of(spec, at, args)), steps) {
                    return Err(Denial::Key(at, key));
                }
            }
        }
        let (count, is_pattern) = match spec.run {
            Run::Node(NodeCommand::Listen(command)) => match command {
                ListenCommand::Publish | ListenCommand::Spublish => (1, false),
                ListenCommand::Subscribe | ListenCommand::Ssubscribe => (args.len(), false),
                ListenCommand::Psubscribe => (args.len(), true),
                _ => return Ok(()),
            },
            _ => return Ok(()),
        };
        let mut channels = args.iter().skip(1).take(count).enumerate();
        let denied = channels.find(|(_, name)| !self.allows_channel(name, is_pattern, steps));
        denied.map_or(Ok(()), |(at, name)| Err(Denial::Channel(at, name)))
    }

    fn allows_command(&self, spec: &'static Spec, args: Args<'_>) -> bool {
        if spec.has(Traits::GRANTS_RIGHTS) {
            return self.allows_all();
        }
        let number = commands::number_of(spec);
        let is_named = |(command, arg): &(u16, Vec<u8>)| {
            *command == number && args.len() > 1 && arg.eq_ignore_ascii_case(args.get(1))
        };
        (spec.flags.has(Flags::NO_AUTH)
            || self.commands.has(number)
            || self.first_arguments.iter().any(is_named))
            && (self.keys.is_none() || !reaches_all_keys(spec) || is_filtered(spec))
    }

    fn allows_key(&self, key: &[u8], needed: u8, steps: &mut u64) -> bool {
        self.keys.as_ref().is_none_or(|keys| {
            let mut fitting = keys.iter().filter(|(access, _)| access & needed == needed);
            fitting.any(|(_, pattern)| glob::matches_within(pattern, key, steps) == Some(true))
        })
    }

    /// Checks a channel. A PSUBSCRIBE pattern must equal one of the user's patterns literally.
    fn allows_channel(&self, name: &[u8], is_pattern: bool, steps: &mut u64) -> bool {
        self.channels.as_ref().is_none_or(|channels| {
            channels.iter().any(|pattern| match is_pattern {
                true => pattern == name,
                false => glob::matches_within(pattern, name, steps) == Some(true),
            })
        })
    }
}

/// Returns the permissions that a user needs for a key with these access flags.
fn needed_for(access: &[&str]) -> u8 {
    access.iter().fold(0, |needed, arg| match *arg {
        "access" => needed | READ,
        "insert" | "update" | "delete" => needed | WRITE,
        _ => needed,
    })
}
