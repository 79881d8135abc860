//! A function as instructions for a machine with a stack.
//!
//! A call has *slots* on the stack: first its local variables, then temporary values. The compiler knows how
//! many temporary values there are at each instruction. The exception is a list that ends with a call or with
//! `...`: the next instruction takes such a list by its first slot.

use std::sync::Arc;

use crate::syntax::{Arithmetic, Binding, Comparison};
use crate::value::{Text, Value};

/// A function, or a script as a whole.
#[derive(Default, Debug)]
pub(crate) struct Code {
    /// How many of the first variables are parameters.
    pub(crate) parameters: usize,
    /// Whether it takes more arguments than those (`...`).
    pub(crate) is_open: bool,
    /// For each local variable, whether functions inside share it.
    pub(crate) is_shared: Vec<bool>,
    /// Where the function around it has the variables that it shares.
    pub(crate) shares: Vec<Binding>,
    /// How deep its expressions and blocks lie in each other.
    pub(crate) levels: u32,
    /// The last one returns.
    pub(crate) instructions: Vec<Instruction>,
    pub(crate) constants: Vec<Value>,
    pub(crate) functions: Vec<Arc<Code>>,
    /// In the order of instructions and operands.
    pub(crate) names: Vec<Name>,
}

#[derive(Debug)]
pub(crate) struct Instruction {
    /// The work that is counted before it runs.
    pub(crate) units: u32,
    /// The line for its errors, if it has any.
    pub(crate) line: u32,
    pub(crate) action: Action,
}

/// A place on the stack, counted from a call's first local variable.
pub(crate) type Slot = u32;

/// The number of an instruction.
pub(crate) type Address = u32;

/// Where an instruction finds an operand.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    /// It stays there.
    Kept(Slot),
    /// It is among the last on the stack, and the instruction takes it off.
    Temporary(Slot),
    Constant(u32),
}

/// Where an instruction puts its result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    Top,
    /// A variable that no functions share.
    Local(u16),
}

/// Which results of a call stay on the stack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    None,
    One,
    All,
    /// All, to return them: a function of the script takes the place of its caller.
    Tail,
}

/// What an instruction does. A result without a target goes on top of the stack.
// A tag of its own is read faster than one that hides in an operand's.
#[derive(Debug)]
#[repr(u8)]
pub(crate) enum Action {
    /// Carries work that only one of the ways to the next instruction has.
    Nothing,
    /// Ends the script if it is beyond a limit.
    Check,
    Move(Source, Target),
    /// Drops values or adds nils, until the call has so many slots.
    Resize(Slot),
    /// Begins a variable that functions share.
    Share(u16, Source),
    Shared(Binding),
    SetShared(Binding, Source),
    /// By the constant that is its name.
    Global(u32),
    SetGlobal(u32, Source),
    /// All of `...`.
    Rest,
    FirstOfRest,
    /// Makes one of the functions inside.
    Closure(u32),
    NewTable,
    /// Puts a key and a value into the new table below them.
    Field(Source, Source),
    /// Moves all values behind the new table in this slot into its list.
    Fill(Slot),
    /// Table and key.
    Get(Source, Source, Target),
    /// Table, key and value.
    Put(Source, Source, Source),
    /// Gives an object's function that this constant names, and the object.
    Method(Source, u32),
    Not(Source),
    Negate(Source),
    Length(Source),
    Compute(Arithmetic, Source, Source, Target),
    Compare(Comparison, Source, Source),
    /// Joins all values from this slot on.
    Join(Slot),
    Jump(Address),
    JumpUnless(Source, Address),
    JumpUnlessCompared(Comparison, Source, Source, Address),
    /// Jumps if the last value has this truth, and drops it if not: `and`, `or`.
    Decide(bool, Address),
    /// Makes a number of the last value, which is this part of a `for`.
    ToNumber(&'static str),
    /// Jumps to the body if the last three values (counter, limit, step) allow another round.
    Count {
        is_first: bool,
        variable: u16,
        body: Address,
    },
    /// The same for a function, its state and the last key; with the first variable and how many there are.
    Each(u16, u16, Address),
    /// Calls the function in this slot with all values behind it, and says whether a colon found it.
    Call(Slot, Wanted, bool),
    /// Returns all values from this slot on.
    Return(Slot),
}

/// What errors call an operand of an instruction.
#[derive(Debug)]
pub(crate) struct Name {
    pub(crate) address: Address,
    pub(crate) operand: u16,
    pub(crate) kind: Kind,
    pub(crate) text: Text,
}

/// What a name is the name of.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Local,
    Shared,
    Global,
    Field,
    Method,
}

impl Code {
    /// What the script calls an operand of an instruction.
    pub(crate) fn name_of(&self, address: usize, operand: usize) -> Option<String> {
        let place = |name: &Name| (name.address as usize, usize::from(name.operand));
        let found = self.names.binary_search_by_key(&(address, operand), place);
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
