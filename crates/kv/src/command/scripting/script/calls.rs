//! The Lua table `redis`.
//!
//! A script can run the same commands as a transaction, on any key, since applications compute key names in
//! their scripts. A cluster client's script has only the keys of its shard. Another key is refused as in a
//! Redis Cluster, and so is a command about all keys, unless one shard has them all.

use std::mem::take;

use kvorum_base::name::key_of;
use kvorum_base::{Slot, SlotSet};
use kvorum_keyspace::loans::Name;
use kvorum_keyspace::{Feature, Limit, Reach, Rule};
use kvorum_lua::{Heap, HostCall, Native, Value, number};
use kvorum_resp::number::{parse_integer, put_double};
use kvorum_resp::{Args, ArgsBuf, Replies, Version};

use crate::command::compound::speculation::{Reader, Stop};
use crate::command::keys::listing;
use crate::command::keys::renaming::parse_database;
use crate::command::permissions::carried::Caller;
use crate::command::permissions::{IN_SCRIPT, Permissions};
use crate::command::scripting::script::guesses::Guesses;
use crate::command::scripting::script::reads::Reads;
use crate::command::scripting::script::{
    Access, REDIS_VERSION, SHORT_REPLY_BYTES, ScriptRequest, digest, values,
};
use crate::command::{self, keys_of, naming, table};
use crate::limits::{
    COMMAND_UNITS, KEY_BYTES_MAX, OUT_OF_MEMORY, SCRIPT_REPLY_BYTES_MAX, UNITS_AFTER_MISS_MAX,
    VALUE_BYTES_MAX, WRITE_BYTES_MAX,
};
use crate::refusal::Refusal;
use crate::spec::{AllKeys, Flags, Group, Keys, ListenCommand, NodeCommand, Run, Spec, Traits};
use crate::state::{CallBuffers, Keyspace};
use crate::types::timeouts::wait_numbers;

/// The memory overhead of a message that a script publishes, beyond its arguments.
const MESSAGE_OVERHEAD_BYTES: usize = 80;

/// The functions of the Lua table `redis`, indexed by their host-function number.
pub(super) const FUNCTIONS: &[&str] = &[
    "call",
    "pcall",
    "error_reply",
    "status_reply",
    "sha1hex",
    "log",
    "setresp",
    "replicate_commands",
    "set_repl",
    "acl_check_cmd",
    "breakpoint",
    "debug",
];

const CONSTANTS: &[(&str, f64)] = &[
    ("LOG_DEBUG", 0.0),
    ("LOG_VERBOSE", 1.0),
    ("LOG_NOTICE", 2.0),
    ("LOG_WARNING", 3.0),
    ("REPL_NONE", 0.0),
    ("REPL_AOF", 1.0),
    ("REPL_SLAVE", 2.0),
    ("REPL_REPLICA", 2.0),
    ("REPL_ALL", 3.0),
];

/// Commands that scripts may run only under [`Rule::ScriptsOf72`]. They do not block there.
const BLOCKING: &[&str] = &[
    "blpop",
    "brpop",
    "blmove",
    "brpoplpush",
    "bzpopmin",
    "bzpopmax",
    "wait",
];

/// The largest buffer that is kept for the next call.
const KEPT_BUFFER_BYTES_MAX: usize = 4096;

/// Room for a number as text.
const NUMBER_BYTES: usize = 32;

/// An amount of work that makes the interpreter abort a script at its next call or loop, uncatchably.
const BEYOND_ANY_LIMIT: u64 = 1 << 62;

/// Returns the entries of the table `redis`.
pub(super) fn library(keyspace: &Keyspace) -> Vec<(&'static str, &'static str, Value)> {
    let functions = FUNCTIONS.iter().enumerate();
    let functions = functions.map(|(at, name)| (*name, Value::Native(Native::Host(at as u16))));
    let constants = CONSTANTS
        .iter()
        .map(|(name, value)| (*name, (*value).into()));
    let version = match keyspace.follows(Rule::ScriptsOf72) {
        true => REDIS_VERSION,
        false => "7.0.15",
    };
    let parts = version
        .split('.')
        .filter_map(|part| part.parse::<f64>().ok());
    let number = parts.fold(0.0, |number, part| number * 256.0 + part);
    let version = [
        ("REDIS_VERSION_NUM", number.into()),
        ("REDIS_VERSION", version.into()),
    ];
    let all = functions.chain(constants).chain(version);
    all.map(|(name, value)| ("redis", name, value)).collect()
}

/// Returns the globals `KEYS` and `ARGV` of one script.
pub(super) fn lists(asked: &ScriptRequest<'_>) -> [(&'static str, Vec<Value>); 2] {
    let keys = asked.names.iter().map(|name| Value::text(key_of(name)));
    let arguments = asked.arguments.iter().map(|argument| Value::text(argument));
    [("KEYS", keys.collect()), ("ARGV", arguments.collect())]
}

/// Runs the commands that a script calls.
pub(super) struct Calls<'a> {
    access: Access<'a>,
    reader: Option<&'a Reader<'a>>,
    database: u8,
    only_reads: bool,
    /// The caller's ACL permissions; `None` if the caller is unrestricted.
    permissions: Option<Permissions>,
    version: Version,
    /// False if the script discards the reply of the command that it is calling.
    is_result_used: bool,
    /// The keys that the script's request names, if the script can write. They are sorted.
    named: Vec<&'a [u8]>,
    pub(super) buffers: CallBuffers,
    /// The work of the script's commands so far.
    spent: u64,
    /// The work units that the request had left when the script started; `None` without a work limit.
    units_max: Option<u64>,
    /// The microseconds that TIME adds to the log's clock, which has only milliseconds. Successive scripts on
    /// one slot get different values, because applications derive unique names from the time.
    us: u64,
    /// Guesses the replies for keys of other shards, so that the script goes on and reveals more such keys in
    /// one attempt. It is set if the script runs outside the Raft log, sends commands to other shards, or was
    /// rolled back several times.
    guesses: Option<Guesses>,
    /// The undeclared keys that the script has read; `None` unless its caller tracks them.
    reads: Option<Reads<'a>>,
}

impl<'a> Calls<'a> {
    pub(super) fn new(
        access: Access<'a>,
        asked: &ScriptRequest<'a>,
        only_reads: bool,
        slot: Slot,
    ) -> Self {
        let fixed = access.keyspace().fixed();
        let caller = asked
            .permissions
            .map_or_else(Caller::default, |permissions| {
                access.keyspace().meter().on_bytes(8 * permissions.len());
                Caller::decode(permissions, access.keyspace().level())
            });
        let us = access
            .keyspace()
            .current_step()
            .next_script_us()
            .or(fixed.map(|fixed| fixed.seed));
        let mut named = match access {
            Access::Everything(_) => asked.names.clone(),
            Access::Reads(_) => Vec::new(),
        };
        named.sort_unstable();
        Self {
            permissions: caller.permissions,
            reads: caller.is_tracking.then(|| Reads::new(&asked.names)),
            units_max: access.keyspace().units_left(),
            us: us.unwrap_or(access.keyspace().table().slot_version(slot)) % 1000,
            only_reads: only_reads || asked.forbids_writes(&access),
            access,
            reader: asked.reader,
            database: asked.database,
            version: Version::Resp2,
            is_result_used: true,
            named,
            buffers: CallBuffers::default(),
            spent: 0,
            guesses: (fixed.is_some() || asked.reader.is_some()).then(Guesses::default),
        }
    }

    pub(super) fn keyspace(&self) -> &Keyspace {
        self.access.keyspace()
    }

    pub(super) fn version(&self) -> Version {
        self.version
    }

    pub(super) fn spent(&self) -> u64 {
        self.spent
    }

    pub(super) fn reads(&self) -> Option<&Reads<'a>> {
        self.reads.as_ref()
    }

    pub(super) fn call(&mut self, call: HostCall<'_>) -> Result<Value, Value> {
        let HostCall {
            function,
            arguments,
            is_result_used,
            heap,
            spent,
        } = call;
        self.is_result_used = is_result_used;
        let text = |index: usize| arguments.get(index).and_then(Value::to_text);
        let Some(name) = FUNCTIONS.get(usize::from(function)) else {
            let text = "redis.register_function can only be called on FUNCTION LOAD command";
            return Err(error(text, heap));
        };
        match (*name, arguments) {
            (name @ ("call" | "pcall"), _) => match self.call_command(arguments, heap, spent) {
                Err(error) if name == "pcall" => Ok(error),
                result => result,
            },
            ("error_reply", [Value::Text(text)]) => {
                heap.take(text.len());
                *spent += text.len() as u64 / 4;
                Ok(error_reply(text, heap))
            }
            ("status_reply", [Value::Text(_)]) => Ok(heap.new_record("ok", arguments[0].clone())),
            ("error_reply" | "status_reply", _) => {
                Ok(error_reply(b"wrong number or type of arguments", heap))
            }
            ("sha1hex", [_]) => match text(0) {
                Some(text) => {
                    *spent += 500 + 3 * text.len() as u64;
                    Ok(digest(&text).into())
                }
                None => Err(error("wrong number of arguments", heap)),
            },
            ("sha1hex", _) => Err(error("wrong number of arguments", heap)),
            ("log", [] | [_]) => Err(error("redis.log() requires two arguments or more.", heap)),
            ("log", [level, ..]) => match level.to_number() {
                None => Err(error("First argument must be a number (log level).", heap)),
                Some(0.0..=3.0) => Ok(Value::Nil),
                Some(_) => Err(error("Invalid debug level.", heap)),
            },
            ("setresp", [version]) => {
                self.version = match version.to_number() {
                    Some(2.0) => Version::Resp2,
                    Some(3.0) => Version::Resp3,
                    _ => return Err(error("RESP version must be 2 or 3.", heap)),
                };
                Ok(Value::Nil)
            }
            ("setresp", _) => Err(error("redis.setresp() requires one argument.", heap)),
            ("acl_check_cmd", _) if self.keyspace().follows(Rule::Users) => {
                let allowed = self.would_allow(arguments, spent);
                allowed.map_err(|text| heap.new_record("err", Value::text(&text)))
            }
            ("replicate_commands" | "acl_check_cmd", _) => Ok(true.into()),
            ("breakpoint", _) => Ok(false.into()),
            _ => Ok(Value::Nil),
        }
    }

    fn call_command(
        &mut self,
        arguments: &[Value],
        heap: &mut Heap,
        spent: &mut u64,
    ) -> Result<Value, Value> {
        let before = self.keyspace().meter().certain();
        if !self.keyspace().catalog().limits().is_script_set {
            self.keyspace().guard().note_script(heap.taken());
        }
        let reply = self.run(arguments, heap);
        let mut by_command = self.keyspace().meter().certain() - before;
        if self.keyspace().guard().is_stopped() {
            by_command = BEYOND_ANY_LIMIT;
        } else if self.reader.is_some_and(|reader| reader.misses() > 0) {
            // The script got placeholders for replies that must come from other nodes, so it may loop for
            // ever. Cut its work budget.
            let left = self.units_max.unwrap_or(0).saturating_sub(*spent);
            by_command = by_command.max(left.saturating_sub(UNITS_AFTER_MISS_MAX));
        }
        self.spent += by_command;
        *spent += by_command;
        let result = match &reply {
            _ if self.keyspace().guard().is_stopped() => Err(Value::Nil),
            Ok(reply) if reply.starts_with(b"-") => Err(values::value(reply, self.version, heap)),
            Ok(reply) => Ok(values::value(reply, self.version, heap)),
            Err(text) => Err(heap.new_record("err", Value::text(text))),
        };
        self.buffers.reply = kept(reply.unwrap_or_default());
        result
    }

    /// Runs a command and returns its reply, in the encoding that serves both RESP versions.
    fn run(&mut self, arguments: &[Value], heap: &mut Heap) -> Result<Vec<u8>, Vec<u8>> {
        let is_of_72 = self.keyspace().follows(Rule::ScriptsOf72);
        let args = take(&mut self.buffers.args);
        let args = args_of(self.keyspace(), arguments, is_of_72, args)?;
        heap.take(args.as_args().payload_bytes());
        self.keyspace().meter().add(COMMAND_UNITS);
        self.keyspace()
            .meter()
            .on_bytes(args.as_args().payload_bytes());
        let spec = admitted(args.as_args(), self.keyspace())?;
        self.check_permissions(spec, args.as_args())?;
        if self.only_reads && (spec.is_write() || spec.is_message()) {
            let text = b"ERR Write commands are not allowed from read-only scripts.";
            return Err(text.to_vec());
        }
        let reply = self.run_admitted(spec, &args, heap);
        // Record the call for MONITOR only after running it: Redis shows SELECT with the newly selected
        // database.
        self.keyspace()
            .effects()
            .note_call(self.database, args.as_args());
        if args.memory_bytes() <= KEPT_BUFFER_BYTES_MAX {
            self.buffers.args = args;
        }
        reply
    }

    fn check_permissions(&self, spec: &'static Spec, args: Args<'_>) -> Result<(), Vec<u8>> {
        let Some(permissions) = &self.permissions else {
            return Ok(());
        };
        let named = naming::named(spec, args, self.database)?;
        let args = named.as_ref().map_or(args, ArgsBuf::as_args);
        let (checked, steps) = permissions.check_counted(spec, args);
        self.keyspace()
            .meter()
            .add(4 * steps + 50 * permissions.selectors.len() as u64);
        if let Err(denial) = checked {
            let text = denial.text(&permissions.user, false);
            return Err([IN_SCRIPT, &text].concat());
        }
        Ok(permissions.check_patterns(spec, args)?)
    }

    /// Implements `redis.acl_check_cmd`.
    fn would_allow(&self, arguments: &[Value], spent: &mut u64) -> Result<Value, Vec<u8>> {
        let args = args_of(self.keyspace(), arguments, true, ArgsBuf::new())?;
        let (args, level) = (args.as_args(), self.keyspace().level());
        let spec = table::of_request(args).filter(|spec| spec.is_known_at(level));
        let spec = spec.ok_or("ERR Invalid command passed to redis.acl_check_cmd()")?;
        if !spec.takes(args.len()) {
            return Err("ERR Wrong number of args for redis.acl_check_cmd()".into());
        }
        // A log entry has the user's permissions only for commands that scripts can call. Deny all others.
        let before = self.keyspace().meter().certain();
        let is_allowed = self.permissions.is_none()
            || may_call(spec, level) && self.check_permissions(spec, args).is_ok();
        *spent += self.keyspace().meter().certain() - before + args.payload_bytes() as u64;
        Ok(is_allowed.into())
    }

    fn run_admitted(
        &mut self,
        spec: &'static Spec,
        args: &ArgsBuf,
        heap: &mut Heap,
    ) -> Result<Vec<u8>, Vec<u8>> {
        if wants_to_wait(spec, args.as_args()) {
            let name = args.as_args().get(0);
            let text = b" command is not allowed with BLOCK option from scripts";
            return Err([b"ERR ", name, text].concat());
        }
        let (mut reply, lacks) = (take(&mut self.buffers.reply), self.lacks());
        reply.reserve(SHORT_REPLY_BYTES);
        let mut replies = Replies::stored_within(
            &mut reply,
            self.keyspace()
                .reply_room(2)
                .unwrap_or(SCRIPT_REPLY_BYTES_MAX),
        );
        match spec.run {
            Run::Node(command) => self.answer(command, args, &mut replies)?,
            _ => self.run_command(spec, args, &mut replies)?,
        }
        if replies.is_cut() {
            self.keyspace().lacks_reply_room(2);
            let text =
                b"ERR it was done, and its reply is longer than the 32 MiB that a script is told";
            return Err(text.to_vec());
        }
        // The script gets the reply as Lua values, which take more memory than these encoded bytes.
        if !self
            .keyspace()
            .has_room_for_reply(2 * replies.size() as u64)
        {
            return Err(OUT_OF_MEMORY.into());
        }
        let lacks = self.lacks() > lacks;
        if let Some(guesses) = &mut self.guesses
            && let Some(guess) = guesses.instead_of(spec.name, &reply, lacks)
        {
            reply = guess.to_vec();
        }
        self.keyspace().meter().on_bytes(reply.len());
        heap.take(reply.len());
        Ok(reply)
    }

    /// Returns how often the script's commands have so far needed a key from another shard or node.
    fn lacks(&self) -> u64 {
        (self.reader).map_or_else(|| self.keyspace().current_step().lacks(), Reader::misses)
    }

    fn run_command(
        &mut self,
        spec: &'static Spec,
        args: &ArgsBuf,
        replies: &mut Replies<'_>,
    ) -> Result<(), Vec<u8>> {
        let level = self.keyspace().level();
        let named = naming::named_at(level, spec, args.as_args(), self.database)?;
        let args = named.as_ref().unwrap_or(args).as_args();
        self.check_keys(spec, args)?;
        if let Some(reads) = &mut self.reads {
            reads.note(self.access.keyspace(), spec, args);
        }
        match (&mut self.access, spec.run) {
            (_, Run::Pure(pure)) => pure(args, replies),
            _ if let Some(reader) = self.reader => reader.read(spec, args, self.version, replies),
            (access, Run::Long(_)) if spec.all_keys == Some(AllKeys::List) => {
                listing::keys_at_once(access.keyspace(), args, replies);
            }
            (Access::Reads(keyspace), _) => command::read(spec, args, keyspace, replies),
            (Access::Everything(keyspace), Run::Write { .. }) => {
                let logged = take(&mut self.buffers.logged);
                let encoded = command::resolve_at(keyspace.level(), spec, args, logged)?;
                let unnamed =
                    keys_of(spec, args).filter(|key| self.named.binary_search(key).is_err());
                let unnamed: Vec<Name> = unnamed.map(Name::from).collect();
                (unnamed.iter()).for_each(|key| keyspace.guard().keep(key.len()));
                keyspace.effects_mut().side_effects.touched.extend(unnamed);
                // Apply the logged form of the command, since keyspace events are derived from that.
                let was_full = keyspace.is_full();
                command::apply(keyspace, &encoded, replies);
                self.buffers.logged = kept(encoded);
                // As in Redis, once one write of a script has passed the memory check, later ones are exempt.
                if !was_full || replies.failure() != Some(OUT_OF_MEMORY.as_bytes()) {
                    keyspace.admit();
                }
            }
            (Access::Everything(keyspace), _) => command::run(spec, keyspace, args, replies),
        }
        Ok(())
    }

    /// Checks that the script may use a command's keys: a cluster client's script is limited to its shard.
    fn check_keys(&self, spec: &Spec, args: Args<'_>) -> Result<(), Vec<u8>> {
        if self.reader.is_some() || self.keyspace().current_step().reach() == Some(Reach::Cluster) {
            return Ok(());
        }
        let served = self.keyspace().served();
        if spec.keys == Keys::None && spec.is_of_shards() && **served != SlotSet::all() {
            let text = format!(
                "ERR '{}' is about all keys, and the shard that runs this script has only some",
                spec.name
            );
            return Err(text.into_bytes());
        }
        match keys_of(spec, args).all(|key| self.keyspace().serves(key)) {
            true => Ok(()),
            false => {
                let text = b"ERR Script attempted to access a non local key in a cluster node";
                Err(text.to_vec())
            }
        }
    }

    /// Answers a command without keys.
    fn answer(
        &mut self,
        command: NodeCommand,
        args: &ArgsBuf,
        replies: &mut Replies<'_>,
    ) -> Result<(), Vec<u8>> {
        match command {
            NodeCommand::Ping => match args.as_args().iter().nth(1) {
                Some(text) => replies.bulk(text),
                None => replies.simple("PONG"),
            },
            NodeCommand::Time => {
                let keyspace = self.keyspace();
                let clock = keyspace
                    .fixed()
                    .map_or(keyspace.clock(), |fixed| fixed.clock);
                let (clock, us) = self.reader.map_or((clock, self.us), Reader::time);
                let ms = clock.get();
                replies.array(2);
                replies.bulk((ms / 1000).to_string().as_bytes());
                replies.bulk((ms % 1000 * 1000 + us).to_string().as_bytes());
            }
            NodeCommand::Wait => {
                wait_numbers(args.as_args())?;
                // WAIT in a script always replies 0. Replicas would count different numbers, and diverge.
                replies.integer(0);
            }
            NodeCommand::Select => {
                self.database = parse_database(args.as_args().get(1))?;
                replies.ok();
            }
            NodeCommand::Listen(command @ (ListenCommand::Numsub | ListenCommand::Shardnumsub)) => {
                let channels = args.as_args().skip(2);
                replies.array(2 * channels.len());
                for channel in channels.iter() {
                    replies.bulk(channel);
                    replies.integer(self.count_subscribers(command, channel));
                }
            }
            _ if args.as_args().payload_bytes() > VALUE_BYTES_MAX + KEY_BYTES_MAX
                && self.keyspace().follows(Rule::LargeValues) =>
            {
                // A published message goes to every other node as one frame.
                let refusal = Refusal::new("ERR a message has at most 32 MiB");
                return Err(refusal.stopping(self.keyspace()).into());
            }
            _ => {
                if let Some(reader) = self.reader {
                    reader.stop(Stop::NeedsLog);
                }
                if let Access::Everything(keyspace) = &mut self.access {
                    // Charge the message's memory twice, since the primary copies it for its subscribers.
                    let bytes = args.as_args().payload_bytes() + MESSAGE_OVERHEAD_BYTES;
                    keyspace.guard().keep(2 * bytes);
                    let messages = &mut keyspace.effects_mut().side_effects.messages;
                    messages.push(args.clone());
                }
                let NodeCommand::Listen(command) = command else {
                    unreachable!("a script may not call {command:?}")
                };
                replies.integer(self.count_subscribers(command, args.as_args().get(1)));
            }
        }
        Ok(())
    }

    /// Returns the number of subscribers with which a command replies; see [`crate::ChannelForecast`].
    fn count_subscribers(&self, command: ListenCommand, channel: &[u8]) -> i64 {
        let keyspace = self.keyspace();
        if !self.is_result_used || !keyspace.has_feature(Feature::SubscriberCounts) {
            return 0;
        }
        if let Some(reader) = self.reader {
            reader.stop(Stop::NeedsLog);
            return 0;
        }
        // Only a script outside a cluster has no guard, as in the replay of a file. Nobody listens there.
        if !keyspace.guard().is_on() {
            return 0;
        }
        // Guess that somebody listens: a script usually stops publishing at 0, and would reveal no more
        // channels.
        keyspace
            .subscribers(channel, crate::glob::matches)
            .map_or(1, |count| match command {
                ListenCommand::Publish => count.reached,
                ListenCommand::Numsub => count.of_channel,
                _ => count.of_shard_channel,
            }) as i64
    }
}

/// Empties a buffer for the next call. A large one is freed.
fn kept(mut buffer: Vec<u8>) -> Vec<u8> {
    buffer.clear();
    match buffer.capacity() {
        ..=KEPT_BUFFER_BYTES_MAX => buffer,
        _ => Vec::new(),
    }
}

/// Converts the Lua arguments of `redis.call` to a command's arguments, in the memory of `args`.
fn args_of(
    keyspace: &Keyspace,
    arguments: &[Value],
    is_of_72: bool,
    mut args: ArgsBuf,
) -> Result<ArgsBuf, Vec<u8>> {
    if arguments.is_empty() {
        return Err(b"ERR Please specify at least one argument for this redis lib call".to_vec());
    }
    let len = |argument: &Value| match argument {
        Value::Text(text) => text.len(),
        _ => 0,
    };
    let bytes = arguments.iter().map(len).sum::<usize>();
    if bytes > VALUE_BYTES_MAX {
        let is_guarded = keyspace.guard().is_on();
        let is_large = keyspace.follows(Rule::LargeValues) && keyspace.permits(false, bytes as u64);
        let most = match is_large {
            true => WRITE_BYTES_MAX,
            false => VALUE_BYTES_MAX,
        };
        if bytes > most + KEY_BYTES_MAX
            || is_guarded && arguments.iter().any(|argument| len(argument) > most)
        {
            let text = format!("ERR the arguments are longer than {} MiB", most >> 20);
            return Err(Refusal::new(text).stopping(keyspace).into());
        }
        // Check memory first: one Lua string may be passed many times, and each argument is copied twice.
        if is_large && 2 * (bytes - KEY_BYTES_MAX) as u64 > keyspace.scratch_room() {
            keyspace.guard().exceeds(Limit::Scratch);
            return Err(OUT_OF_MEMORY.into());
        }
    }
    args.reset(arguments.len(), bytes + NUMBER_BYTES);
    for argument in arguments {
        match argument {
            Value::Text(text) => args.push(text),
            Value::Number(number) if is_of_72 => {
                let mut digits = Vec::with_capacity(NUMBER_BYTES);
                // Adding 0.0 turns -0.0 into 0.0, which is written as 0.
                put_double(&mut digits, number + 0.0);
                args.push(&digits);
            }
            Value::Number(number) => args.push(number::general(*number, 17, false).as_bytes()),
            _ => {
                let text = b"ERR Lua redis lib command arguments must be strings or integers";
                return Err(text.to_vec());
            }
        }
    }
    Ok(args)
}

/// Returns the command of a request, if scripts may run it.
fn admitted(args: Args<'_>, keyspace: &Keyspace) -> Result<&'static Spec, Vec<u8>> {
    let level = keyspace.level();
    let refuse = |text: &str| Err(text.as_bytes().to_vec());
    let is_of_72 = Rule::ScriptsOf72.holds_at(level);
    // kvorum's first release already answers these two subcommands, so every feature level allows them.
    let is_known = |spec: &&Spec| {
        spec.is_known_at(level) || matches!(spec.name, "function|list" | "function|stats")
    };
    let Some(spec) = table::of_request(args).filter(is_known) else {
        return refuse("ERR Unknown Redis command called from script");
    };
    let wanted_more_in_70 = args.len() == 3 && spec.name.starts_with("command|getkeys");
    if !spec.takes(args.len()) || !is_of_72 && wanted_more_in_70 {
        return refuse("ERR Wrong number of args calling Redis command from script");
    }
    let is_too_new = !is_of_72 && BLOCKING.contains(&spec.name);
    if is_too_new || !may_call(spec, level) {
        return refuse("ERR This Redis command is not allowed from script");
    }
    // Only the key lengths remain for `command::find` to check, and a request this short has no long key.
    if args.payload_bytes() <= KEY_BYTES_MAX {
        return Ok(spec);
    }
    command::find(args).map_err(|refusal| refusal.stopping(keyspace).into())
}

pub(crate) fn may_call(spec: &Spec, level: u32) -> bool {
    let is_known_here = match spec.run {
        Run::Node(NodeCommand::Listen(ListenCommand::Numsub | ListenCommand::Shardnumsub)) => {
            Feature::SubscriberCounts.is_on_at(level)
        }
        Run::Node(command) => {
            spec.is_message()
                || matches!(
                    command,
                    NodeCommand::Ping | NodeCommand::Time | NodeCommand::Select | NodeCommand::Wait
                )
        }
        Run::Container => false,
        // Most stateless commands describe the binary, so their replies differ between replicas in an
        // upgrade.
        Run::Pure(_) => spec.has(Traits::SAME_IN_ALL_RELEASES),
        _ => spec.group != Group::Kvorum,
    };
    is_known_here && !spec.flags.has(Flags::NOSCRIPT)
}

/// Returns true if a stream read has BLOCK. An invalid earlier option is left for the command to report.
fn wants_to_wait(spec: &Spec, args: Args<'_>) -> bool {
    if !matches!(spec.keys, Keys::Streams { .. }) {
        return false;
    }
    let is_group = spec.reads_as_group();
    let mut at = 1;
    while at + 1 < args.len() {
        let arg = args.get(at).to_ascii_lowercase();
        at += match &arg[..] {
            b"block" => return true,
            b"count" if parse_integer(args.get(at + 1)).is_some() => 2,
            b"group" if is_group => 3,
            b"noack" if is_group => 1,
            _ => return false,
        };
    }
    false
}

pub(super) fn error(text: &str, heap: &mut Heap) -> Value {
    heap.new_record("err", format!("ERR {text}").into())
}

/// Builds an error table. Like every error, its text begins with an upper-case code.
fn error_reply(text: &[u8], heap: &mut Heap) -> Value {
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let text = match text.contains(&b' ') {
        true => text.to_vec(),
        false => [b"ERR ", text].concat(),
    };
    heap.new_record("err", Value::text(&text))
}
