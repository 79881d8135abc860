//! Where the tables and functions of a script are.
//!
//! All of them go when the script ends. Before that, [`crate::collector`] may free some.

use std::sync::Arc;

use crate::arena::Arena;
use crate::code::Code;
use crate::table::{Secret, Table};
use crate::value::{ClosureId, Native, SharedId, TableId, Value};

/// What a table or a function takes at least, in bytes.
pub(crate) const THING_BYTES: usize = 160;

/// A function with what belongs to it.
#[derive(Clone, Debug)]
pub(crate) enum Closure {
    /// One of the script, with the variables that it shares with others.
    Function(Arc<Code>, Arc<[SharedId]>),
    /// One that is not written in Lua, with its first argument.
    Bound(Native, Value),
}

/// All tables and functions of a script.
#[derive(Debug)]
pub struct Heap {
    pub(crate) secret: Secret,
    pub(crate) tables: Arena<Table>,
    pub(crate) closures: Arena<Closure>,
    pub(crate) shared: Arena<Value>,
    /// The metatable of strings.
    pub(crate) text_metatable: Option<TableId>,
    /// The bytes that the last collection left, and all that were asked for since.
    pub(crate) taken: usize,
    /// How many tables and functions it has made, and how often it has put something into a table.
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

    /// What is here now outlives every script.
    pub(crate) fn make_permanent(&mut self) {
        self.tables.make_permanent();
        self.closures.make_permanent();
        self.shared.make_permanent();
        self.reset();
    }

    /// Frees what a script has made.
    pub(crate) fn reset(&mut self) {
        self.tables.reset();
        self.closures.reset();
        self.shared.reset();
        (self.taken, self.things) = (0, 0);
    }

    /// Counts bytes that are asked for. The host does so for what it makes.
    pub fn take(&mut self, bytes: usize) {
        self.taken = self.taken.saturating_add(bytes);
    }

    /// The bytes of all values, including those that no collection has freed yet.
    #[must_use]
    pub fn taken(&self) -> usize {
        self.taken
    }

    /// Counts something that is made, and its bytes.
    fn make(&mut self, bytes: usize) {
        self.things += 1;
        self.take(bytes);
    }

    /// An empty table.
    pub fn new_table(&mut self) -> TableId {
        self.make(THING_BYTES);
        TableId(self.tables.add(Table::new(self.secret), self.things))
    }

    /// A table with these values under 1, 2, 3 and so on.
    pub fn new_list(&mut self, values: impl IntoIterator<Item = Value>) -> Value {
        let id = self.new_table();
        for value in values {
            self.push(id, value);
        }
        Value::Table(id)
    }

    /// A table with one value under a name.
    pub fn new_record(&mut self, name: &str, value: Value) -> Value {
        let id = self.new_table();
        self.set_text(id, name, value);
        Value::Table(id)
    }

    /// A table.
    ///
    /// # Panics
    /// If it is none of this heap.
    #[must_use]
    pub fn table(&self, id: TableId) -> &Table {
        &self.tables[id.0]
    }

    pub(crate) fn table_mut(&mut self, id: TableId) -> &mut Table {
        &mut self.tables[id.0]
    }

    /// Puts a value under a key, whatever the table says to that. Says whether the key could be one.
    pub fn set(&mut self, id: TableId, key: &Value, value: Value) -> bool {
        self.make(size_of::<Value>());
        self.table_mut(id).set(key, value)
    }

    /// The same under a name.
    pub(crate) fn set_text(&mut self, id: TableId, name: &str, value: Value) {
        self.make(size_of::<Value>());
        self.table_mut(id).set_text(name, value);
    }

    /// Puts a value behind the last one of a list.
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
