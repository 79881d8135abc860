//! The keyspace with the data that this crate derives from it. No log, hash or snapshot has that data.
//!
//! - `estimates`: the last results of PFCOUNT;
//! - `indexes`: the search indexes of one replica, which follow its catalog and its writes;
//! - `prefixes`: finds the indexes that cover a key;
//! - `graphs`: decides when the indexes' vector graphs are saved and loaded;
//! - [`rows`]: the indexes' definitions and aliases in the catalog.

mod estimates;
pub(crate) mod graphs;
pub(crate) mod indexes;
mod prefixes;
pub mod rows;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;

use kvorum_lua::{Machine, Script};

use estimates::Estimates;
use indexes::Indexes;

/// The state of one shard, with its search indexes and its script interpreter.
pub type Keyspace = kvorum_keyspace::Keyspace<Derived>;

/// Holds a keyspace's search indexes and Lua interpreter. They are in cells, since reads have only a shared
/// reference. Each is moved out while in use, so that a panic drops it instead of leaving it half-updated.
#[derive(Default)]
pub struct Derived {
    indexes: RefCell<Option<Box<Indexes>>>,
    /// The Lua interpreter, cached since it is costly to create. Its tables use this keyspace's hash seed.
    interpreter: Cell<Option<Box<Interpreter>>>,
    is_in_script: Cell<bool>,
    pub(crate) estimates: Estimates,
    /// An empty keyspace, in which a pop that finds nothing is run to produce its reply.
    pub(crate) blank: Cell<Option<Box<Keyspace>>>,
}

#[derive(Default, Debug)]
pub(crate) struct Interpreter {
    /// One Lua VM for scripts and one for function libraries, each with the feature level it was built for.
    pub(crate) machines: [Option<(u32, Machine)>; 2],
    /// The parsed scripts and libraries, by text. Comparing a long text is far cheaper than hashing it.
    pub(crate) read: [BTreeMap<Box<[u8]>, Kept>; 2],
    pub(crate) buffers: CallBuffers,
}

/// The memory for a command that a script calls. It is reused, and so stays in the processor's cache.
#[derive(Default, Debug)]
pub(crate) struct CallBuffers {
    pub(crate) args: kvorum_resp::ArgsBuf,
    pub(crate) logged: Vec<u8>,
    pub(crate) reply: Vec<u8>,
}

#[derive(Clone, Debug)]
pub(crate) struct Kept {
    pub(crate) script: Script,
    /// Whether the script declares `no-writes`.
    pub(crate) only_reads: bool,
}

impl Derived {
    /// Begins a script. Returns the interpreter of the last script, or a new one.
    pub(crate) fn begin_script(&self) -> Box<Interpreter> {
        self.is_in_script.set(true);
        self.interpreter.take().unwrap_or_default()
    }

    /// Returns true if a script has called the running command.
    pub(crate) fn is_in_script(&self) -> bool {
        self.is_in_script.get()
    }

    pub(crate) fn end_script(&self, interpreter: Box<Interpreter>) {
        self.is_in_script.set(false);
        self.interpreter.set(Some(interpreter));
    }

    /// Ends the running read-only script, if any, after a panic. The panic has dropped its interpreter.
    pub(crate) fn abandon_script(&self) {
        self.is_in_script.set(false);
    }
}

impl fmt::Debug for Derived {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Derived").finish_non_exhaustive()
    }
}
