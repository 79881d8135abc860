//! Writes the difference between two versions of a key as plain Redis commands.
//!
//! Each type has a function for its values. The function may stop at any command when the page is full, and
//! is called again for the next page. So it is a fixed sequence of [`Steps`], which skips the finished ones.
//!
//! A backup omits what has expired, while a view stores that until it is removed. So a consumer of the
//! commands may or may not have a key or a field that had expired in the old view, and no command relies on
//! either.

use kvorum_base::UnixMillis;
use kvorum_base::name::parts_of;
use kvorum_keyspace::collection::{CollectionRef, Comparison, Element, Pair};
use kvorum_keyspace::{Locator, PinnedItem, StoredKey, ValueRef};
use kvorum_resp::ArgsBuf;
use kvorum_resp::request::put_args;

use super::rdb::PartPosition;
use super::{CollectionType, strings};
use crate::limits::{PAGE_BYTES, PAGE_KEYS};

/// The most elements that one page of a diff examines. A changed key counts as several elements, to pay for
/// looking it up.
const PAGE_ELEMENTS: u64 = 2 * PAGE_KEYS;
const ELEMENTS_PER_KEY: u64 = 8;
/// A generated command takes no further element once it has this many arguments.
const COMMAND_ARGS: usize = 512;
/// A flag in `PartPosition::step`: the diff has deleted the key, and is now writing its whole value.
const REWRITING: u64 = 1 << 62;

/// Why the diff of a value stopped early.
pub(crate) enum Stop {
    /// The page of generated commands is full; the next page resumes the diff.
    Full,
    /// The key must be deleted and written whole: either no commands can express the difference, or they
    /// would cost more than writing the value. Never returned for an empty old value.
    Rewrite,
}

pub(crate) type Flow = Result<(), Stop>;

/// The old and the new version of a collection. The old one is empty for a new key.
#[derive(Clone, Copy)]
pub(crate) struct Versions<'a> {
    pub(crate) old: CollectionRef<'a>,
    pub(crate) new: CollectionRef<'a>,
}

/// The state of a key at the server that replays the diff, before it does so.
#[derive(Clone, Copy)]
pub(crate) enum Before<'a> {
    Absent,
    Unknown,
    Known(StoredKey<'a>),
}

/// The progress of the diff within one key, so that the next page can resume it.
pub(crate) struct Steps {
    position: PartPosition,
    /// The number of the next stage ([`Self::run`] call) of this key's diff. Finished stages are skipped.
    next: u64,
}

/// One page of the Redis commands that turn an older snapshot into a newer one, as it is being filled.
pub(crate) struct Changes<'a> {
    pub(crate) locator: &'a Locator,
    /// The newer snapshot.
    pub(crate) view: &'a PinnedItem,
    pub(crate) old_clock: UnixMillis,
    deletes: Commands,
    writes: Commands,
    name: Vec<u8>,
    /// The last command, while further elements can still be appended to it.
    open: ArgsBuf,
    examined: u64,
}

#[derive(Default)]
struct Commands {
    bytes: Vec<u8>,
    database: Option<u8>,
}

impl Steps {
    /// Runs the next stage of a key's diff, unless an earlier page of the diff has finished it. `step` gets
    /// two counters, initially zero, in which it saves its progress so that the next page can resume.
    pub(crate) fn run(&mut self, step: impl FnOnce(&mut (u64, u64)) -> Flow) -> Flow {
        self.next += 1;
        if self.position.step < self.next {
            step(&mut self.position.within)?;
            (self.position.step, self.position.within) = (self.next, (0, 0));
        }
        Ok(())
    }

    /// Runs a stage of the diff that writes one [command](Changes::command).
    pub(crate) fn command(&mut self, out: &mut Changes<'_>, verb: &str, args: &[&[u8]]) -> Flow {
        self.run(|_| out.visit().map(|()| out.command(verb, args)))
    }

    /// Runs a stage of the diff that compares the old and new version of a sorted collection. It calls `each`
    /// with the elements that may differ.
    pub(crate) fn compare<'a>(
        &mut self,
        versions: Versions<'a>,
        out: &mut Changes<'_>,
        each: impl Fn(Pair<Element<'a>>, &mut Changes<'_>),
    ) -> Flow {
        let Versions { old, new } = versions;
        let comparison = Comparison::new(old.row(), new.row());
        self.run(|done| {
            comparison.pairs(0..old.len(), 0..new.len(), done, |pair| {
                out.visit().map(|()| each(pair, out))
            })
        })
    }
}

impl<'a> Changes<'a> {
    pub(crate) fn new(locator: &'a Locator, view: &'a PinnedItem) -> Self {
        Self {
            locator,
            view,
            old_clock: UnixMillis::ZERO,
            deletes: Commands::default(),
            writes: Commands::default(),
            name: Vec::new(),
            open: ArgsBuf::default(),
            examined: 0,
        }
    }

    /// Charges the page of the diff for examining one more key. Fails if the page is full.
    pub(crate) fn begin_key(&mut self) -> Result<(), Option<PartPosition>> {
        self.count(ELEMENTS_PER_KEY);
        self.visit().map_err(|_| None)
    }

    pub(crate) fn delete(&mut self, name: &[u8]) {
        let (database, key) = parts_of(name);
        self.deletes.put(database, &[b"DEL", key]);
    }

    /// Writes the Redis commands that change a key from its old state `before` to its new state `key`,
    /// resuming at `begun`. If the output page fills up, `Err` holds the position in the value at which to
    /// resume.
    pub(crate) fn put(
        &mut self,
        before: Before<'_>,
        key: StoredKey<'_>,
        begun: Option<PartPosition>,
    ) -> Result<(), Option<PartPosition>> {
        let is_alive = !key.is_expired_at(self.view.taken);
        let old = match before {
            Before::Known(old) if is_alive && !old.is_expired_at(self.old_clock) => {
                Some(old).filter(|old| old.value().type_number() == key.value().type_number())
            }
            _ => None,
        };
        if begun.is_none() {
            self.begin_key()?;
            if old.is_none() && !matches!(before, Before::Absent) {
                self.delete(key.name());
            }
        }
        if !is_alive {
            return Ok(());
        }
        key.name().clone_into(&mut self.name);
        let mut position = begun.unwrap_or_default();
        loop {
            let next = position.step & REWRITING;
            let mut steps = Steps { position, next };
            let flow = self.put_value(old.filter(|_| next == 0), key, &mut steps);
            self.close_command();
            match flow {
                Err(Stop::Full) => return Err(Some(steps.position)),
                Err(Stop::Rewrite) if next == 0 => self.command("DEL", &[]),
                _ => return Ok(()),
            }
            (position.step, position.within) = (REWRITING, (0, 0));
        }
    }

    fn put_value(
        &mut self,
        old: Option<StoredKey<'_>>,
        key: StoredKey<'_>,
        steps: &mut Steps,
    ) -> Flow {
        let (old_value, old_expiry) = (old.map(StoredKey::value), old.and_then(StoredKey::expiry));
        let expiry = match (old_value, key.value()) {
            (Some(ValueRef::String(old)), ValueRef::String(new)) => {
                strings::changes(Some((old, old_expiry)), new, key.expiry(), steps, self)?
            }
            (_, ValueRef::String(new)) => strings::changes(None, new, key.expiry(), steps, self)?,
            (old, ValueRef::Collection(new)) => {
                let old = match old {
                    Some(ValueRef::Collection(old)) => old,
                    _ => CollectionRef::empty(new.kind()),
                };
                (CollectionType::of(new).changes)(Versions { old, new }, steps, self)?;
                // If the key should have a TTL, always set it again. The commands above may briefly empty the
                // collection, which deletes the key and its TTL.
                old_expiry.filter(|_| key.expiry().is_none())
            }
        };
        match key.expiry() {
            wanted if wanted == expiry => {}
            Some(wanted) => self.command("PEXPIREAT", &[&digits(wanted.get())]),
            None => self.command("PERSIST", &[]),
        }
        Ok(())
    }

    pub(crate) fn count(&mut self, elements: u64) {
        self.examined += elements;
    }

    /// Counts one examined element. Fails with `Stop::Full` if this page of the diff has reached its limits.
    pub(crate) fn visit(&mut self) -> Flow {
        self.count(1);
        let bytes = self.deletes.bytes.len()
            + self.writes.bytes.len()
            + self.open.as_args().payload_bytes();
        match bytes < PAGE_BYTES && self.examined < PAGE_ELEMENTS {
            true => Ok(()),
            false => Err(Stop::Full),
        }
    }

    /// Writes a command on the current key. `verb` is the command name, with any subcommand.
    pub(crate) fn command(&mut self, verb: &str, args: &[&[u8]]) {
        self.close_command();
        self.element(verb, args);
        self.close_command();
    }

    /// Appends an element to the last generated command if its name is `verb`. Otherwise starts a new one.
    pub(crate) fn element(&mut self, verb: &str, args: &[&[u8]]) {
        let open = self.open.as_args();
        if open.iter().next() != Some(verb.as_bytes()) || open.len() >= COMMAND_ARGS {
            self.close_command();
            verb.split(' ')
                .for_each(|arg| self.open.push(arg.as_bytes()));
            self.open.push(parts_of(&self.name).1);
        }
        args.iter().for_each(|arg| self.open.push(arg));
    }

    fn close_command(&mut self) {
        if !self.open.as_args().is_empty() {
            let args = Vec::from_iter(self.open.as_args().iter());
            self.writes.put(parts_of(&self.name).0, &args);
            self.open.clear();
        }
    }

    pub(crate) fn finish(self) -> [Vec<u8>; 2] {
        [self.deletes.bytes, self.writes.bytes]
    }
}

impl Commands {
    fn put(&mut self, database: u8, args: &[&[u8]]) {
        if self.database.replace(database) != Some(database) {
            put_args(&mut self.bytes, &[b"SELECT", &digits(database.into())]);
        }
        put_args(&mut self.bytes, args);
    }
}

pub(crate) fn digits(number: u64) -> Vec<u8> {
    number.to_string().into_bytes()
}

/// Returns true if both versions of a hash or set are small, and so kept in insertion order. Fails with
/// `Stop::Rewrite` if only one is small, since they then cannot be compared.
pub(crate) fn are_listed(versions: Versions<'_>) -> Result<bool, Stop> {
    let Versions { old, new } = versions;
    match old.is_empty() || old.is_listed() == new.is_listed() {
        true => Ok(!old.is_empty() && old.is_listed()),
        false => Err(Stop::Rewrite),
    }
}
