//! A recursive-descent parser from tokens to the syntax tree of a script.

use std::sync::Arc;

use crate::lexer::{Lexer, SyntaxError, Token};
use crate::syntax::{
    Arithmetic, Binding, Block, Call, Comparison, Expression, Fields, Function, Share, Statement,
};
use crate::value::Text;

/// The deepest nesting of blocks and expressions.
const LEVELS_MAX: u32 = 200;

/// The most local variables in a function, over all its blocks.
const LOCALS_MAX: usize = 1000;

/// The most variables in scope at one point. Each name is looked up among them linearly.
const SEEN_MAX: usize = 1000;

/// The most name comparisons that the parser makes to resolve a script's variables. They take about a tenth
/// of a second. Real scripts need a hundredth of that.
const COMPARISONS_MAX: usize = 50_000_000;

type Parsed<T> = Result<T, SyntaxError>;

/// Parses a script; `chunk` names it in errors. Adds the name comparisons made to resolve variables to
/// `comparisons`, since that work can be far more than the script's length suggests.
pub(crate) fn parse(source: &[u8], chunk: &str, comparisons: &mut usize) -> Parsed<Function> {
    let mut parser = Parser {
        lexer: Lexer::new(source, chunk),
        token: Token::End,
        ahead: None,
        line: 1,
        levels: 0,
        functions: vec![Scope::new(true)],
        comparisons,
    };
    parser.advance()?;
    let body = parser.block()?;
    if parser.token != Token::End {
        return Err(parser.expected("<eof>"));
    }
    Ok(parser.close_function(0, body))
}

/// The parser's state for a function that is being parsed.
struct Scope {
    locals: Vec<Text>,
    is_shared: Vec<bool>,
    /// The local variables that are currently in scope, the innermost last.
    seen: Vec<u16>,
    shares: Vec<Share>,
    is_open: bool,
    /// The number of loops that are open in the function.
    loops: u32,
    /// The parser's nesting depth at the function's start, and the greatest depth reached inside it.
    begins: u32,
    deepest: u32,
}

impl Scope {
    fn new(is_open: bool) -> Self {
        Self {
            locals: Vec::new(),
            is_shared: Vec::new(),
            seen: Vec::new(),
            shares: Vec::new(),
            is_open,
            loops: 0,
            begins: 0,
            deepest: 0,
        }
    }
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    token: Token,
    /// The lookahead token and its line, if it was already read.
    ahead: Option<(Token, u32)>,
    line: u32,
    levels: u32,
    /// The enclosing functions, from the script itself to the one that is being parsed.
    functions: Vec<Scope>,
    /// The number of name comparisons that the parser has made so far to resolve variables.
    comparisons: &'a mut usize,
}

/// Returns a binary operator's left and right precedence.
fn strength(operator: &'static str) -> Option<(u8, u8)> {
    Some(match operator {
        "or" => (1, 1),
        "and" => (2, 2),
        "<" | ">" | "<=" | ">=" | "~=" | "==" => (3, 3),
        ".." => (5, 4),
        "+" | "-" => (6, 6),
        "*" | "/" | "%" => (7, 7),
        "^" => (10, 9),
        _ => return None,
    })
}

/// The precedence of `not`, unary `-` and `#`.
const UNARY: u8 = 8;

impl Parser<'_> {
    fn advance(&mut self) -> Parsed<()> {
        if *self.comparisons > COMPARISONS_MAX {
            return Err(self.lexer.error("too many local variables are used"));
        }
        (self.token, self.line) = match self.ahead.take() {
            Some(ahead) => ahead,
            None => (self.lexer.token()?, self.lexer.line),
        };
        Ok(())
    }

    fn is(&self, mark: &'static str) -> bool {
        self.token == Token::Mark(mark)
    }

    /// Consumes the current token if it is `mark`. Returns true if it was.
    fn took(&mut self, mark: &'static str) -> Parsed<bool> {
        let is_it = self.is(mark);
        if is_it {
            self.advance()?;
        }
        Ok(is_it)
    }

    fn expected(&self, what: &str) -> SyntaxError {
        self.lexer.error_near(&format!("'{what}' expected"))
    }

    fn expect(&mut self, mark: &'static str) -> Parsed<()> {
        match self.took(mark)? {
            true => Ok(()),
            false => Err(self.expected(mark)),
        }
    }

    /// Consumes the closing token `mark`. If it is missing, the error names the opening token and its line.
    fn expect_close(&mut self, mark: &'static str, open: &str, line: u32) -> Parsed<()> {
        if self.took(mark)? {
            return Ok(());
        }
        if line == self.line {
            return Err(self.expected(mark));
        }
        let what = format!("'{mark}' expected (to close '{open}' at line {line})");
        Err(self.lexer.error_near(&what))
    }

    fn name(&mut self) -> Parsed<Text> {
        let Token::Name(name) = &self.token else {
            return Err(self.expected("<name>"));
        };
        let name = Text::clone(name);
        self.advance()?;
        Ok(name)
    }

    fn scope(&mut self) -> &mut Scope {
        self.functions.last_mut().expect("a function is open")
    }

    /// Increases the nesting level by one, and fails beyond the limit.
    fn sink(&mut self) -> Parsed<()> {
        self.levels += 1;
        if self.levels > LEVELS_MAX {
            return Err(self.lexer.error("chunk has too many syntax levels"));
        }
        let levels = self.levels;
        let scope = self.scope();
        scope.deepest = scope.deepest.max(levels);
        Ok(())
    }

    fn deeper<T>(&mut self, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let levels = self.levels;
        self.sink()?;
        let read = read(self)?;
        self.levels = levels;
        Ok(read)
    }

    // Declaring and resolving variables.

    /// Declares a local variable, but does not bring it into scope yet.
    fn declare(&mut self, name: Text) -> Parsed<u16> {
        let count = self.scope().locals.len();
        if count >= LOCALS_MAX {
            let what = format!("function has more than {LOCALS_MAX} local variables");
            return Err(self.lexer.error(&what));
        }
        let seen: usize = self.functions.iter().map(|scope| scope.seen.len()).sum();
        if seen >= SEEN_MAX {
            return Err(self.lexer.error("too many local variables"));
        }
        let scope = self.scope();
        scope.locals.push(name);
        scope.is_shared.push(false);
        Ok(count as u16)
    }

    fn show(&mut self, locals: impl IntoIterator<Item = u16>) {
        self.scope().seen.extend(locals);
    }

    /// Resolves a variable name, from `function` outwards. Returns `None` if it is global.
    fn find(&mut self, function: usize, name: &Text) -> Option<Binding> {
        let scope = &mut self.functions[function];
        *self.comparisons += scope.seen.len() + scope.shares.len();
        let is_it = |local: &&u16| scope.locals[usize::from(**local)] == *name;
        if let Some(&local) = scope.seen.iter().rev().find(is_it) {
            return Some(Binding::Local(local));
        }
        let known = scope.shares.iter().position(|share| share.name == *name);
        if let Some(known) = known {
            return Some(Binding::Shared(known as u16));
        }
        let from = self.find(function.checked_sub(1)?, name)?;
        if let Binding::Local(local) = from {
            self.functions[function - 1].is_shared[usize::from(local)] = true;
        }
        let shares = &mut self.functions[function].shares;
        let name = Text::clone(name);
        shares.push(Share { name, from });
        Some(Binding::Shared((shares.len() - 1) as u16))
    }

    fn variable(&mut self, name: Text, line: u32) -> Expression {
        match self.find(self.functions.len() - 1, &name) {
            Some(index) => Expression::Variable(index),
            None => Expression::Global(name, line),
        }
    }

    fn close_function(&mut self, parameters: usize, body: Block) -> Function {
        let scope = self.functions.pop().expect("a function is open");
        Function {
            parameters,
            is_open: scope.is_open,
            locals: scope.locals,
            is_shared: scope.is_shared,
            shares: scope.shares,
            body,
            levels: scope.deepest - scope.begins.min(scope.deepest) + 1,
        }
    }

    // Parsing statements.

    /// Parses a block, and then takes its local variables out of scope.
    fn block(&mut self) -> Parsed<Block> {
        let seen = self.scope().seen.len();
        let block = self.open_block()?;
        self.scope().seen.truncate(seen);
        Ok(block)
    }

    /// Parses a block, but leaves its local variables in scope.
    fn open_block(&mut self) -> Parsed<Block> {
        self.deeper(|parser| {
            let mut block = Vec::new();
            while !parser.is_block_end() {
                let is_last = parser.is("return") || parser.is("break");
                block.push(parser.statement()?);
                parser.took(";")?;
                if is_last {
                    break;
                }
            }
            Ok(block)
        })
    }

    fn is_block_end(&self) -> bool {
        let ends = ["end", "else", "elseif", "until"];
        self.token == Token::End || ends.into_iter().any(|end| self.is(end))
    }

    fn statement(&mut self) -> Parsed<Statement> {
        let line = self.line;
        let Token::Mark(mark) = self.token else {
            return self.expression_statement();
        };
        match mark {
            "if" => self.if_statement(line),
            "while" => {
                self.advance()?;
                let condition = self.expression()?;
                self.expect("do")?;
                let body = self.loop_body(Self::block)?;
                self.expect_close("end", "while", line)?;
                Ok(Statement::While(condition, body))
            }
            "do" => {
                self.advance()?;
                let body = self.block()?;
                self.expect_close("end", "do", line)?;
                Ok(Statement::Do(body))
            }
            "for" => self.for_statement(line),
            "repeat" => self.repeat_statement(line),
            "function" => self.function_statement(line),
            "local" => {
                self.advance()?;
                match self.took("function")? {
                    true => self.local_function(line),
                    false => self.local_statement(),
                }
            }
            "return" => {
                self.advance()?;
                let is_bare = self.is_block_end() || self.is(";");
                let values = if is_bare {
                    Vec::new()
                } else {
                    self.expressions()?
                };
                Ok(Statement::Return(values))
            }
            "break" => {
                self.advance()?;
                match self.scope().loops {
                    0 => Err(self.lexer.error_near("no loop to break")),
                    _ => Ok(Statement::Break),
                }
            }
            _ => self.expression_statement(),
        }
    }

    fn loop_body<T>(&mut self, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        self.scope().loops += 1;
        let body = read(self)?;
        self.scope().loops -= 1;
        Ok(body)
    }

    fn if_statement(&mut self, line: u32) -> Parsed<Statement> {
        let mut arms = Vec::new();
        while arms.is_empty() || self.is("elseif") {
            self.advance()?;
            let condition = self.expression()?;
            self.expect("then")?;
            arms.push((condition, self.block()?));
        }
        let otherwise = match self.took("else")? {
            true => self.block()?,
            false => Vec::new(),
        };
        self.expect_close("end", "if", line)?;
        Ok(Statement::If(arms, otherwise))
    }

    fn repeat_statement(&mut self, line: u32) -> Parsed<Statement> {
        self.advance()?;
        let seen = self.scope().seen.len();
        let body = self.loop_body(Self::open_block)?;
        self.expect_close("until", "repeat", line)?;
        // The condition can use the block's local variables.
        let condition = self.expression()?;
        self.scope().seen.truncate(seen);
        Ok(Statement::Repeat(body, condition))
    }

    fn for_statement(&mut self, line: u32) -> Parsed<Statement> {
        self.advance()?;
        let seen = self.scope().seen.len();
        let first = self.name()?;
        let statement = if self.took("=")? {
            let begin = self.expression()?;
            self.expect(",")?;
            let end = self.expression()?;
            let step = match self.took(",")? {
                true => self.expression()?,
                false => Expression::Number(1.0),
            };
            let variable = self.declare(first)?;
            let body = self.for_body(line, variable, 1)?;
            Statement::Count(variable, Box::new([begin, end, step]), body, line)
        } else if self.is(",") || self.is("in") {
            let mut names = vec![first];
            while self.took(",")? {
                names.push(self.name()?);
            }
            self.expect("in")?;
            let values = self.expressions()?;
            let count = names.len() as u16;
            let first = self.scope().locals.len() as u16;
            for name in names {
                self.declare(name)?;
            }
            let body = self.for_body(line, first, count)?;
            Statement::Each(first, count, values, body, line)
        } else {
            return Err(self.lexer.error_near("'=' or 'in' expected"));
        };
        self.scope().seen.truncate(seen);
        Ok(statement)
    }

    fn for_body(&mut self, line: u32, first: u16, count: u16) -> Parsed<Block> {
        self.expect("do")?;
        self.show(first..first + count);
        let body = self.loop_body(Self::block)?;
        self.expect_close("end", "for", line)?;
        Ok(body)
    }

    fn function_statement(&mut self, line: u32) -> Parsed<Statement> {
        self.advance()?;
        let name = self.name()?;
        let mut target = self.variable(name, line);
        let mut is_method = false;
        let levels = self.levels;
        while !is_method && (self.is(".") || self.is(":")) {
            is_method = self.is(":");
            self.advance()?;
            let key = Expression::Text(self.name()?);
            target = Expression::Index(Box::new((target, key)), line);
            self.sink()?;
        }
        self.levels = levels;
        let function = Expression::Function(self.function(is_method, line)?);
        Ok(Statement::Assign(vec![target], vec![function]))
    }

    fn local_function(&mut self, line: u32) -> Parsed<Statement> {
        let name = self.name()?;
        let local = self.declare(name)?;
        self.show([local]);
        Ok(Statement::Function(local, self.function(false, line)?))
    }

    fn local_statement(&mut self) -> Parsed<Statement> {
        let mut names = vec![self.name()?];
        while self.took(",")? {
            names.push(self.name()?);
        }
        let values = match self.took("=")? {
            true => self.expressions()?,
            false => Vec::new(),
        };
        // The new variables are not in scope in their own initializers.
        let first = self.scope().locals.len() as u16;
        let count = names.len() as u16;
        for name in names {
            self.declare(name)?;
        }
        self.show(first..first + count);
        Ok(Statement::Local(first, count, values))
    }

    fn expression_statement(&mut self) -> Parsed<Statement> {
        let first = self.suffixed()?;
        if !self.is("=") && !self.is(",") {
            return match first {
                Expression::Call(_) => Ok(Statement::Call(first)),
                first if is_target(&first) => Err(self.expected("=")),
                _ => Err(self.lexer.error_near("syntax error")),
            };
        }
        let mut targets = vec![first];
        while self.took(",")? {
            targets.push(self.suffixed()?);
        }
        if !targets.iter().all(is_target) {
            return Err(self.lexer.error_near("syntax error"));
        }
        self.expect("=")?;
        Ok(Statement::Assign(targets, self.expressions()?))
    }

    // Parsing expressions.

    fn expressions(&mut self) -> Parsed<Vec<Expression>> {
        let mut all = vec![self.expression()?];
        while self.took(",")? {
            all.push(self.expression()?);
        }
        Ok(all)
    }

    fn expression(&mut self) -> Parsed<Expression> {
        self.bound_by(0)
    }

    /// Parses an expression whose operators have a higher precedence than `limit`.
    fn bound_by(&mut self, limit: u8) -> Parsed<Expression> {
        self.deeper(|parser| {
            let levels = parser.levels;
            let line = parser.line;
            let mut left = match parser.token {
                Token::Mark(mark @ ("not" | "-" | "#")) => {
                    parser.advance()?;
                    let of = parser.bound_by(UNARY)?;
                    unary(mark, of, line)
                }
                _ => parser.simple()?,
            };
            while let Token::Mark(mark) = parser.token
                && let Some((to_left, to_right)) = strength(mark)
                && to_left > limit
            {
                let line = parser.line;
                parser.advance()?;
                let right = parser.bound_by(to_right)?;
                left = binary(mark, left, right, line);
                parser.sink()?;
            }
            parser.levels = levels;
            Ok(left)
        })
    }

    fn simple(&mut self) -> Parsed<Expression> {
        let line = self.line;
        let value = match &self.token {
            Token::Number(number) => Expression::Number(*number),
            Token::Text(text) => Expression::Text(Text::clone(text)),
            Token::Mark("nil") => Expression::Nil,
            Token::Mark("true") => Expression::True,
            Token::Mark("false") => Expression::False,
            Token::Mark("...") => match self.functions.last() {
                Some(scope) if scope.is_open => Expression::Rest,
                _ => {
                    let what = "cannot use '...' outside a vararg function";
                    return Err(self.lexer.error_near(what));
                }
            },
            Token::Mark("{") => return self.table(),
            Token::Mark("function") => {
                self.advance()?;
                return self.function(false, line).map(Expression::Function);
            }
            _ => return self.suffixed(),
        };
        self.advance()?;
        Ok(value)
    }

    /// Parses a name or a parenthesized expression, with all its suffixes: `a.b[c]:d(e)`.
    fn suffixed(&mut self) -> Parsed<Expression> {
        let line = self.line;
        let mut value = match &self.token {
            Token::Name(name) => {
                let name = Text::clone(name);
                self.advance()?;
                self.variable(name, line)
            }
            Token::Mark("(") => {
                self.advance()?;
                let inner = self.expression()?;
                self.expect_close(")", "(", line)?;
                Expression::Single(Box::new(inner))
            }
            _ => return Err(self.lexer.error_near("unexpected symbol")),
        };
        let levels = self.levels;
        loop {
            let line = self.line;
            value = match &self.token {
                Token::Mark(".") => {
                    self.advance()?;
                    let key = Expression::Text(self.name()?);
                    Expression::Index(Box::new((value, key)), line)
                }
                Token::Mark("[") => {
                    self.advance()?;
                    let key = self.expression()?;
                    self.expect("]")?;
                    Expression::Index(Box::new((value, key)), line)
                }
                Token::Mark(":") => {
                    self.advance()?;
                    let method = Some(self.name()?);
                    self.call(value, method)?
                }
                Token::Mark("(" | "{") | Token::Text(_) => self.call(value, None)?,
                _ => {
                    self.levels = levels;
                    return Ok(value);
                }
            };
            self.sink()?;
        }
    }

    fn call(&mut self, function: Expression, method: Option<Text>) -> Parsed<Expression> {
        let line = self.line;
        let arguments = match &self.token {
            Token::Text(text) => {
                let text = Expression::Text(Text::clone(text));
                self.advance()?;
                vec![text]
            }
            Token::Mark("{") => vec![self.table()?],
            Token::Mark("(") => {
                self.advance()?;
                let arguments = if self.is(")") {
                    Vec::new()
                } else {
                    self.expressions()?
                };
                self.expect_close(")", "(", line)?;
                arguments
            }
            _ => return Err(self.lexer.error_near("function arguments expected")),
        };
        Ok(Expression::Call(Box::new(Call {
            function,
            method,
            arguments,
            line,
        })))
    }

    fn table(&mut self) -> Parsed<Expression> {
        let line = self.line;
        self.expect("{")?;
        let mut fields = Fields {
            line,
            ..Fields::default()
        };
        while !self.is("}") {
            let is_named = matches!(self.token, Token::Name(_)) && self.is_assignment_ahead()?;
            let key = if is_named {
                Some(Expression::Text(self.name()?))
            } else if self.took("[")? {
                let key = self.expression()?;
                self.expect("]")?;
                Some(key)
            } else {
                None
            };
            match key {
                Some(key) => {
                    self.expect("=")?;
                    fields.keyed.push((key, self.expression()?));
                }
                None => fields.listed.push(self.expression()?),
            }
            if !self.took(",")? && !self.took(";")? {
                break;
            }
        }
        self.expect_close("}", "{", line)?;
        Ok(Expression::Table(Box::new(fields)))
    }

    fn is_assignment_ahead(&mut self) -> Parsed<bool> {
        if self.ahead.is_none() {
            self.ahead = Some((self.lexer.token()?, self.lexer.line));
        }
        Ok(matches!(&self.ahead, Some((Token::Mark("="), _))))
    }

    /// Parses the parameters and the body of a function, from the opening parenthesis on.
    fn function(&mut self, is_method: bool, line: u32) -> Parsed<Box<Function>> {
        let mut scope = Scope::new(false);
        scope.begins = self.levels;
        self.functions.push(scope);
        if is_method {
            self.declare(Arc::from(&b"self"[..]))?;
        }
        self.expect("(")?;
        while !self.is(")") {
            if self.took("...")? {
                self.scope().is_open = true;
                break;
            }
            let name = self.name()?;
            self.declare(name)?;
            if !self.took(",")? {
                break;
            }
        }
        self.expect(")")?;
        let parameters = self.scope().locals.len();
        self.show(0..parameters as u16);
        let body = self.block()?;
        self.expect_close("end", "function", line)?;
        Ok(Box::new(self.close_function(parameters, body)))
    }
}

fn is_target(target: &Expression) -> bool {
    use Expression::{Global, Index, Variable};
    matches!(target, Variable(_) | Global(..) | Index(..))
}

fn unary(mark: &'static str, of: Expression, line: u32) -> Expression {
    match (mark, of) {
        ("not", of) => Expression::Not(Box::new(of)),
        ("#", of) => Expression::Length(Box::new(of), line),
        (_, Expression::Number(number)) => Expression::Number(-number),
        (_, of) => Expression::Negate(Box::new(of), line),
    }
}

fn binary(mark: &'static str, left: Expression, mut right: Expression, line: u32) -> Expression {
    let compute = |operator| move |both| Expression::Compute(operator, both, line);
    let compare = |operator| move |both| Expression::Compare(operator, both, line);
    if mark == ".." {
        // A chain of `..` becomes one concatenation.
        let mut parts = vec![left];
        match &mut right {
            Expression::Join(more, _) => parts.append(more),
            _ => parts.push(right),
        }
        return Expression::Join(parts, line);
    }
    let both = Box::new((left, right));
    match mark {
        "or" => Expression::Or(both),
        "and" => Expression::And(both),
        "+" => compute(Arithmetic::Add)(both),
        "-" => compute(Arithmetic::Subtract)(both),
        "*" => compute(Arithmetic::Multiply)(both),
        "/" => compute(Arithmetic::Divide)(both),
        "%" => compute(Arithmetic::Modulo)(both),
        "^" => compute(Arithmetic::Power)(both),
        "==" => compare(Comparison::Equal)(both),
        "~=" => compare(Comparison::Unequal)(both),
        "<" => compare(Comparison::Less)(both),
        "<=" => compare(Comparison::LessOrEqual)(both),
        ">" => compare(Comparison::Greater)(both),
        _ => compare(Comparison::GreaterOrEqual)(both),
    }
}
