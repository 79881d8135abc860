//! The garbage collector: mark and sweep, at moments that depend only on the script.
//!
//! It runs between two instructions, when the counted bytes have doubled. Then every value of the running
//! calls is on the stack. Rust may hold others, but only while it waits for a nested call ([`crate::calls`]).
//! So everything that was created before the innermost nested call began is a root too.
//!
//! Strings are reference-counted and free themselves. The collector only counts how many bytes remain. Sizes
//! are constants, since replicas must agree on them whichever compiler built them.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::code::Code;
use crate::heap::{Closure, Heap, THING_BYTES};
use crate::run::Run;
use crate::table::Table;
use crate::value::{ClosureId, Native, SharedId, TableId, Value};

/// The fewest bytes that a script allocates between two collections. Most scripts never get that far.
const GROWTH_BYTES_MIN: usize = 8 << 20;

/// The memory that is counted for a value or an instruction.
const SLOT_BYTES: usize = 24;

/// A string of at least this length counts once towards memory use. A shorter one counts once per reference.
const SHARED_TEXT_BYTES_MIN: usize = 256;

/// The cost of tracing a value or sweeping a slot, in work units of about a nanosecond.
const VISIT_UNITS: u64 = 10;

/// The garbage collector's state for the innermost call from Rust into Lua. All objects that are older than
/// that call count as roots.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope {
    /// The heap's allocation count and size when this call from Rust into Lua began.
    things: u64,
    bytes: usize,
    /// The heap size at which the next collection is due.
    due_bytes: usize,
}

impl Scope {
    /// The garbage collector's state when collection is disabled.
    pub(crate) const NEVER: Self = Self {
        things: u64::MAX,
        bytes: 0,
        due_bytes: usize::MAX,
    };
}

impl Run<'_> {
    /// Returns fresh collector state for a call from Rust into Lua. A call that allocates little never
    /// collects.
    pub(crate) fn new_scope(&self) -> Scope {
        match self.limits.collects {
            true => Scope {
                things: self.heap.things,
                bytes: self.heap.taken,
                due_bytes: self.due_bytes(),
            },
            false => Scope::NEVER,
        }
    }

    fn due_bytes(&self) -> usize {
        let taken = self.heap.taken;
        taken
            + taken
                .max(GROWTH_BYTES_MIN)
                .min(self.limits.bytes.saturating_sub(taken) / 2)
    }

    /// Schedules a collection, because the script has requested one.
    pub(crate) fn collect_soon(&mut self) {
        if self.limits.collects {
            self.scope.due_bytes = 0;
        }
    }

    /// Collects garbage if a collection is due. Call it only between two instructions.
    #[inline]
    pub(crate) fn maybe_collect(&mut self) {
        if self.heap.taken > self.scope.due_bytes {
            self.collect();
        }
    }

    #[cold]
    fn collect(&mut self) {
        let (heap, born) = (&mut *self.heap, self.scope.things);
        let mut tracer = Tracer {
            tables: heap.tables.marks(),
            closures: heap.closures.marks(),
            shared: heap.shared.marks(),
            ..Tracer::default()
        };
        heap.tables
            .born_until(born)
            .for_each(|id| tracer.visit(&Value::Table(TableId(id))));
        heap.closures
            .born_until(born)
            .for_each(|id| tracer.visit(&Value::Closure(ClosureId(id))));
        heap.shared
            .born_until(born)
            .for_each(|id| tracer.visit(&Value::Shared(SharedId(id))));
        self.stack
            .iter()
            .chain(self.coroutines.values())
            .for_each(|value| tracer.visit(value));
        tracer.follow(heap);

        let secret = heap.secret;
        heap.tables
            .sweep(&tracer.tables, || Table::new(secret), Table::shrink);
        heap.closures.sweep(
            &tracer.closures,
            || Closure::Bound(Native::Host(0), Value::Nil),
            |_| {},
        );
        heap.shared.sweep(&tracer.shared, Value::default, |_| {});
        let places = tracer.tables.len() + tracer.closures.len() + tracer.shared.len();
        self.spent += (tracer.visits + (places + self.coroutines.len()) as u64) * VISIT_UNITS;
        let bytes = tracer.bytes + self.coroutines.bytes();
        heap.taken = match self.nested {
            1 => bytes,
            // In a nested call, Rust callers may hold strings that the collector cannot see. So assume that
            // all bytes from before the call are still in use.
            _ => heap.taken.min(self.scope.bytes + bytes),
        };
        self.scope.due_bytes = self.due_bytes();
    }
}

/// Marks the reachable objects, and sums their bytes.
#[derive(Default)]
struct Tracer {
    tables: Vec<bool>,
    closures: Vec<bool>,
    shared: Vec<bool>,
    /// Values that are marked but not traversed yet.
    pending: Vec<Value>,
    /// The addresses of the long strings and the code that are already counted.
    counted: BTreeSet<usize>,
    bytes: usize,
    visits: u64,
}

impl Tracer {
    fn visit(&mut self, value: &Value) {
        self.visits += 1;
        self.bytes += SLOT_BYTES;
        let mark = match value {
            Value::Table(id) => &mut self.tables[id.0 as usize],
            Value::Closure(id) => &mut self.closures[id.0 as usize],
            Value::Shared(id) => &mut self.shared[id.0 as usize],
            Value::Text(text)
                if text.len() < SHARED_TEXT_BYTES_MIN
                    || self.counted.insert(text.as_ptr().addr()) =>
            {
                self.bytes += text.len();
                return;
            }
            _ => return,
        };
        if !std::mem::replace(mark, true) {
            self.pending.push(value.clone());
        }
    }

    fn follow(&mut self, heap: &Heap) {
        while let Some(value) = self.pending.pop() {
            match value {
                Value::Table(id) => {
                    self.bytes += THING_BYTES;
                    heap.table(id).each_held(|value| self.visit(value));
                }
                Value::Closure(id) => self.visit_closure(heap.closure(id)),
                Value::Shared(id) => self.visit(heap.shared(id)),
                _ => unreachable!("only things of the heap are marked"),
            }
        }
    }

    fn visit_closure(&mut self, closure: &Closure) {
        self.bytes += THING_BYTES;
        match closure {
            Closure::Bound(_, value) => self.visit(value),
            Closure::Function(code, shared) => {
                shared.iter().for_each(|id| self.visit(&Value::Shared(*id)));
                self.visit_code(code);
            }
        }
    }

    fn visit_code(&mut self, code: &Arc<Code>) {
        if self.counted.insert(Arc::as_ptr(code).addr()) {
            self.bytes += THING_BYTES + 2 * SLOT_BYTES * code.instructions.len();
            code.constants
                .iter()
                .for_each(|constant| self.visit(constant));
            code.functions
                .iter()
                .for_each(|function| self.visit_code(function));
        }
    }
}
