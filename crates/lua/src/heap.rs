//! The heap, which holds the tables and functions of a script.
//!
//! All of them are freed when the script ends. Before that, [`crate::collector`] may free some.

use std::sync::Arc;

use crate::arena::Arena;
use crate::code::Code;
use crate::table::{Secret, Table};
use crate::value::{ClosureId, Native, SharedId, TableId, Value};

/// The least memory that is counted for a table or a function, in bytes.
pub(crate) const THING_BYTES: usize = 160;

/// A function with its captured state.
#[derive(Clone, Debug)]
pub(crate) enum Closure {
    /// A Lua function, with its upvalues.
    Function(Arc<Code>, Arc<[SharedId]>),
    /// A native function, with its first argument bound.
    Bound(Native, Value),
}

#[derive(Debug)]
pub struct Heap {
    pub(crate) secret: Secret,
    pub(crate) tables: Arena<Table>,
    pub(crate) closures: Arena<Closure>,
    pub(crate) shared: Arena<Value>,
    pub(crate) text_metatable: Option<TableId>,
    /// The bytes that survived the last collection, plus all that were allocated since.
    pub(crate) taken: usize,
    /// The allocation count: the tables and functions created, plus the insertions into tables.
    pub(crate) things: u64,
}

impl Heap {
    pub(crate) fn new(secret: Secret) -> Self {
        Self {
            secret,
            tables: Arena::new(),
            closures: Arena::new(),
            shared: Arena::new(),
            text_metatable: None,
            taken: 0,
            things: 0,
        }
    }

    /// Makes all current objects permanent, so that they outlive every script.
    pub(crate) fn make_permanent(&mut self) {
        self.tables.make_permanent();
        self.closures.make_permanent();
        self.shared.make_permanent();
        self.reset();
    }

    /// Frees everything that a script has created.
    pub(crate) fn reset(&mut self) {
        self.tables.reset();
        self.closures.reset();
        self.shared.reset();
        (self.taken, self.things) = (0, 0);
    }

    /// Counts an allocation of `bytes`. The host calls this for the values that it creates.
    pub fn take(&mut self, bytes: usize) {
        self.taken = self.taken.saturating_add(bytes);
    }

    /// Returns the bytes of all values, including those that no collection has freed yet.
    #[must_use]
    pub fn taken(&self) -> usize {
        self.taken
    }

    /// Counts a new object and its bytes.
    fn make(&mut self, bytes: usize) {
        self.things += 1;
        self.take(bytes);
    }

    pub fn new_table(&mut self) -> TableId {
        self.make(THING_BYTES);
        TableId(self.tables.add(Table::new(self.secret), self.things))
    }

    /// Creates a table with `values` at the indexes 1, 2, 3 and so on.
    pub fn new_list(&mut self, values: impl IntoIterator<Item = Value>) -> Value {
        let id = self.new_table();
        for value in values {
            self.push(id, value);
        }
        Value::Table(id)
    }

    pub fn new_record(&mut self, name: &str, value: Value) -> Value {
        let id = self.new_table();
        self.set_text(id, name, value);
        Value::Table(id)
    }

    /// Returns the table with this id.
    ///
    /// # Panics
    /// If the id is not from this heap.
    #[must_use]
    pub fn table(&self, id: TableId) -> &Table {
        &self.tables[id.0]
    }

    pub(crate) fn table_mut(&mut self, id: TableId) -> &mut Table {
        &mut self.tables[id.0]
    }

    /// Sets a key, ignoring the metatable and the read-only flag. Returns false if the key is nil or NaN.
    pub fn set(&mut self, id: TableId, key: &Value, value: Value) -> bool {
        self.make(size_of::<Value>());
        self.table_mut(id).set(key, value)
    }

    pub(crate) fn set_text(&mut self, id: TableId, name: &str, value: Value) {
        self.make(size_of::<Value>());
        self.table_mut(id).set_text(name, value);
    }

    pub fn push(&mut self, id: TableId, value: Value) {
        self.make(size_of::<Value>());
        self.table_mut(id).push(value);
    }

    pub(crate) fn new_closure(&mut self, closure: Closure) -> Value {
        self.make(THING_BYTES);
        Value::Closure(ClosureId(self.closures.add(closure, self.things)))
    }

    pub(crate) fn closure(&self, id: ClosureId) -> &Closure {
        &self.closures[id.0]
    }

    pub(crate) fn new_shared(&mut self, value: Value) -> Value {
        self.make(size_of::<Value>());
        Value::Shared(SharedId(self.shared.add(value, self.things)))
    }

    pub(crate) fn shared(&self, id: SharedId) -> &Value {
        &self.shared[id.0]
    }

    pub(crate) fn shared_mut(&mut self, id: SharedId) -> &mut Value {
        &mut self.shared[id.0]
    }
}
