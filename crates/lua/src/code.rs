//! A compiled function: instructions for a stack machine.
//!
//! A call has *slots* on the stack: first its local variables, then temporary values. The compiler knows how
//! many temporary values there are at each instruction. The exception is a list that ends with a call or with
//! `...`: the next instruction takes such a list by its first slot.

use std::sync::Arc;

use crate::syntax::{Arithmetic, Binding, Comparison};
use crate::value::{Text, Value};

/// A compiled function, or a whole script.
#[derive(Default, Debug)]
pub(crate) struct Code {
    /// The number of parameters, which are the first local variables.
    pub(crate) parameters: usize,
    /// True if the function takes variable arguments (`...`).
    pub(crate) is_open: bool,
    /// For each local variable, whether an inner function captures it as an upvalue.
    pub(crate) is_shared: Vec<bool>,
    /// For each upvalue, where the enclosing function has that variable.
    pub(crate) shares: Vec<Binding>,
    /// The nesting depth of the function's expressions and blocks.
    pub(crate) levels: u32,
    /// The instructions. The last one is always a return.
    pub(crate) instructions: Vec<Instruction>,
    pub(crate) constants: Vec<Value>,
    pub(crate) functions: Vec<Arc<Code>>,
    /// The names of operands for error messages, sorted by instruction and operand.
    pub(crate) names: Vec<Name>,
    /// For each call whose result is used: the called field's name and the first argument, if they are
    /// literals.
    pub(crate) used_calls: Vec<[Option<Text>; 2]>,
}

#[derive(Debug)]
pub(crate) struct Instruction {
    /// The cost that is charged to the script's work limit before the instruction runs.
    pub(crate) units: u32,
    /// The source line for the instruction's errors, if it can fail.
    pub(crate) line: u32,
    pub(crate) action: Action,
}

/// A stack index, relative to a call's first local variable.
pub(crate) type Slot = u32;

pub(crate) type Address = u32;

/// Where an instruction finds an operand.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    /// The operand is in this slot, and stays there.
    Kept(Slot),
    /// The operand is a temporary near the top of the stack, and the instruction pops it.
    Temporary(Slot),
    Constant(u32),
}

/// Where an instruction puts its result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    Top,
    /// A local variable that is not captured as an upvalue.
    Local(u16),
}

/// Which results of a call stay on the stack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    None,
    One,
    All,
    /// All results, and this is a tail call: a called Lua function replaces its caller's frame.
    Tail,
}

/// The operation of an instruction. A result without a target is pushed onto the stack.
// An explicit tag is faster to read than one that is packed into an operand's tag.
#[derive(Debug)]
#[repr(u8)]
pub(crate) enum Action {
    /// Does nothing but charge the script for the work of the code just before a jump target. The instruction
    /// at the target cannot carry that charge, since jumps to it skip that code.
    Nothing,
    /// Stops the script if it has exceeded a limit.
    Check,
    Move(Source, Target),
    /// Drops values or pushes nils until the frame has this many slots.
    Resize(Slot),
    /// Declares a local variable that is captured as an upvalue.
    Share(u16, Source),
    Shared(Binding),
    SetShared(Binding, Source),
    /// Pushes the global variable whose name is this constant.
    Global(u32),
    SetGlobal(u32, Source),
    /// Pushes all of `...`.
    Rest,
    FirstOfRest,
    /// Creates a closure of the inner function with this index.
    Closure(u32),
    NewTable,
    /// Sets `table[key] = value` in a table constructor. The new table is on the stack below both operands.
    Field(Source, Source),
    /// Moves the values above this stack slot into the array part of the new table in that slot.
    Fill(Slot),
    /// Reads `table[key]`.
    Get(Source, Source, Target),
    /// Sets `table[key] = value`.
    Put(Source, Source, Source),
    /// For `a:b()`: pushes the method, and then the object `a`. The number is the constant with the name `b`.
    Method(Source, u32),
    Not(Source),
    Negate(Source),
    Length(Source),
    Compute(Arithmetic, Source, Source, Target),
    Compare(Comparison, Source, Source),
    /// Concatenates the values from this stack slot to the top of the stack.
    Join(Slot),
    Jump(Address),
    JumpUnless(Source, Address),
    JumpUnlessCompared(Comparison, Source, Source, Address),
    /// For `and` and `or`: jumps if the top value's truthiness equals the flag. Otherwise pops that value.
    Decide(bool, Address),
    /// Converts the top value to a number for a numeric `for`. The text is the operand's name in errors.
    ToNumber(&'static str),
    /// Numeric `for`: jumps to the body unless the loop is done. Counter, limit and step are atop the stack.
    Count {
        is_first: bool,
        variable: u16,
        body: Address,
    },
    /// Generic `for`: calls the iterator, and jumps to the body unless the result is nil. The fields are the
    /// first loop variable, the number of variables, and the body's address.
    Each(u16, u16, Address),
    /// Calls the function in this stack slot. The later slots are its arguments. The flag marks `a:b()`.
    Call(Slot, Wanted, bool),
    /// Returns the values from this stack slot to the top of the stack.
    Return(Slot),
}

/// The source name of an instruction's operand, for error messages.
#[derive(Debug)]
pub(crate) struct Name {
    pub(crate) address: Address,
    pub(crate) operand: u16,
    pub(crate) kind: Kind,
    pub(crate) text: Text,
}

/// The kind of variable or field that a [`Name`] refers to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Local,
    Shared,
    Global,
    Field,
    Method,
}

impl Code {
    /// Returns the description of an instruction's operand for error messages, such as `local 'x'`.
    pub(crate) fn name_of(&self, address: usize, operand: usize) -> Option<String> {
        let index = |name: &Name| (name.address as usize, usize::from(name.operand));
        let found = self.names.binary_search_by_key(&(address, operand), index);
        let name = &self.names[found.ok()?];
        let kind = match name.kind {
            Kind::Local => "local",
            Kind::Shared => "upvalue",
            Kind::Global => "global",
            Kind::Field => "field",
            Kind::Method => "method",
        };
        Some(format!("{kind} '{}'", String::from_utf8_lossy(&name.text)))
    }
}
