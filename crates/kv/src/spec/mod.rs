//! What is known of a command: one [`Spec`], a constant beside the code that it names.
//!
//! COMMAND and its subcommands, routing, the split into reads and writes, and the checks of arity
//! are all derived from it. Whoever adds a command writes its spec and nothing else.

mod flags;
pub(crate) mod keys;
mod node_commands;

use kvorum_keyspace::{Keyspace, Rule};
use kvorum_resp::{Args, Replies};

use crate::refusal::Refusal;
use crate::work::Work;

pub use flags::{Categories, Flags};
pub use keys::Keys;
pub(crate) use keys::{
    ALL_KEYS, COUNTED_KEYS, KEYS_AND_VALUES, ONE_KEY, SECOND_KEY, TARGET_AND_COUNTED_KEYS, TWO_KEYS,
};
pub use node_commands::{
    AclCommand, LatencyCommand, ListenCommand, NodeCommand, ScriptCommand, SlowCommand,
};

/// One command, or one subcommand of a container.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The name in lower case; of a subcommand `container|name`.
    pub name: &'static str,
    /// The number it has in encoded commands. On disks, so never changed or reused. 0: never encoded.
    pub operation: u16,
    /// How many arguments, the name included; negative: at least so many.
    pub arity: i32,
    /// What Redis says of it in COMMAND.
    pub flags: Flags,
    /// Categories of access control, besides those that flags imply.
    pub categories: Categories,
    /// Where its keys are.
    pub keys: Keys,
    /// What it does with the keys, in the words of key specifications.
    pub access: &'static [&'static str],
    /// What it does with the first key, where that is another thing than with those behind it.
    pub first_access: &'static [&'static str],
    /// What else there is to say of that.
    pub access_notes: &'static str,
    /// Where else clients are told that there may be keys.
    pub hints: &'static [KeyHint],
    /// Advice to clients and proxies.
    pub tips: &'static [&'static str],
    /// Which page of the manual it is on.
    pub group: Group,
    /// The first version of Redis that had it; of our own, "kvorum".
    pub since: &'static str,
    /// The rule without which a shard does not know it.
    pub rule: Option<Rule>,
    /// If there is something better: since which version of Redis, and what.
    pub deprecated: Option<(&'static str, &'static str)>,
    /// What it does, in a sentence.
    pub summary: &'static str,
    /// How its cost grows.
    pub complexity: &'static str,
    /// How it runs.
    pub run: Run,
    /// How it waits, if it does where there is nothing for it yet.
    pub waits: Option<Waits>,
    /// Of a container: its subcommands.
    pub subcommands: &'static [Spec],
}

/// What clients are told of keys that are not at fixed places.
#[derive(Clone, Copy, Debug)]
pub struct KeyHint {
    /// What is done with them, in the words of key specifications.
    pub access: &'static [&'static str],
    /// What else there is to say.
    pub notes: &'static str,
    /// The word before the key, and from which position on it may be; `None`: they are not to be found.
    pub behind: Option<(&'static str, i32)>,
}

/// Answers from the keyspace.
pub type Read = fn(&Keyspace, Args<'_>, &mut Replies<'_>);
/// Checks a request and appends the arguments of its encoded form.
pub type Resolve = fn(Args<'_>, &mut super::encode::Encoder<'_>) -> Result<(), Refusal>;
/// Applies encoded arguments. Cannot fail; a refusal is a reply.
pub type Apply = fn(&mut Keyspace, Args<'_>, &mut Replies<'_>);
/// Begins a read that may take long: see [`crate::work`].
pub type Begin = fn(&Keyspace, Args<'_>) -> Box<dyn Work>;
/// Answers from the request alone.
pub type Pure = fn(Args<'_>, &mut Replies<'_>);

/// How a command waits for its keys.
///
/// Run at once it replies no value, or no list, if there is nothing for it, and changes nothing. Whoever
/// runs it for a client that can wait then runs it again when there is something.
#[derive(Clone, Copy, Debug)]
pub struct Waits {
    /// For how many milliseconds this request wants to wait at most, 0 for ever; `None` if it does not wait.
    pub for_ms: fn(Args<'_>) -> Result<Option<u64>, Refusal>,
}

/// How a command runs.
#[derive(Clone, Copy, Debug)]
pub enum Run {
    /// From the keyspace, which it does not change.
    Read(Read),
    /// The same, in steps.
    Long(Begin),
    /// Through the log: resolved by the proposer, applied by every replica.
    Write {
        /// Request to encoded form.
        resolve: Resolve,
        /// Encoded form to change and reply.
        apply: Apply,
    },
    /// From the request alone.
    Pure(Pure),
    /// By the node's client layer.
    Node(NodeCommand),
    /// Not without a subcommand.
    Container,
}

/// How a command without keys concerns several shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Spread {
    /// Any one of them answers for all.
    One,
    /// All are asked, and their numbers are added.
    Sum,
    /// All are asked, and all must have done it.
    All,
    /// It walks from one to the next, call by call.
    Walk,
    /// All are asked, and their lists are put one behind the other.
    Join,
    /// One of them is drawn, each as likely as it has keys, and told by what chance to answer.
    Draw,
}

/// Which page of the manual.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names are those of Redis's manual")]
pub enum Group {
    Generic,
    String,
    Bitmap,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
    Hyperloglog,
    Geo,
    PubSub,
    Connection,
    Server,
    Cluster,
    Scripting,
    Transactions,
    /// The commands that only kvorum has.
    Kvorum,
}

impl Group {
    /// Its name in COMMAND DOCS.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Group::Generic => "generic",
            Group::String => "string",
            Group::Bitmap => "bitmap",
            Group::Hash => "hash",
            Group::List => "list",
            Group::Set => "set",
            Group::SortedSet => "sorted-set",
            Group::Stream => "stream",
            Group::Hyperloglog => "hyperloglog",
            Group::Geo => "geo",
            Group::PubSub => "pubsub",
            Group::Connection => "connection",
            Group::Server => "server",
            Group::Cluster => "cluster",
            Group::Scripting => "scripting",
            Group::Transactions => "transactions",
            Group::Kvorum => "kvorum",
        }
    }
}

/// The commands on one type of value, which share a category of access control.
#[derive(Clone, Copy)]
pub(crate) struct Family(pub(crate) Categories);

impl Family {
    /// A command that reads the keyspace.
    pub(crate) const fn read(
        self,
        operation: u16,
        name: &'static str,
        arity: i32,
        read: Read,
    ) -> Spec {
        Spec::read(operation, name, arity, read).categories(self.0)
    }

    /// A command that goes through the log.
    pub(crate) const fn write(
        self,
        operation: u16,
        name: &'static str,
        arity: i32,
        resolve: Resolve,
        apply: Apply,
    ) -> Spec {
        Spec::write(operation, name, arity, resolve, apply).categories(self.0)
    }
}

/// The tips of a command that a cluster client sends to every node.
pub(crate) const ON_ALL_NODES: &[&str] =
    &["request_policy:all_nodes", "response_policy:all_succeeded"];

impl Spec {
    /// How it concerns several shards if it has no keys: what its tips tell proxies.
    #[must_use]
    pub fn spread(&self) -> Spread {
        let says = |tip: &str| self.tips.contains(&tip);
        if self.group == Group::Scripting {
            Spread::One
        } else if says("request_policy:special") {
            Spread::Walk
        } else if !says("request_policy:all_shards") {
            Spread::One
        } else if says("response_policy:agg_sum") {
            Spread::Sum
        } else if says("response_policy:all_succeeded") {
            Spread::All
        } else if says("nondeterministic_output") {
            Spread::Draw
        } else {
            Spread::Join
        }
    }

    const fn new(name: &'static str, arity: i32, flags: Flags, run: Run) -> Self {
        Self {
            name,
            operation: 0,
            arity,
            flags,
            categories: Categories::NONE,
            keys: Keys::None,
            access: &[],
            first_access: &[],
            access_notes: "",
            hints: &[],
            tips: &[],
            group: Group::Generic,
            since: "",
            rule: None,
            deprecated: None,
            summary: "",
            complexity: "O(1)",
            run,
            waits: None,
            subcommands: &[],
        }
    }

    /// A command that reads the keyspace.
    pub(crate) const fn read(operation: u16, name: &'static str, arity: i32, read: Read) -> Self {
        let mut spec = Self::new(name, arity, Flags::READONLY, Run::Read(read));
        spec.operation = operation;
        spec
    }

    /// A command that reads the keyspace in steps.
    pub(crate) const fn long(operation: u16, name: &'static str, arity: i32, begin: Begin) -> Self {
        let mut spec = Self::new(name, arity, Flags::READONLY, Run::Long(begin));
        spec.operation = operation;
        spec
    }

    /// A command that goes through the log.
    pub(crate) const fn write(
        operation: u16,
        name: &'static str,
        arity: i32,
        resolve: Resolve,
        apply: Apply,
    ) -> Self {
        let run = Run::Write { resolve, apply };
        let mut spec = Self::new(name, arity, Flags::WRITE, run);
        spec.operation = operation;
        spec
    }

    /// A command that needs its request only.
    pub(crate) const fn pure(name: &'static str, arity: i32, pure: Pure) -> Self {
        Self::new(name, arity, Flags::NONE, Run::Pure(pure))
    }

    /// A command of the client layer.
    pub(crate) const fn node(name: &'static str, arity: i32, command: NodeCommand) -> Self {
        Self::new(name, arity, Flags::NONE, Run::Node(command))
    }

    /// A command that has only subcommands.
    pub(crate) const fn container(name: &'static str, subcommands: &'static [Spec]) -> Self {
        Self::new(name, -2, Flags::NONE, Run::Container).subcommands(subcommands)
    }

    pub(crate) const fn flags(mut self, flags: Flags) -> Self {
        self.flags = self.flags.with(flags);
        self
    }

    /// It goes through the log, and that is all that is known of what it changes.
    pub(crate) const fn perhaps_writes(self) -> Self {
        self.without(Flags::WRITE)
    }

    pub(crate) const fn without(mut self, flags: Flags) -> Self {
        self.flags = self.flags.without(flags);
        self
    }

    pub(crate) const fn categories(mut self, categories: Categories) -> Self {
        self.categories = self.categories.with(categories);
        self
    }

    pub(crate) const fn keys(mut self, keys: Keys, access: &'static [&'static str]) -> Self {
        self.keys = keys;
        self.access = access;
        self
    }

    /// It waits if there is nothing for it.
    pub(crate) const fn waits(mut self, waits: Waits) -> Self {
        self.waits = Some(waits);
        self.flags(Flags::BLOCKING)
    }

    pub(crate) const fn first_key(mut self, access: &'static [&'static str]) -> Self {
        self.first_access = access;
        self
    }

    pub(crate) const fn access_notes(mut self, notes: &'static str) -> Self {
        self.access_notes = notes;
        self
    }

    pub(crate) const fn hints(mut self, hints: &'static [KeyHint]) -> Self {
        self.hints = hints;
        self
    }

    pub(crate) const fn deprecated(
        mut self,
        since: &'static str,
        replaced_by: &'static str,
    ) -> Self {
        self.deprecated = Some((since, replaced_by));
        self
    }

    pub(crate) const fn tips(mut self, tips: &'static [&'static str]) -> Self {
        self.tips = tips;
        self
    }

    pub(crate) const fn subcommands(mut self, subcommands: &'static [Spec]) -> Self {
        self.subcommands = subcommands;
        self
    }

    pub(crate) const fn docs(mut self, group: Group, since: &'static str) -> Self {
        self.group = group;
        self.since = since;
        self
    }

    pub(crate) const fn summary(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    /// It came after Redis 7.2.
    pub(crate) const fn newer(self) -> Self {
        self.needs(Rule::NewerCommands)
    }

    pub(crate) const fn needs(mut self, rule: Rule) -> Self {
        self.rule = Some(rule);
        self
    }

    /// Whether a shard of this level knows it.
    #[must_use]
    pub fn is_known_at(&self, level: u32) -> bool {
        self.rule.is_none_or(|rule| rule.holds_at(level))
    }

    pub(crate) const fn complexity(mut self, complexity: &'static str) -> Self {
        self.complexity = complexity;
        self
    }

    /// Whether it goes through the log.
    #[must_use]
    pub const fn is_write(&self) -> bool {
        matches!(self.run, Run::Write { .. })
    }

    /// Whether it reads the keyspace or goes through the log: then a shard answers it.
    #[must_use]
    pub const fn is_of_shards(&self) -> bool {
        self.is_read() || self.is_write()
    }

    /// Whether this is its name, in any case.
    #[must_use]
    #[inline]
    pub fn is_named(&self, name: &[u8]) -> bool {
        let mut letters = self.name.bytes().zip(name);
        self.name.len() == name.len()
            && letters.all(|(own, other)| own == other.to_ascii_lowercase())
    }

    /// Whether it reads the keyspace and does not change it.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        matches!(self.run, Run::Read(_) | Run::Long(_))
    }

    /// Whether it says something to those who listen.
    #[must_use]
    pub const fn is_message(&self) -> bool {
        matches!(self.run, Run::Node(NodeCommand::Listen(command)) if command.is_message())
    }

    /// Whether it may be in a transaction: it is about keys, or changes nothing.
    #[must_use]
    pub const fn may_be_queued(&self) -> bool {
        match self.run {
            Run::Read(_) | Run::Long(_) | Run::Write { .. } => match self.keys {
                Keys::None => !matches!(self.group, Group::Kvorum),
                Keys::Wrapped { .. } | Keys::Transaction | Keys::Burst => false,
                _ => true,
            },
            Run::Pure(_) => true,
            Run::Node(command) => command.may_be_queued(),
            Run::Container => false,
        }
    }

    /// Whether so many arguments, the name included, are right.
    #[must_use]
    pub const fn takes(&self, len: usize) -> bool {
        if self.arity >= 0 {
            len == self.arity as usize
        } else {
            len >= self.arity.unsigned_abs() as usize
        }
    }

    /// Replies to the HELP subcommand of a container.
    pub(crate) fn help(&self, replies: &mut Replies<'_>) {
        let alone = usize::from(!matches!(self.run, Run::Container));
        let name = self.name.to_ascii_uppercase();
        replies.array(1 + 2 * alone + 2 * self.subcommands.len());
        replies.simple(&format!(
            "{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
        ));
        if alone == 1 {
            replies.simple("(no subcommand)");
            replies.simple(&format!("    {}", self.summary));
        }
        let prefix = self.name.len() + 1;
        for subcommand in self.subcommands {
            replies.simple(&subcommand.name[prefix..].to_ascii_uppercase());
            replies.simple(&format!("    {}", subcommand.summary));
        }
    }

    /// All its categories, those that follow from flags included.
    #[must_use]
    pub const fn all_categories(&self) -> Categories {
        let mut all = self.categories;
        if self.flags.has(Flags::WRITE) {
            all = all.with(Categories::WRITE);
        }
        if self.flags.has(Flags::READONLY) && !self.categories.has(Categories::SCRIPTING) {
            all = all.with(Categories::READ);
        }
        if self.flags.has(Flags::BLOCKING) {
            all = all.with(Categories::BLOCKING);
        }
        if self.flags.has(Flags::ADMIN) {
            all = all.with(Categories::ADMIN).with(Categories::DANGEROUS);
        }
        if self.flags.has(Flags::PUBSUB) {
            all = all.with(Categories::PUBSUB);
        }
        all.with(if self.flags.has(Flags::FAST) {
            Categories::FAST
        } else {
            Categories::SLOW
        })
    }
}
