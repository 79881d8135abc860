//! What scripts keep beside a keyspace. None of it is a part of the state.
//!
//! An interpreter is costly to make and depends on the keyspace's secret, so it lives as long as the
//! keyspace. The keyspace only stores it and does not know its type: this crate knows no language.

use std::any::Any;
use std::cell::{Cell, RefCell};

use crate::keyspace::Keyspace;

/// In cells, since read-only scripts have only a shared reference to the keyspace.
#[derive(Default, Debug)]
pub(crate) struct Scripts {
    /// Absent before the first script, and while one runs.
    interpreter: RefCell<Option<Box<dyn Any + Send>>>,
    is_running: Cell<bool>,
}

impl Keyspace {
    /// Begins a script. Returns the interpreter that [`Keyspace::end_script`] was given last, or a new one.
    pub fn begin_script<T: Any + Default>(&self) -> Box<T> {
        self.scripts.is_running.set(true);
        let kept = self.scripts.interpreter.take();
        kept.and_then(|kept| kept.downcast().ok())
            .unwrap_or_default()
    }

    /// Whether a script has called the running command.
    pub fn is_in_script(&self) -> bool {
        self.scripts.is_running.get()
    }

    /// Ends a script, and keeps its interpreter for the next one.
    pub fn end_script(&self, interpreter: Box<dyn Any + Send>) {
        self.scripts.is_running.set(false);
        self.scripts.interpreter.replace(Some(interpreter));
    }
}
