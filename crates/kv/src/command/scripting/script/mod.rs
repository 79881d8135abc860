//! Lua scripts (EVAL): several commands and the logic between them, in one step.
//!
//! A script is logged as its client sent it, and every replica runs it at apply. So execution must be
//! deterministic: the interpreter is [`kvorum_lua`], the time is the log's clock, and randomness comes from
//! the state. A script's work is bounded like a transaction's, since nothing else happens meanwhile.
//!
//! - here: how a script is parsed, cached, run and ended;
//! - [`calls`]: the table `redis`, and which commands a script may run on which keys;
//! - [`library`]: a text that registers functions, of which FCALL runs one;
//! - [`guesses`]: speculative replies for keys that are not here yet;
//! - [`reads`]: the keys that a script has read, for client tracking;
//! - [`values`]: from replies to values of Lua, and from these to a reply.
//!
//! Parsed scripts are cached by their text. That cache, like everything else in [`Interpreter`], is no part
//! of the replicated state. A script that only reads mostly needs no log entry
//! ([`speculation`](crate::command::compound::speculation)).
//!
//! The alternative is that the primary runs the script and logs its effects. Then all other writes to the
//! script's keys would have to wait, and the values that it read would have to hold until its writes are
//! committed. As an entry, a script needs no second kind of write, and its log index orders it.
//!
//! A script that uses a lent key, or a key of another shard, is rolled back and runs again when the key is
//! there. A script that exceeds a limit is rolled back too. One that fails with an error of its own keeps its
//! earlier writes, as in Redis.

mod calls;
mod guesses;
pub(crate) mod library;
pub(crate) mod reads;
mod values;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use kvorum_base::Slot;
use kvorum_keyspace::{Limit, Rule};
use kvorum_lua::{Dialect, Ended, Failure, Heap, HostCall, Limits, Machine, Script, Value};
use kvorum_resp::{Replies, replay_stored};
use sha1::{Digest, Sha1};

use crate::command::compound::speculation::Reader;
use crate::command::scripting::data::is_overlong;
use crate::command::scripting::script::calls::Calls;
use crate::command::scripting::script::library::{Function, Registry};
use crate::command::scripting::script::values::Failed;
use crate::command::scripting::scripts::TOO_LONG;
use crate::limits::{
    KEPT_SCRIPTS_BYTES_MAX, SCRIPT_BYTES_MAX, SCRIPT_CALL_VALUES_MAX, SCRIPT_LEVELS_MAX,
    SCRIPT_REPLY_BYTES_MAX, SCRIPT_REPLY_ELEMENTS_MAX, SCRIPT_TEXT_BYTES_MAX, SCRIPT_UNITS_MAX,
};
use crate::state::{Interpreter, Kept, Keyspace};

#[cfg(test)]
pub(crate) use crate::command::scripting::script::calls::may_call;

/// The Redis version that HELLO, INFO and scripts report. Clients choose their commands by it, so it is the
/// latest whose data commands all work here. Scripts can store it, so changing it needs a new feature level.
pub const REDIS_VERSION: &str = "8.4.0";

/// The estimated nanoseconds per element of a script's reply: to find it in Lua, encode it and decode it.
const REPLIED_ELEMENT_UNITS: u64 = 200;

/// The initial capacity of a reply buffer, so that a short reply takes one allocation.
const SHORT_REPLY_BYTES: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Form {
    Script,
    Library,
}

impl Form {
    fn chunk(self) -> &'static str {
        match self {
            Self::Script => "user_script",
            Self::Library => "user_function",
        }
    }
}

pub(crate) struct ScriptRequest<'a> {
    pub(crate) text: &'a [u8],
    /// The caller's encoded ACL permissions; `None` if the caller is unrestricted.
    pub(crate) permissions: Option<&'a [u8]>,
    /// The function to call, if the text is a library.
    pub(crate) function: Option<&'a Function>,
    /// The script's KEYS, as full names (database and key).
    pub(crate) names: Vec<&'a [u8]>,
    pub(crate) arguments: Vec<&'a [u8]>,
    pub(crate) database: u8,
    /// Answers the script's commands from local replicas, if the script runs optimistically outside the log.
    pub(crate) reader: Option<&'a Reader<'a>>,
}

impl ScriptRequest<'_> {
    /// Returns true if a write command in this script is an error. If the script is only being tried outside
    /// the Raft log and may write, a write is no error: it makes the script rerun through the log.
    pub(crate) fn forbids_writes(&self, access: &Access<'_>) -> bool {
        matches!(access, Access::Reads(_)) && !self.reader.is_some_and(Reader::may_write)
    }
}

pub(crate) enum Access<'a> {
    Everything(&'a mut Keyspace),
    Reads(&'a Keyspace),
}

impl Access<'_> {
    pub(crate) fn keyspace(&self) -> &Keyspace {
        match self {
            Self::Everything(keyspace) => keyspace,
            Self::Reads(keyspace) => keyspace,
        }
    }
}

impl Interpreter {
    /// Parses a script, or takes it from the cache.
    fn script_of(&mut self, keyspace: &Keyspace, form: Form, text: &[u8]) -> Result<Kept, String> {
        let read = &mut self.read;
        if let Some(kept) = read[form as usize].get(text) {
            return Ok(kept.clone());
        }
        // Charge the parsing to this replica only, since other replicas may have the script cached.
        keyspace.meter().on_own_copy(text.len() * 100);
        let (script, only_reads) = match form {
            Form::Script => parse(text)?,
            Form::Library => (library::parse(text)?, false),
        };
        let kept = Kept { script, only_reads };
        let bytes: usize = read
            .iter()
            .flat_map(BTreeMap::keys)
            .map(|text| text.len())
            .sum();
        if bytes + text.len() > KEPT_SCRIPTS_BYTES_MAX {
            *read = Default::default();
        }
        read[form as usize].insert(text.into(), kept.clone());
        Ok(kept)
    }

    fn machine(&mut self, keyspace: &Keyspace, form: Form) -> &mut Machine {
        let machine = &mut self.machines[form as usize];
        machine.take_if(|(level, _)| *level != keyspace.level());
        let (_, machine) = machine.get_or_insert_with(|| {
            let mut host = calls::library(keyspace);
            host.extend((form == Form::Library).then_some(library::REGISTER));
            let mut secret = [0; 16];
            let drawn = keyspace.locator().draw(b"tables of scripts");
            secret[..8].copy_from_slice(&drawn.to_le_bytes());
            let dialect = match keyspace.follows(Rule::ScriptsOf72) {
                true => Dialect::Full,
                false => Dialect::Shallow,
            };
            (
                keyspace.level(),
                Machine::of_dialect(dialect, secret, &host),
            )
        });
        machine
    }
}

/// Parses a script. Also returns whether it declares `no-writes`.
fn parse(text: &[u8]) -> Result<(Script, bool), String> {
    let only_reads = says_it_only_reads(text)?;
    let script = Script::parse(text, Form::Script.chunk())
        .map_err(|error| format!("ERR Error compiling script (new function): {}", error.0))?;
    Ok((script, only_reads))
}

pub fn check_script(text: &[u8]) -> Result<(), String> {
    if text.len() > SCRIPT_TEXT_BYTES_MAX {
        return Err(String::from_utf8_lossy(TOO_LONG.text()).into_owned());
    }
    parse(text).map(drop)
}

/// Returns the SHA1 of a script in hexadecimal, as EVALSHA uses it.
#[must_use]
pub fn digest(text: &[u8]) -> String {
    hex::encode(Sha1::digest(text))
}

/// Parses a script's `#!` line, if any. Only the flag `no-writes` matters here.
fn says_it_only_reads(text: &[u8]) -> Result<bool, String> {
    let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let Some(line) = line.strip_prefix(b"#!") else {
        return Ok(false);
    };
    let line = String::from_utf8_lossy(line);
    let mut args = line.split_ascii_whitespace();
    let engine = args.next().unwrap_or_default();
    if engine != "lua" {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    let mut only_reads = false;
    for arg in args {
        let Some(flags) = arg.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {arg}"));
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            match flag {
                "no-writes" => only_reads = true,
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(format!("ERR Unexpected flag in script shebang: {flag}")),
            }
        }
    }
    Ok(only_reads)
}

fn limits(keyspace: &Keyspace, seed: u64) -> Limits {
    Limits {
        units: keyspace.units_left().unwrap_or(SCRIPT_UNITS_MAX),
        bytes: match keyspace.guard().is_on() {
            true => keyspace.script_room() as usize,
            false => SCRIPT_BYTES_MAX,
        },
        collects: keyspace.guard().is_on(),
        levels: SCRIPT_LEVELS_MAX,
        call_values: (keyspace.follows(Rule::ScriptsOf72)).then_some(SCRIPT_CALL_VALUES_MAX),
        seed,
    }
}

pub(crate) fn run(mut access: Access<'_>, asked: &ScriptRequest<'_>, replies: &mut Replies<'_>) {
    let mut interpreter = access.keyspace().derived().begin_script();
    let form = asked.function.map_or(Form::Script, |_| Form::Library);
    let kept = match interpreter.script_of(access.keyspace(), form, asked.text) {
        Ok(kept) => kept,
        Err(text) => {
            access.keyspace().derived().end_script(interpreter);
            return replies.error(&text);
        }
    };
    let buffers = std::mem::take(&mut interpreter.buffers);
    let machine = interpreter.machine(access.keyspace(), form);
    // The first key's slot seeds `math.random` and TIME. Outside the Raft log, `reader` supplies both
    // instead.
    let slot = (asked.names.iter())
        .find(|name| asked.reader.is_none() && !is_overlong(name))
        .map_or(Slot::default(), |name| access.keyspace().slot_of(name));
    let seed = match (asked.reader, &mut access) {
        (Some(reader), _) => reader.draw(),
        (None, Access::Everything(keyspace)) => keyspace.chance_of_script(slot).next_u64(),
        (None, Access::Reads(keyspace)) => keyspace.chance(slot).next_u64(),
    };
    let limits = limits(access.keyspace(), seed);
    let only_reads = asked.function.map_or(kept.only_reads, Function::only_reads);
    let mut calls = Calls::new(access, asked, only_reads, slot);
    calls.buffers = buffers;
    let (reply, spent) = execute(machine, &kept.script, asked, limits, &mut calls);
    interpreter.buffers = std::mem::take(&mut calls.buffers);
    let (keyspace, by_commands) = (calls.keyspace(), calls.spent());
    // Charge the interpreter's own work; the script's Redis commands are charged already. Cap it, since
    // `spent` includes the arbitrarily large cost of any operation that was refused as too costly.
    keyspace
        .meter()
        .add(spent.saturating_sub(by_commands).min(limits.units + 1));
    keyspace.derived().end_script(interpreter);
    // Report a memory or reply limit only if time is left. A rerun with more time may end differently.
    if keyspace.affords(0) {
        match reply {
            Err(Failed::Limit(_))
                if (limits.bytes as u64) < keyspace.catalog().limits().script_bytes =>
            {
                keyspace.guard().exceeds(Limit::Scratch);
            }
            Err(Failed::Limit(_)) => keyspace.guard().exceeds(Limit::ScriptMemory),
            Err(Failed::LongReply) => keyspace.lacks_reply_room(2),
            _ => {}
        }
    }
    keyspace.guard().note_script(0);
    match reply {
        Ok(reply) => {
            if let Some(reads) = calls.reads().filter(|_| !reply.starts_with(b"-")) {
                reads.begin_reply(replies);
            }
            if let Err(error) = replay_stored(&reply, replies) {
                panic!("the reply of a script: {error}");
            }
        }
        Err(failed) => replies.error_bytes(&values::as_own(&failed.text())),
    }
}

/// Runs a script. Returns its encoded reply or its error, and the work spent. For FCALL the whole library is
/// run anew, so that no Lua variable outlives a call: a replica restored from a snapshot would lack it.
fn execute(
    machine: &mut Machine,
    script: &Script,
    asked: &ScriptRequest<'_>,
    limits: Limits,
    calls: &mut Calls<'_>,
) -> (Result<Vec<u8>, Failed>, u64) {
    let (lists, version) = (calls::lists(asked), Cell::new(calls.version()));
    let reply_room = Cell::new(calls.keyspace().reply_room(2));
    let registry = RefCell::new(asked.function.map(|_| Registry::default()));
    let mut host = |mut call: HostCall<'_>| {
        if let Some(registry) = &mut *registry.borrow_mut() {
            return registry.call(&mut call);
        }
        let done = calls.call(call);
        version.set(calls.version());
        reply_room.set(calls.keyspace().reply_room(2));
        done
    };
    let finish = |ended: Ended<'_>| {
        let mut reply = Vec::with_capacity(SHORT_REPLY_BYTES);
        let affordable =
            (limits.units.saturating_sub(ended.spent) / REPLIED_ELEMENT_UNITS) as usize;
        let (bytes_max, elements_max) = reply_room.get().map_or(
            (SCRIPT_REPLY_BYTES_MAX, SCRIPT_REPLY_ELEMENTS_MAX),
            |bytes| (bytes, affordable),
        );
        let done = match &ended.result {
            Ok(value) => values::reply(
                value,
                ended.heap,
                version.get(),
                bytes_max,
                elements_max,
                &mut reply,
            ),
            Err(failure) if failure.is_limit => {
                Err(Failed::Limit(text_of(failure, ended.heap, asked)))
            }
            Err(failure) => Err(Failed::Error(text_of(failure, ended.heap, asked))),
        };
        let elements = match done {
            Ok(elements) => elements,
            Err(Failed::ManyElements) if reply_room.get().is_some() => affordable + 1,
            Err(_) => 0,
        } as u64;
        (
            done.map(|_| reply),
            ended.spent + elements * REPLIED_ELEMENT_UNITS,
        )
    };
    let Some(function) = asked.function else {
        return machine.run(script, &lists, limits, &mut host, finish);
    };
    let call = |heap: &mut Heap| {
        let callback = registry.take().unwrap_or_default().callback(function);
        let lists = lists
            .iter()
            .map(|(_, list)| heap.new_list(list.iter().cloned()));
        (callback, lists.collect())
    };
    machine.run_and_call(script, &call, limits, &mut host, finish)
}

/// Returns the error text for the value that a script has thrown.
fn thrown(failure: &Failure, heap: &Heap) -> Vec<u8> {
    match &failure.value {
        Value::Table(id) => match heap.table(*id).get_text(b"err").to_text() {
            Some(text) => text.to_vec(),
            None => b"ERR unknown error".to_vec(),
        },
        value => match value.to_text() {
            Some(text) => [b"ERR ", &text[..]].concat(),
            None => format!("ERR {}", value.type_name()).into_bytes(),
        },
    }
}

/// Returns the error reply of a failed script: the thrown value, the script, and the line.
fn text_of(failure: &Failure, heap: &Heap, asked: &ScriptRequest<'_>) -> Vec<u8> {
    let mut told = thrown(failure, heap);
    if failure.is_limit {
        told.extend_from_slice(b"; what it had written before stays");
    }
    if let Some(line) = failure.line {
        let (name, form) = match asked.function {
            Some(function) => (function.name.clone(), Form::Library),
            None => (digest(asked.text), Form::Script),
        };
        let location = format!(" script: {name}, on @{}:{line}.", form.chunk());
        told.extend_from_slice(location.as_bytes());
    }
    told
}
