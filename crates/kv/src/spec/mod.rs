//! The description of a command: one [`Spec`], a constant beside the code that it names.
//!
//! COMMAND and its subcommands, routing, the split into reads and writes, and the checks of arity
//! are all derived from it. Whoever adds a command writes its spec and nothing else.

mod flags;
pub(crate) mod keys;
mod node_commands;
mod properties;

use kvorum_keyspace::{Feature, KeyAccess, LEVEL_FIRST, Rule};
use kvorum_resp::{Args, Replies};

use crate::encode::{Encoder, as_it_is};
use crate::refusal::Refusal;
use crate::state::Keyspace;
use crate::work::Work;

pub use flags::{Categories, Flags, Traits};
pub use keys::Keys;
pub(crate) use keys::{
    ALL_KEYS, COUNTED_KEYS, KEYS_AND_VALUES, ONE_KEY, SECOND_KEY, TARGET_AND_COUNTED_KEYS, TWO_KEYS,
};
pub use node_commands::{
    AclCommand, LatencyCommand, ListenCommand, NodeCommand, ScriptCommand, SearchCommand,
    SlowCommand,
};
pub use properties::{AllKeys, Merge, Script, Split};
pub(crate) use properties::{Clock, Cost, Event};

/// One command, or one subcommand of a container.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The name in lower case; `container|name` for a subcommand.
    pub name: &'static str,
    /// The command's number in the log. It is stored on disk, so never changed or reused. 0 if never logged.
    pub operation: u16,
    /// The number of arguments, the name included; a negative one is a minimum.
    pub arity: i32,
    pub flags: Flags,
    /// The ACL categories, besides those that flags and group imply.
    pub categories: Categories,
    pub keys: Keys,
    /// The access flags of the command's key specification.
    pub access: &'static [&'static str],
    /// The access flags of the first key, if they differ from those of the others.
    pub first_access: &'static [&'static str],
    /// The notes of the command's key specification.
    pub access_notes: &'static str,
    /// Further key specifications for clients, for keys that are not at fixed positions.
    pub hints: &'static [KeyHint],
    /// The command tips that COMMAND reports to clients and proxies.
    pub tips: &'static [&'static str],
    /// The command's group in the manual and in COMMAND DOCS.
    pub group: Group,
    /// The first Redis version with this command; "kvorum" for kvorum's own commands.
    pub since: &'static str,
    /// The lowest feature level at which a shard knows the command.
    pub level: u32,
    /// For a deprecated command: the Redis version that deprecated it, and its replacement.
    pub deprecated: Option<(&'static str, &'static str)>,
    pub summary: &'static str,
    pub complexity: &'static str,
    pub run: Run,
    /// Set for a blocking command.
    pub waits: Option<Waits>,
    pub subcommands: &'static [Spec],
    /// How the command can be split into one per key. If it cannot, all its keys must be brought to one
    /// shard.
    pub split: Option<Split>,
    /// Set for a client command that acts on the whole keyspace, such as KEYS or DBSIZE.
    pub all_keys: Option<AllKeys>,
    /// Set for a command that runs Lua code.
    pub script: Option<Script>,
    traits: Traits,
    clock: Option<Clock>,
    pub(crate) event: Event,
    /// What the command's work grows with. The default is the size of its keys' values, unless it is `FAST`.
    pub(crate) cost: Option<fn(Args<'_>) -> Cost>,
    /// Whether the logged command reads its keys' values. If not, a cross-shard request only locks those
    /// keys, and does not transfer their values.
    pub(crate) reads_values: fn(Args<'_>) -> bool,
    /// Whether the logged command replaces its keys and replies OK, regardless of their old values.
    pub(crate) overwrites: fn(Args<'_>) -> bool,
    /// For a spec whose `access` has `variable_flags`. If a request only reads or only updates its key, as
    /// SET without GET does, this returns its narrower access flags.
    pub(crate) less_access: fn(Args<'_>) -> Option<&'static [&'static str]>,
}

/// A key specification for keys that are not at fixed positions.
#[derive(Clone, Copy, Debug)]
pub struct KeyHint {
    pub access: &'static [&'static str],
    pub notes: &'static str,
    /// The keyword before the key, and the position to search it from; `None` if no keyword locates the key.
    pub behind: Option<(&'static str, i32)>,
}

/// The handler of a read: answers a request from the keyspace.
pub type Read<State = KeyAccess> = fn(&State, Args<'_>, &mut Replies<'_>);
/// Checks a request and appends the arguments of its encoded form.
pub type Resolve = fn(Args<'_>, &mut Encoder<'_>) -> Result<(), Refusal>;
/// The handler of a write: applies its logged arguments. It cannot fail; a refusal is an error reply.
pub type Apply<State = KeyAccess> = fn(&mut State, Args<'_>, &mut Replies<'_>);
/// Begins a read that may take long: see [`crate::work`].
pub type Begin = fn(&Keyspace, Args<'_>) -> Box<dyn Work>;
/// The handler of a command that is answered from the request alone.
pub type Pure = fn(Args<'_>, &mut Replies<'_>);

/// How a blocking command waits for its keys.
///
/// The command itself never blocks: if it finds nothing, it replies null and changes nothing. For a client
/// that can wait, the front end runs it again when there is data.
#[derive(Clone, Copy, Debug)]
pub struct Waits {
    /// Returns the request's timeout in milliseconds, 0 for unlimited; `None` if it does not block.
    pub for_ms: fn(Args<'_>) -> Result<Option<u64>, Refusal>,
}

/// A command's handler, by how much of the state it may access.
#[derive(Clone, Copy, Debug)]
pub enum Handler<OfKeys, OfShard> {
    /// The handler of a data type's command gets only `KeyAccess`, the API for reading and writing keys.
    Keys(OfKeys),
    /// The handler of a command that belongs to no data type gets the shard's whole state.
    Shard(OfShard),
}

/// How a command runs.
#[derive(Clone, Copy, Debug)]
pub enum Run {
    /// A read, answered from the keyspace.
    Read(Handler<Read, Read<Keyspace>>),
    /// A slow read, such as KEYS, that runs incrementally so that other requests can run in between.
    Long(Begin),
    /// A write: validated and encoded by the primary, then applied from the log by every replica.
    Write {
        /// Validates the request, and encodes it for the log.
        resolve: Resolve,
        /// Applies the logged command, and writes its reply.
        apply: Handler<Apply, Apply<Keyspace>>,
    },
    /// A command that is answered from the request alone.
    Pure(Pure),
    /// A command that the client's node handles itself. It may query shards, but no shard runs it.
    Node(NodeCommand),
    /// A container, which cannot run without a subcommand.
    Container,
}

/// How a command without keys is fanned out over several shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Spread {
    /// Any one shard answers for all.
    One,
    /// All shards are queried, and their integer replies are summed.
    Sum,
    /// All shards run the command, and all must succeed.
    All,
    /// A cursor moves from one shard to the next, call by call.
    Walk,
    /// All shards are queried, and their lists are concatenated.
    Join,
    /// One shard is picked at random, weighted by its key count, and returns a random key (RANDOMKEY).
    Draw,
}

/// A command's group in the manual and in COMMAND DOCS.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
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
    Json,
    Bloom,
    Search,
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
    const fn category(self) -> Categories {
        match self {
            Group::String => Categories::STRING,
            Group::Bitmap => Categories::BITMAP,
            Group::Hash => Categories::HASH,
            Group::List => Categories::LIST,
            Group::Set => Categories::SET,
            Group::SortedSet => Categories::SORTEDSET,
            Group::Stream => Categories::STREAM,
            Group::Hyperloglog => Categories::HYPERLOGLOG,
            Group::Geo => Categories::GEO,
            Group::Json => Categories::JSON,
            Group::Bloom => Categories::BLOOM,
            Group::Search => Categories::SEARCH,
            _ => Categories::NONE,
        }
    }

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
            Group::Json => "json",
            Group::Bloom => "bf",
            Group::Search => "search",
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

/// The Redis command tips (see COMMAND INFO) of a command to which each shard gives its own reply.
pub(crate) const PER_SHARD: &[&str] = &[
    "nondeterministic_output",
    "request_policy:all_shards",
    "response_policy:special",
];
/// The Redis command tips (see COMMAND INFO) of a command that a cluster client sends to every node.
pub(crate) const ON_ALL_NODES: &[&str] =
    &["request_policy:all_nodes", "response_policy:all_succeeded"];

/// Defines builder methods that each set the field of their name.
macro_rules! setters {
    ($($field:ident: $value:ty $(=> $wrap:ident)?,)*) => {$(
        pub(crate) const fn $field(mut self, value: $value) -> Self {
            self.$field = $($wrap)?(value);
            self
        }
    )*};
}

impl Spec {
    /// Returns true if a write only reads its key at this index, as SUNIONSTORE does with its sources.
    #[must_use]
    pub fn is_source(&self, index: usize) -> bool {
        let access = if index == 0 {
            self.first_access
        } else {
            self.access
        };
        !self.first_access.is_empty() && access.contains(&"RO")
    }

    /// Returns how a keyless command is fanned out over shards, derived from its command tips.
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
            level: LEVEL_FIRST,
            deprecated: None,
            summary: "",
            complexity: "O(1)",
            run,
            waits: None,
            subcommands: &[],
            split: None,
            all_keys: None,
            script: None,
            traits: Traits::NONE,
            clock: None,
            event: Event::CommandName,
            cost: None,
            reads_values: |_| true,
            overwrites: |_| false,
            less_access: |_| None,
        }
    }

    pub(crate) const fn read(operation: u16, name: &'static str, arity: i32, read: Read) -> Self {
        Self::logged(operation, name, arity, Run::Read(Handler::Keys(read)))
    }

    /// Creates the spec of a read whose handler gets the shard's whole state, not only its keys.
    pub(crate) const fn shard_read(
        operation: u16,
        name: &'static str,
        arity: i32,
        read: Read<Keyspace>,
    ) -> Self {
        Self::logged(operation, name, arity, Run::Read(Handler::Shard(read)))
    }

    /// Creates the spec of a long read, which runs in steps.
    pub(crate) const fn long(operation: u16, name: &'static str, arity: i32, begin: Begin) -> Self {
        Self::logged(operation, name, arity, Run::Long(begin))
    }

    pub(crate) const fn write(
        operation: u16,
        name: &'static str,
        arity: i32,
        resolve: Resolve,
        apply: Apply,
    ) -> Self {
        let apply = Handler::Keys(apply);
        Self::logged(operation, name, arity, Run::Write { resolve, apply })
    }

    /// Creates the spec of a write whose handler gets the shard's whole state, not only its keys.
    pub(crate) const fn shard_write(
        operation: u16,
        name: &'static str,
        arity: i32,
        resolve: Resolve,
        apply: Apply<Keyspace>,
    ) -> Self {
        let apply = Handler::Shard(apply);
        Self::logged(operation, name, arity, Run::Write { resolve, apply })
    }

    /// Creates the spec of a command that has an operation number for the log.
    const fn logged(operation: u16, name: &'static str, arity: i32, run: Run) -> Self {
        let flags = match run {
            Run::Write { .. } => Flags::WRITE,
            _ => Flags::READONLY,
        };
        let mut spec = Self::new(name, arity, flags, run);
        spec.operation = operation;
        spec
    }

    /// Creates the spec of a write whose arguments are logged unchanged.
    pub(crate) const fn verbatim<const OPERATION: u16>(
        name: &'static str,
        arity: i32,
        apply: Apply,
    ) -> Self {
        Self::write(OPERATION, name, arity, as_it_is::<OPERATION>, apply)
    }

    /// Creates the spec of a write that is logged unchanged, and whose handler gets the shard's whole state.
    pub(crate) const fn shard_verbatim<const OPERATION: u16>(
        name: &'static str,
        arity: i32,
        apply: Apply<Keyspace>,
    ) -> Self {
        Self::shard_write(OPERATION, name, arity, as_it_is::<OPERATION>, apply)
    }

    /// Creates the spec of a command that is answered from its request alone.
    pub(crate) const fn pure(name: &'static str, arity: i32, pure: Pure) -> Self {
        Self::new(name, arity, Flags::NONE, Run::Pure(pure))
    }

    /// Creates the spec of a command that the client's node handles itself, instead of passing it to a shard.
    pub(crate) const fn node(name: &'static str, arity: i32, command: NodeCommand) -> Self {
        Self::new(name, arity, Flags::NONE, Run::Node(command))
    }

    /// Creates the spec of a command that has only subcommands.
    pub(crate) const fn container(name: &'static str, subcommands: &'static [Spec]) -> Self {
        Self::new(name, -2, Flags::NONE, Run::Container).subcommands(subcommands)
    }

    setters! {
        access_notes: &'static str,
        hints: &'static [KeyHint],
        tips: &'static [&'static str],
        subcommands: &'static [Spec],
        summary: &'static str,
        complexity: &'static str,
        split: Split => Some,
        all_keys: AllKeys => Some,
        script: Script => Some,
        clock: Clock => Some,
        event: Event,
        cost: fn(Args<'_>) -> Cost => Some,
        reads_values: fn(Args<'_>) -> bool,
        overwrites: fn(Args<'_>) -> bool,
        less_access: fn(Args<'_>) -> Option<&'static [&'static str]>,
    }

    pub(crate) const fn traits(mut self, traits: Traits) -> Self {
        self.traits = self.traits.with(traits);
        self
    }

    pub(crate) const fn flags(mut self, flags: Flags) -> Self {
        self.flags = self.flags.with(flags);
        self
    }

    /// Clears the `write` flag of a command, such as EVAL, that goes through the log but does not always
    /// write.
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

    /// Marks a command that blocks if it finds no data.
    pub(crate) const fn waits(mut self, waits: Waits) -> Self {
        self.waits = Some(waits);
        self.flags(Flags::BLOCKING)
    }

    pub(crate) const fn first_key(mut self, access: &'static [&'static str]) -> Self {
        self.first_access = access;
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

    pub(crate) const fn docs(mut self, group: Group, since: &'static str) -> Self {
        self.group = group;
        self.since = since;
        self
    }

    /// Marks a command that came after Redis 7.2.
    pub(crate) const fn newer(self) -> Self {
        self.needs(Rule::NewerCommands)
    }

    pub(crate) const fn needs(mut self, rule: Rule) -> Self {
        self.level = rule.first_level();
        self
    }

    pub(crate) const fn needs_feature(mut self, feature: Feature) -> Self {
        self.level = feature.first_level();
        self
    }

    #[must_use]
    pub fn is_known_at(&self, level: u32) -> bool {
        level >= self.level
    }

    #[must_use]
    pub const fn has(&self, traits: Traits) -> bool {
        self.traits.has(traits)
    }

    #[must_use]
    #[inline]
    pub fn is(&self, command: NodeCommand) -> bool {
        matches!(self.run, Run::Node(own) if own == command)
    }

    /// Returns true for BLPOP and the other commands that wait for an element of a list or a sorted set.
    #[must_use]
    #[inline]
    pub fn is_blocking_pop(&self) -> bool {
        self.waits.is_some() && self.group != Group::Stream
    }

    /// Returns true if the command reads streams for a consumer group.
    #[must_use]
    pub const fn reads_as_group(&self) -> bool {
        matches!(self.keys, Keys::Streams { .. }) && self.is_write()
    }

    /// Returns true if the command goes through the log.
    #[must_use]
    pub const fn is_write(&self) -> bool {
        matches!(self.run, Run::Write { .. })
    }

    /// Returns true if a shard answers the command: it reads the keyspace or goes through the log.
    #[must_use]
    pub const fn is_of_shards(&self) -> bool {
        self.is_read() || self.is_write()
    }

    #[must_use]
    #[inline]
    pub fn is_named(&self, name: &[u8]) -> bool {
        let mut letters = self.name.bytes().zip(name);
        self.name.len() == name.len()
            && letters.all(|(own, other)| own == other.to_ascii_lowercase())
    }

    #[must_use]
    pub const fn is_read(&self) -> bool {
        matches!(self.run, Run::Read(_) | Run::Long(_))
    }

    /// Returns true if the command publishes a Pub/Sub message.
    #[must_use]
    pub const fn is_message(&self) -> bool {
        matches!(self.run, Run::Node(NodeCommand::Listen(command)) if command.is_message())
    }

    /// Returns true if the command may be queued in a transaction: it works on keys, or changes nothing.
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

    /// Returns true if the command takes `len` arguments, the name included.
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

    /// Returns all of the command's ACL categories, including those implied by its flags and group.
    #[must_use]
    pub const fn all_categories(&self) -> Categories {
        let mut all = self.categories;
        if !matches!(self.run, Run::Container) {
            all = all.with(self.group.category());
        }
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
