//! A script as a tree, with each name resolved to the place of its variable.

use crate::value::Text;

/// A function, or a script as a whole.
#[derive(Debug)]
pub(crate) struct Function {
    /// How many of the first variables are parameters.
    pub(crate) parameters: usize,
    /// Whether it takes more arguments than those (`...`).
    pub(crate) is_open: bool,
    /// The names of its local variables. Each has a place of its own.
    pub(crate) locals: Vec<Text>,
    /// Which of them functions inside share.
    pub(crate) is_shared: Vec<bool>,
    /// The variables of functions around it that it shares.
    pub(crate) shares: Vec<Share>,
    pub(crate) body: Block,
    /// How deep its expressions and blocks lie in each other.
    pub(crate) levels: u32,
}

/// A variable of a function around this one.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Share {
    pub(crate) name: Text,
    /// A local variable of the next one around, or one that it shares itself.
    pub(crate) from: Binding,
}

/// Where a variable is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Binding {
    Local(u16),
    Shared(u16),
}

pub(crate) type Block = Vec<Statement>;

#[derive(Debug)]
pub(crate) enum Statement {
    /// A call whose results nobody wants.
    Call(Expression),
    /// Variables from this place on, as many as are said.
    Local(u16, u16, Vec<Expression>),
    Assign(Vec<Expression>, Vec<Expression>),
    /// Conditions with what is done if they are the first that is true, and what if none is.
    If(Vec<(Expression, Block)>, Block),
    While(Expression, Block),
    Repeat(Block, Expression),
    /// The variable, from where to where by which steps.
    Count(u16, Box<[Expression; 3]>, Block, u32),
    /// The first variable and how many there are; what gives their values.
    Each(u16, u16, Vec<Expression>, Block, u32),
    Do(Block),
    Return(Vec<Expression>),
    Break,
    /// A local function, which knows itself.
    Function(u16, Box<Function>),
}

#[derive(Debug)]
pub(crate) enum Expression {
    Nil,
    True,
    False,
    Number(f64),
    Text(Text),
    /// All arguments behind the parameters.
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
    /// Strings, one behind the other.
    Join(Vec<Expression>, u32),
    Table(Box<Fields>),
    /// One value at most (`(...)`).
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
    /// For `value:name(...)`.
    pub(crate) method: Option<Text>,
    pub(crate) arguments: Vec<Expression>,
    pub(crate) line: u32,
}

/// What a table is made of.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    pub(crate) keyed: Vec<(Expression, Expression)>,
    pub(crate) listed: Vec<Expression>,
    pub(crate) line: u32,
}

impl Expression {
    /// The part that was read before the parser knew of this expression: `a + b` in `a + b + c`.
    ///
    /// The parser bounds each such chain, and how deep all other parts lie. But a chain in brackets can begin
    /// the next one, so a tree can be tens of thousands deep on this side. Nothing may recurse along it.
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

    /// Takes that part out, if the chain goes on in it.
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
