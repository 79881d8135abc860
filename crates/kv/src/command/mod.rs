//! Commands: from a request to its reply.
//!
//! 1. [`find`] maps a request to its [`Spec`], or returns Redis's error text if the name, the number of
//!    arguments or a key's length is wrong.
//! 2. A read is answered from the keyspace by [`read`].
//! 3. [`resolve`] encodes a write as a deterministic command, which goes through the log. Every replica
//!    decodes it ([`Command::decode`]) and applies it ([`Command::apply`]). Apply cannot fail: a refusal
//!    there is a reply, the same on every replica.
//! 4. The front end handles commands about the connection, the node or the cluster: [`Run::Node`].

pub(crate) mod admin;
pub(crate) mod compound;
pub(crate) mod cost;
mod events;
pub(crate) mod keys;
pub(crate) mod naming;
pub(crate) mod operation;
pub mod permissions;
pub(crate) mod polls;
pub(crate) mod reach;
pub mod refused;
pub(crate) mod scripting;
pub mod search;
pub mod server;
pub mod table;

use kvorum_base::slot::slot_of;
use kvorum_base::{Slot, SlotSet};
use kvorum_resp::{Args, Replies};

use crate::command::compound::transaction::{Transaction, takes_memory};
use crate::command::scripting::data::is_overlong;
use crate::command::scripting::script::Access;
use crate::encode::Decoded;
use crate::limits::{BEGIN_UNITS, COMMAND_UNITS, KEY_BYTES_MAX, KEYLESS_UNITS};
use crate::refusal::{self, OUT_OF_MEMORY, Refusal};
use crate::spec::keys::{counted_at, range_of, variable_positions};
use crate::spec::{AllKeys, Group, Handler, Keys, Run, Spec, Spread, Traits};
use crate::state::Keyspace;
use crate::types::streams;
use crate::work::{self, Work};
use admin::sweep;
use compound::{burst, remote, session, transaction};
use keys::listing;

pub use crate::command::keys::dump::fuzz as fuzz_payload;
pub(crate) use crate::command::server::introspect::access_of;
pub use crate::encode::{Encoder, fuzz};

/// Finds the command or subcommand of a request, and validates its arity and key lengths.
///
/// # Panics
/// If the request is empty, which the protocol's parser does not deliver.
pub fn find(args: Args<'_>) -> Result<&'static Spec, Refusal> {
    let Some(mut spec) = table::lookup(args.get(0)) else {
        return Err(refusal::unknown_command(args, refused::reason(args.get(0))));
    };
    if !spec.subcommands.is_empty() && args.len() > 1 {
        let Some(subcommand) = table::lookup_subcommand(spec, args.get(1)) else {
            return Err(refusal::unknown_subcommand(spec.name, args.get(1)));
        };
        spec = subcommand;
    }
    if !spec.takes(args.len()) || matches!(spec.run, Run::Container) {
        return Err(refusal::wrong_arity(spec.name));
    }
    if args.payload_bytes() > KEY_BYTES_MAX && has_overlong_key(spec, args) {
        return Err(refusal::key_too_long());
    }
    Ok(spec)
}

/// Returns true if a request has an overlong key. The keys of nested commands and of scripts are checked
/// later: when the nested command is parsed, or when the script uses the key.
#[cold]
fn has_overlong_key(spec: &Spec, args: Args<'_>) -> bool {
    match spec.keys {
        Keys::Wrapped { .. } => false,
        Keys::Transaction => Transaction::parse(args)
            .is_ok_and(|parsed| parsed.versions.iter().any(|(name, _)| is_overlong(name))),
        _ => spec.script.is_none() && declared_keys_of(spec, args).any(is_overlong),
    }
}

/// Returns the keys of a request, in order. Items of a script's KEYS that are too long for a key are skipped.
#[must_use]
#[inline(always)]
pub fn keys_of<'a>(spec: &Spec, args: Args<'a>) -> KeysOf<'a> {
    let (keys, args) = unwrapped(spec, args);
    KeysOf::new(keys, args, 0)
}

/// Returns all arguments that a request declares as keys, whatever their length.
#[inline(always)]
pub(crate) fn declared_keys_of<'a>(spec: &Spec, args: Args<'a>) -> KeysOf<'a> {
    let (keys, args) = unwrapped(spec, args);
    KeysOf::with(keys, args, 0, true)
}

#[inline(always)]
fn unwrapped<'s, 'a>(spec: &'s Spec, args: Args<'a>) -> (&'s Keys, Args<'a>) {
    match spec.keys {
        Keys::Wrapped { at } if args.len() > at => (keys_inside(args.skip(at)), args.skip(at)),
        _ => (&spec.keys, args),
    }
}

/// Returns the key positions of the command that a session request (KVORUM.ONCE) wraps.
fn keys_inside(wrapped: Args<'_>) -> &'static Keys {
    match table::of_request(wrapped) {
        Some(inner) if !matches!(inner.keys, Keys::Wrapped { .. }) => &inner.keys,
        _ => &Keys::None,
    }
}

/// Returns the slot of a request's keys, if it has any and they share one; `Err` if they do not.
///
/// # Errors
/// If keys lie in different slots.
pub fn slot_of_keys<'a>(
    keys: impl IntoIterator<Item = &'a [u8]>,
) -> Result<Option<Slot>, CrossSlot> {
    let mut keys = keys.into_iter().map(slot_of);
    let Some(first) = keys.next() else {
        return Ok(None);
    };
    if keys.all(|slot| slot == first) {
        Ok(Some(first))
    } else {
        Err(CrossSlot)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CrossSlot;

impl CrossSlot {
    pub const TEXT: &'static str = "CROSSSLOT Keys in request don't hash to the same slot";
}

/// Appends the log encoding of a write, or of a read that must run from the log.
///
/// # Errors
/// The error reply for the client; nothing is appended then. Commands that are never logged also fail.
pub fn resolve(spec: &Spec, args: Args<'_>, out: &mut Vec<u8>) -> Result<(), Refusal> {
    let before = out.len();
    let result = resolve_into(spec, args, &mut Encoder::new(out));
    if result.is_err() {
        out.truncate(before);
    }
    result
}

/// Validates and encodes a write that a script calls, by the rules of feature level `level`.
/// The result reuses the memory of `encoded`.
pub(crate) fn resolve_at(
    level: u32,
    spec: &Spec,
    args: Args<'_>,
    mut encoded: Vec<u8>,
) -> Result<Vec<u8>, Refusal> {
    encoded.clear();
    encoded.reserve_exact(logged_bytes(args));
    resolve_into(spec, args, &mut Encoder::new(&mut encoded).at_level(level))?;
    Ok(encoded)
}

/// Estimates the size of a command's logged form, so that its buffer seldom grows.
pub(crate) fn logged_bytes(args: Args<'_>) -> usize {
    args.payload_bytes() + 2 * args.len() + 32
}

fn resolve_into(spec: &Spec, args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    match spec.run {
        Run::Write { resolve, .. } => resolve(args, out),
        Run::Read(_) | Run::Long(_) => {
            out.begin(spec.operation, args.len()).argument(b"");
            out.arguments(args, 1);
            Ok(())
        }
        Run::Pure(_) | Run::Node(_) | Run::Container => Err(Refusal::new(format!(
            "ERR '{}' does not go through the log",
            spec.name
        ))),
    }
}

/// The timeout of a blocking request in milliseconds, 0 for none; `None` if the request does not block.
///
/// # Errors
/// The error reply for an invalid request, which would otherwise fail only when it runs.
pub fn waits_ms(spec: &Spec, args: Args<'_>) -> Result<Option<u64>, Refusal> {
    let Some(waits) = spec.waits else {
        return Ok(None);
    };
    if spec.is_write() {
        resolve(spec, args, &mut Vec::new())?;
    }
    (waits.for_ms)(args)
}

/// Returns true if a blocking request must get CROSSSLOT, whatever else is wrong with it, as in Redis
/// Cluster.
#[must_use]
pub fn waits_across_slots(spec: &Spec, args: Args<'_>) -> bool {
    slot_of_keys(keys_of(spec, args)).is_err()
        && (spec.group != Group::Stream || streams::is_well_formed(args))
}

/// Runs a read command and writes its reply. Any other command gets an error reply.
pub fn read(spec: &Spec, args: Args<'_>, keyspace: &Keyspace, replies: &mut Replies<'_>) {
    if keyspace.current_step().has_remote_keys()
        && remote::maybe_run(Access::Reads(keyspace), spec, args, replies)
    {
        return;
    }
    if !prepare(keyspace, spec, args) {
        return cost::void(replies);
    }
    match spec.run {
        Run::Read(Handler::Keys(read)) => read(keyspace, args, replies),
        Run::Read(Handler::Shard(read)) => read(keyspace, args, replies),
        Run::Long(begin) => work::finish(keyspace, begin(keyspace, args), replies),
        Run::Pure(pure) => pure(args, replies),
        Run::Write { .. } | Run::Node(_) | Run::Container => {
            replies.error(&format!("ERR '{}' is no read", spec.name));
        }
    }
    keyspace.check_reply(replies);
}

/// Starts a read that may take long. Returns `None` for other commands, which [`read`] answers immediately.
#[must_use]
pub fn begin(spec: &Spec, args: Args<'_>, keyspace: &Keyspace) -> Option<Box<dyn Work>> {
    match spec.run {
        Run::Long(begin) => {
            keyspace.meter().add(BEGIN_UNITS);
            keyspace.effects().set_peeking(|| false);
            reach::announce(keyspace, spec, args);
            Some(begin(keyspace, args))
        }
        _ => None,
    }
}

/// Counts a command's work, and checks that its keys are usable here. Returns true if it may run.
#[inline]
fn prepare(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) -> bool {
    keyspace.meter().add(units_of(spec));
    keyspace
        .effects()
        .set_peeking(|| spec.has(Traits::NO_TOUCH));
    let goes_on = !keyspace.guard().is_on() || cost::may_begin(keyspace, spec, args);
    if goes_on {
        reach::announce(keyspace, spec, args);
    }
    goes_on
}

/// As [`read`], but a panic fails only this request. Never use it for a log entry: replicas could diverge.
#[inline]
pub fn read_contained(spec: &Spec, args: Args<'_>, keyspace: &Keyspace, replies: &mut Replies<'_>) {
    if !replies.contained(|replies| {
        read(spec, args, keyspace, replies);
        crate::bugs::maybe_panic_in_read(keyspace, args);
    }) {
        keyspace.derived().abandon_script();
    }
}

/// Returns the base work that is counted for a command.
fn units_of(spec: &Spec) -> u64 {
    match spec.keys {
        Keys::None => KEYLESS_UNITS,
        _ => COMMAND_UNITS,
    }
}

/// One encoded command, ready to be checked and applied.
#[derive(Debug)]
pub struct Command<'a> {
    spec: &'static Spec,
    decoded: Decoded<'a>,
}

impl<'a> Command<'a> {
    /// Decodes a command.
    ///
    /// # Panics
    /// If the bytes are malformed, or have an operation that this version does not know. Entries carry a
    /// checksum and the feature level keeps new operations out until every replica knows them, so this is a
    /// broken invariant. A replica that skipped the command would diverge silently.
    #[must_use]
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Self {
        let mut decoded = Decoded::BLANK;
        let spec = read_logged(bytes, &mut decoded);
        Self { spec, decoded }
    }

    /// Decodes `bytes` into `self`, which avoids moving a new `Command`: a move costs as much as decoding.
    ///
    /// # Panics
    /// As [`Command::decode`].
    #[inline]
    pub fn decode_again(&mut self, bytes: &'a [u8]) {
        self.spec = read_logged(bytes, &mut self.decoded);
    }

    #[must_use]
    pub fn spec(&self) -> &'static Spec {
        self.spec
    }

    /// Returns the command's keys in order; for KVORUM.ONCE, the keys of the wrapped command.
    #[must_use]
    #[inline(always)]
    pub fn keys(&self) -> KeysOf<'_> {
        let args = self.decoded.args();
        let (spec, args) = match self.spec.keys {
            Keys::Wrapped { .. } => (session::wrapped(args).1, args.skip(1)),
            _ => (self.spec, args),
        };
        KeysOf::new(&spec.keys, args, name_of(spec))
    }

    /// Returns the name of this command and of the commands that it wraps, without duplicates.
    #[must_use]
    pub fn names(&self) -> Vec<&'static str> {
        fn add(spec: &Spec, args: Args<'_>, names: &mut Vec<&'static str>) {
            match spec.keys {
                Keys::Burst => burst::each_logged(args, |spec, args| add(spec, args, names)),
                Keys::Transaction => {
                    transaction::each_logged(args, |spec, args| add(spec, args, names));
                }
                Keys::Wrapped { .. } => add(session::wrapped(args).1, args.skip(1), names),
                _ if names.contains(&spec.name) => {}
                _ => names.push(spec.name),
            }
        }
        let mut names = Vec::new();
        add(self.spec, self.decoded.args(), &mut names);
        names
    }

    /// For a command that acts on every key in a set of slots, returns those slots; `None` for other
    /// commands.
    #[must_use]
    pub fn swept_slots(&self) -> Option<SlotSet> {
        let args = self.decoded.args();
        if self.spec.is_write() {
            return sweep::is_logged_sweep(self.spec).then(|| sweep::logged_slots(args));
        }
        sweep::swept_slots(self.spec, args)?.ok()
    }

    /// Returns true if the command changes keys without naming them.
    #[must_use]
    pub fn changes_all(&self) -> bool {
        self.spec().spread() == Spread::All
    }

    /// Returns a slot that the command uses but this shard does not own. If there is one, the command must
    /// not be applied.
    #[must_use]
    pub fn slot_not_served(&self, keyspace: &Keyspace) -> Option<Slot> {
        let is_elsewhere = |slot: &Slot| !keyspace.served().contains(*slot);
        let mut slots = self.keys().map(|name| keyspace.slot_of(name));
        slots.find(is_elsewhere).or_else(|| {
            let swept = self.swept_slots()?;
            swept.iter().find(is_elsewhere)
        })
    }

    #[must_use]
    pub fn begin(&self, keyspace: &Keyspace) -> Option<Box<dyn Work>> {
        begin(self.spec, self.decoded.args(), keyspace)
    }

    /// Applies the command and writes its reply. A read changes no state, not even the random generator's,
    /// since replicas without a waiting client skip it.
    pub fn apply(&self, keyspace: &mut Keyspace, replies: &mut Replies<'_>) {
        let args = self.decoded.args();
        match self.spec.is_read() {
            true => read(self.spec, args, keyspace, replies),
            false => run(self.spec, keyspace, args, replies),
        }
    }

    /// Applies a command that every replica runs, so that even a read gives the same reply on all of them.
    #[inline]
    pub fn apply_everywhere(&self, keyspace: &mut Keyspace, replies: &mut Replies<'_>) {
        run(self.spec, keyspace, self.decoded.args(), replies);
    }
}

fn read_logged<'a>(bytes: &'a [u8], decoded: &mut Decoded<'a>) -> &'static Spec {
    if let Err(error) = decoded.read(bytes) {
        panic!("a logged command of {} bytes: {error}", bytes.len());
    }
    let operation = decoded.operation;
    table::by_operation(operation)
        .unwrap_or_else(|| panic!("a logged command of unknown operation {operation}"))
}

pub(crate) fn run(spec: &Spec, keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    if keyspace.current_step().has_remote_keys()
        && remote::maybe_run(Access::Everything(keyspace), spec, args, replies)
    {
        return;
    }
    if !prepare(keyspace, spec, args) {
        return cost::void(replies);
    }
    if keyspace.is_full() && takes_memory(keyspace, spec, args) {
        return OUT_OF_MEMORY.reply(replies);
    }
    match spec.run {
        Run::Write { apply, .. } => {
            crate::bugs::maybe_die(keyspace, args);
            if keyspace.guard().is_on() {
                keyspace.guard().note_written(args.payload_bytes() as u64);
            }
            let before = events::state_before(keyspace, spec, args);
            keyspace.as_one(|keyspace| match apply {
                Handler::Keys(apply) => apply(keyspace, args, replies),
                Handler::Shard(apply) => apply(keyspace, args, replies),
            });
            if let Some(before) = before {
                events::note_changes(keyspace, spec, args, &before);
            }
            if matches!(spec.keys, Keys::None) {
                keyspace.effects_mut().side_effects.removed_unnamed |=
                    spec.spread() == Spread::All || sweep::is_logged_sweep(spec);
            }
        }
        Run::Read(read) => {
            keyspace.set_reading_in_log(true);
            match read {
                Handler::Keys(read) => read(keyspace, args, replies),
                Handler::Shard(read) => read(keyspace, args, replies),
            }
            keyspace.set_reading_in_log(false);
        }
        Run::Long(_) if spec.all_keys == Some(AllKeys::List) => {
            listing::keys_at_once(keyspace, args, replies);
        }
        Run::Long(begin) => work::finish(keyspace, begin(keyspace, args), replies),
        Run::Pure(_) | Run::Node(_) | Run::Container => {
            panic!("'{}' is in the log", spec.name);
        }
    }
    keyspace.check_reply(replies);
}

/// Returns 1 for a write, whose logged form omits the command name and so shifts the arguments; else 0.
fn name_of(spec: &Spec) -> i32 {
    i32::from(spec.is_write())
}

/// Returns the keys among the arguments of a command in its logged form.
pub(crate) fn keys_of_applied<'a>(spec: &Spec, args: Args<'a>) -> KeysOf<'a> {
    KeysOf::new(&spec.keys, args, name_of(spec))
}

/// Decodes and applies one encoded command.
///
/// # Panics
/// As [`Command::decode`].
pub fn apply(keyspace: &mut Keyspace, command: &[u8], replies: &mut Replies<'_>) {
    Command::decode(command).apply(keyspace, replies);
}

/// Returns the keys of one encoded command. To apply it too, decode it once as a [`Command`].
///
/// # Panics
/// As [`Command::decode`].
#[must_use]
pub fn keys_of_encoded(command: &[u8]) -> Vec<Vec<u8>> {
    Command::decode(command)
        .keys()
        .map(<[u8]>::to_vec)
        .collect()
}

#[derive(Clone, Default, Debug)]
pub struct KeysOf<'a> {
    args: Args<'a>,
    next: usize,
    end: usize,
    step: usize,
    /// The keys that are not at fixed positions, in reverse order.
    listed: Vec<&'a [u8]>,
}

impl<'a> KeysOf<'a> {
    /// Returns the slot of the first key, or slot 0 if there is no key.
    #[must_use]
    pub fn first_slot(mut self) -> Slot {
        self.next().map(slot_of).unwrap_or_default()
    }

    #[inline(always)]
    fn new(keys: &Keys, args: Args<'a>, name: i32) -> Self {
        Self::with(keys, args, name, false)
    }

    #[inline(always)]
    fn with(keys: &Keys, args: Args<'a>, name: i32, keeps_data: bool) -> Self {
        let (mut next, mut end, mut step) = range_of(*keys, args.len(), name);
        let listed = match *keys {
            Keys::Range { .. } => Vec::new(),
            // These keys are a range too, since none is overlong.
            Keys::Counted {
                at,
                has_target: false,
                step: distance,
            } if args.payload_bytes() <= KEY_BYTES_MAX => {
                let keys = counted_at(at - name as usize, distance, args.len(), |at| args.get(at));
                let keys = keys.unwrap_or_default();
                (next, end, step) = (keys.start, keys.end, distance);
                Vec::new()
            }
            _ => Self::listed(*keys, args, name, keeps_data),
        };
        Self {
            args,
            next,
            end,
            step,
            listed,
        }
    }

    #[inline(never)]
    fn listed(keys: Keys, args: Args<'a>, name: i32, keeps_data: bool) -> Vec<&'a [u8]> {
        let mut listed = match keys {
            Keys::Transaction if name == 0 => transaction::keys_of_request(args),
            Keys::Transaction => transaction::keys_of_logged(args),
            Keys::Burst if name == 0 => burst::keys_of_request(args),
            Keys::Burst => burst::keys_of_logged(args),
            Keys::Counted { .. } | Keys::Storing { .. } | Keys::Streams { .. } => {
                let positions = variable_positions(keys, args.len(), name, |at| args.get(at));
                positions.map(|at| args.get(at)).collect()
            }
            _ => Vec::new(),
        };
        listed.retain(|arg| keeps_data || !is_overlong(arg));
        listed.reverse();
        listed
    }
}

impl<'a> Iterator for KeysOf<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let at = self.next;
        if at >= self.end {
            return self.listed.pop();
        }
        self.next += self.step;
        Some(self.args.get(at))
    }
}
