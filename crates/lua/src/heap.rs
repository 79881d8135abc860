//! Where the tables and functions of a script are.
//!
//! There is no collector of garbage. What a script makes stays until it ends and then goes all at once; how
//! much it may make is limited. So cycles cost nothing, and no script depends on when something is freed.

use std::sync::Arc;

use crate::code::Code;
use crate::table::{Secret, Table};
use crate::value::{ClosureId, Native, SharedId, TableId, Value};

/// What a table or a function takes at least, in bytes.
const THING_BYTES: usize = 160;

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
    secret: Secret,
    tables: Vec<Table>,
    closures: Vec<Closure>,
    shared: Vec<Value>,
    /// The metatable of strings.
    pub(crate) text_metatable: Option<TableId>,
    /// How many bytes a script has asked for so far, freed ones included.
    pub(crate) taken: usize,
    /// How many tables and functions it has made, and how often it has put something into a table.
    pub(crate) things: u64,
}

/// How many things there is room for when a script has ended.
const KEPT_MAX: usize = 1000;

fn free_to<T>(things: &mut Vec<T>, len: usize) {
    things.truncate(len);
    things.shrink_to(KEPT_MAX);
}

/// How much of a heap was there before a script.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    tables: usize,
    closures: usize,
    shared: usize,
}

impl Heap {
    pub(crate) fn new(secret: Secret) -> Self {
        Self {
            secret,
            tables: Vec::new(),
            closures: Vec::new(),
            shared: Vec::new(),
            text_metatable: None,
            taken: 0,
            things: 0,
        }
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark {
            tables: self.tables.len(),
            closures: self.closures.len(),
            shared: self.shared.len(),
        }
    }

    /// Frees what was made since then.
    pub(crate) fn free_to(&mut self, mark: Mark) {
        free_to(&mut self.tables, mark.tables);
        free_to(&mut self.closures, mark.closures);
        free_to(&mut self.shared, mark.shared);
        self.taken = 0;
        self.things = 0;
    }

    /// Counts bytes that are asked for. The host does so for what it makes.
    pub fn take(&mut self, bytes: usize) {
        self.taken = self.taken.saturating_add(bytes);
    }

    /// Counts something that is made, and its bytes.
    fn make(&mut self, bytes: usize) {
        self.things += 1;
        self.take(bytes);
    }

    /// An empty table.
    pub fn new_table(&mut self) -> TableId {
        self.make(THING_BYTES);
        self.tables.push(Table::new(self.secret));
        TableId((self.tables.len() - 1) as u32)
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
        self.set(id, &name.into(), value);
        Value::Table(id)
    }

    /// A table.
    ///
    /// # Panics
    /// If it is none of this heap.
    #[must_use]
    pub fn table(&self, id: TableId) -> &Table {
        &self.tables[id.0 as usize]
    }

    pub(crate) fn table_mut(&mut self, id: TableId) -> &mut Table {
        &mut self.tables[id.0 as usize]
    }

    /// Puts a value under a key, whatever the table says to that. Says whether the key could be one.
    pub fn set(&mut self, id: TableId, key: &Value, value: Value) -> bool {
        self.make(size_of::<Value>());
        self.table_mut(id).set(key, value)
    }

    /// Puts a value behind the last one of a list.
    pub fn push(&mut self, id: TableId, value: Value) {
        self.make(size_of::<Value>());
        self.table_mut(id).push(value);
    }

    pub(crate) fn new_closure(&mut self, closure: Closure) -> Value {
        self.make(THING_BYTES);
        self.closures.push(closure);
        Value::Closure(ClosureId((self.closures.len() - 1) as u32))
    }

    pub(crate) fn closure(&self, id: ClosureId) -> &Closure {
        &self.closures[id.0 as usize]
    }

    pub(crate) fn new_shared(&mut self, value: Value) -> Value {
        self.make(size_of::<Value>());
        self.shared.push(value);
        Value::Shared(SharedId((self.shared.len() - 1) as u32))
    }

    pub(crate) fn shared(&self, id: SharedId) -> &Value {
        &self.shared[id.0 as usize]
    }

    pub(crate) fn shared_mut(&mut self, id: SharedId) -> &mut Value {
        &mut self.shared[id.0 as usize]
    }
}
