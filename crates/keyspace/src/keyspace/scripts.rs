//! What scripts keep beside a keyspace. None of it is a part of the state.
//!
//! An interpreter is costly to make and depends on the keyspace's secret, so it lives as long as the
//! keyspace. The keyspace only stores it and does not know its type: this crate knows no language.
//!
//! The commands that scripts call are noted while a client watches with MONITOR. Only some replicas note
//! them, so noting never counts as work: a script must be stopped at the same step everywhere.

use std::any::Any;
use std::cell::{Cell, RefCell};

use kvorum_resp::Args;

use super::Keyspace;
use crate::limits::NOTED_CALLS_BYTES_MAX;

/// A command that a script called: the database, and the arguments as the script gave them, the name first.
pub type ScriptCall = (u8, Vec<Vec<u8>>);

/// In cells, since read-only scripts have only a shared reference to the keyspace.
#[derive(Default, Debug)]
pub(crate) struct Scripts {
    /// Absent before the first script, and while one runs.
    interpreter: RefCell<Option<Box<dyn Any + Send>>>,
    is_running: Cell<bool>,
    /// Present while calls are noted.
    noted: Option<RefCell<NotedCalls>>,
}

#[derive(Default, Debug)]
struct NotedCalls {
    calls: Vec<ScriptCall>,
    /// What `calls` takes: at most [`NOTED_CALLS_BYTES_MAX`].
    bytes: usize,
}

impl Scripts {
    pub(crate) fn noted_len(&self) -> usize {
        self.noted
            .as_ref()
            .map_or(0, |noted| noted.borrow().calls.len())
    }

    /// Forgets the calls of a step that was taken back.
    pub(crate) fn forget_from(&self, len: usize) {
        if let Some(noted) = &self.noted {
            noted.borrow_mut().calls.truncate(len);
        }
    }
}

impl Keyspace {
    /// Begins a script. Returns the interpreter that [`Keyspace::end_script`] was given last, or a new one.
    pub fn begin_script<T: Any + Default>(&self) -> Box<T> {
        self.local.scripts.is_running.set(true);
        let kept = self.local.scripts.interpreter.take();
        kept.and_then(|kept| kept.downcast().ok())
            .unwrap_or_default()
    }

    /// Whether a script has called the running command.
    pub fn is_in_script(&self) -> bool {
        self.local.scripts.is_running.get()
    }

    /// Ends a script, and keeps its interpreter for the next one.
    pub fn end_script(&self, interpreter: Box<dyn Any + Send>) {
        self.local.scripts.is_running.set(false);
        self.local.scripts.interpreter.replace(Some(interpreter));
    }

    /// Ends a read-only script that has panicked, if there is one. Its interpreter is gone.
    pub fn abandon_script(&self) {
        self.local.scripts.is_running.set(false);
    }

    /// Starts noting the calls of scripts, or stops and drops them.
    pub fn note_calls(&mut self, is_wanted: bool) {
        if self.local.scripts.noted.is_some() != is_wanted {
            self.local.scripts.noted = is_wanted.then(RefCell::default);
        }
    }

    /// Notes a call of the running script, if calls are noted and there is room.
    pub fn note_call(&self, database: u8, args: Args<'_>) {
        let Some(noted) = &self.local.scripts.noted else {
            return;
        };
        let mut noted = noted.borrow_mut();
        let bytes =
            size_of::<ScriptCall>() + args.len() * size_of::<Vec<u8>>() + args.payload_bytes();
        if noted.bytes + bytes <= NOTED_CALLS_BYTES_MAX {
            noted.bytes += bytes;
            let args = args.iter().map(<[u8]>::to_vec).collect();
            noted.calls.push((database, args));
        }
    }

    /// The calls that were noted since the last time, in order.
    pub fn take_calls(&self) -> Vec<ScriptCall> {
        let noted = self.local.scripts.noted.as_ref();
        noted.map_or_else(Vec::new, |noted| noted.take().calls)
    }
}
