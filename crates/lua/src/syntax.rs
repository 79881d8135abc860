//! The syntax tree of a script, with each name resolved to its variable.

use crate::value::Text;

/// A function, or a script as a whole.
#[derive(Debug)]
pub(crate) struct Function {
    /// The number of parameters, which are the first local variables.
    pub(crate) parameters: usize,
    /// True if the function takes variable arguments (`...`).
    pub(crate) is_open: bool,
    /// The names of the function's local variables. Each has a slot of its own.
    pub(crate) locals: Vec<Text>,
    /// For each local variable, whether an inner function captures it as an upvalue.
    pub(crate) is_shared: Vec<bool>,
    /// The function's upvalues: the variables that it captures from enclosing functions.
    pub(crate) shares: Vec<Share>,
    pub(crate) body: Block,
    /// The nesting depth of the function's expressions and blocks.
    pub(crate) levels: u32,
}

/// An upvalue: a variable captured from an enclosing function.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Share {
    pub(crate) name: Text,
    /// The variable in the directly enclosing function: one of its locals, or one of its own upvalues.
    pub(crate) from: Binding,
}

/// A resolved variable: the index of a local, or of an upvalue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Binding {
    Local(u16),
    Shared(u16),
}

pub(crate) type Block = Vec<Statement>;

#[derive(Debug)]
pub(crate) enum Statement {
    /// A call whose results are discarded.
    Call(Expression),
    /// `local`: the index of the first variable, the number of variables, and their initializers.
    Local(u16, u16, Vec<Expression>),
    Assign(Vec<Expression>, Vec<Expression>),
    /// The `if` and `elseif` conditions with their blocks, and the `else` block.
    If(Vec<(Expression, Block)>, Block),
    While(Expression, Block),
    Repeat(Block, Expression),
    /// A numeric `for`: the variable; start, limit and step; the body; the line.
    Count(u16, Box<[Expression; 3]>, Block, u32),
    /// A generic `for`: first variable, number of variables, iterator expressions, body and line.
    Each(u16, u16, Vec<Expression>, Block, u32),
    Do(Block),
    Return(Vec<Expression>),
    Break,
    /// `local function`, which is in scope in its own body.
    Function(u16, Box<Function>),
}

#[derive(Debug)]
pub(crate) enum Expression {
    Nil,
    True,
    False,
    Number(f64),
    Text(Text),
    /// `...`: all arguments after the parameters.
    Rest,
    Variable(Binding),
    Global(Text, u32),
    Index(Box<(Expression, Expression)>, u32),
    Call(Box<Call>),
    Function(Box<Function>),
    And(Box<(Expression, Expression)>),
    Or(Box<(Expression, Expression)>),
    Not(Box<Expression>),
    Negate(Box<Expression>, u32),
    Length(Box<Expression>, u32),
    Compute(Arithmetic, Box<(Expression, Expression)>, u32),
    Compare(Comparison, Box<(Expression, Expression)>, u32),
    /// A concatenation with `..`.
    Join(Vec<Expression>, u32),
    Table(Box<Fields>),
    /// A parenthesized expression, which yields one value at most.
    Single(Box<Expression>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
    Power,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Comparison {
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) function: Expression,
    /// The method name in `value:name(...)`.
    pub(crate) method: Option<Text>,
    pub(crate) arguments: Vec<Expression>,
    pub(crate) line: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Fields {
    pub(crate) keyed: Vec<(Expression, Expression)>,
    pub(crate) listed: Vec<Expression>,
    pub(crate) line: u32,
}

impl Expression {
    /// Returns the left operand of a left-associative expression: `a + b` in `a + b + c`.
    ///
    /// The parser bounds each such chain, and the nesting of all other parts. But a chain in parentheses can
    /// begin the next one, so a tree can be tens of thousands deep on this side. Nothing may recurse along
    /// it.
    pub(crate) fn left(&self) -> Option<&Self> {
        match self {
            Self::Index(both, _)
            | Self::And(both)
            | Self::Or(both)
            | Self::Compute(_, both, _)
            | Self::Compare(_, both, _) => Some(&both.0),
            Self::Call(call) => Some(&call.function),
            _ => None,
        }
    }

    /// Detaches the left operand if it has a left operand too. This lets `Drop` free long chains in a loop.
    fn take_chain(&mut self) -> Option<Self> {
        let left = match self {
            Self::Index(both, _)
            | Self::And(both)
            | Self::Or(both)
            | Self::Compute(_, both, _)
            | Self::Compare(_, both, _) => &mut both.0,
            Self::Call(call) => &mut call.function,
            _ => return None,
        };
        left.left()?;
        Some(std::mem::replace(left, Self::Nil))
    }
}

impl Drop for Expression {
    fn drop(&mut self) {
        let mut chain = self.take_chain();
        while let Some(mut link) = chain {
            chain = link.take_chain();
        }
    }
}
