//! Compiles the syntax tree of a function to instructions.
//!
//! Work is defined on the tree: a statement or an expression is counted when it begins, before its parts. An
//! instruction carries the work of all that has begun since the previous one. So the count is exact wherever
//! a script can fail or be stopped, and the choice of instructions can change without a new level.

use std::sync::Arc;

use crate::code::{Action, Address, Code, Instruction, Kind, Name, Slot, Source, Target, Wanted};
use crate::run::ROUND_UNITS;
use crate::syntax::{Binding, Block, Call, Expression, Fields, Function, Statement};
use crate::value::{Text, Value};

const STATEMENT_UNITS: u32 = 15;

/// The cost that is charged to the script's work limit for an expression that yields exactly one value.
const EXPRESSION_UNITS: u32 = 10;

/// The target of a forward jump until [`Compiler::land`] patches it.
const UNKNOWN: Address = Address::MAX;

struct Compiler<'f> {
    function: &'f Function,
    code: Code,
    /// How many slots are in use at the next instruction.
    height: Slot,
    /// The run-time cost of the code compiled since the last emitted instruction. The next one will charge
    /// it.
    units: u32,
    /// The unpatched `break` jumps of the open loops.
    breaks: Vec<Address>,
    /// Expressions whose left operand is still being compiled, the innermost last.
    chain: Vec<&'f Expression>,
}

pub(crate) fn compile(function: &Function) -> Arc<Code> {
    let mut compiler = Compiler {
        function,
        code: Code {
            parameters: function.parameters,
            is_open: function.is_open,
            is_shared: function.is_shared.clone(),
            shares: function.shares.iter().map(|share| share.from).collect(),
            levels: function.levels,
            ..Code::default()
        },
        height: function.locals.len() as Slot,
        units: 0,
        breaks: Vec::new(),
        chain: Vec::new(),
    };
    compiler.block(&function.body);
    compiler.emit(Action::Return(compiler.height));
    let mut code = compiler.code;
    code.instructions.shrink_to_fit();
    code.constants.shrink_to_fit();
    code.names.shrink_to_fit();
    Arc::new(code)
}

impl<'f> Compiler<'f> {
    // Compiling statements.

    fn block(&mut self, block: &'f Block) {
        let height = self.height;
        for statement in block {
            self.units += STATEMENT_UNITS;
            self.statement(statement);
            self.height = height;
        }
    }

    fn statement(&mut self, statement: &'f Statement) {
        let (height, breaks) = (self.height, self.breaks.len());
        match statement {
            Statement::Call(Expression::Call(call)) => self.call(call, Wanted::None),
            Statement::Call(_) => unreachable!("no other expression is a statement"),
            Statement::Local(first, count, values) => self.local(*first, *count, values),
            Statement::Assign(targets, values) => self.assign(targets, values),
            Statement::If(arms, otherwise) => self.choice(arms, otherwise),
            Statement::While(condition, body) => {
                let begin = self.label();
                let out = self.jump_unless(condition, UNKNOWN);
                self.breaks.push(out);
                self.round(body);
                self.emit(Action::Jump(begin));
                self.end_loop(breaks, height);
            }
            Statement::Repeat(body, condition) => {
                let begin = self.label();
                self.round(body);
                self.jump_unless(condition, begin);
                self.end_loop(breaks, height);
            }
            Statement::Count(variable, range, body, line) => {
                self.count(*variable, range, body, *line);
                self.end_loop(breaks, height);
            }
            Statement::Each(first, count, values, body, line) => {
                self.exactly(3, values);
                let begin = self.emit(Action::Jump(UNKNOWN));
                self.block(body);
                self.land(begin);
                self.emit_at(*line, Action::Each(*first, *count, begin + 1));
                self.end_loop(breaks, height);
            }
            Statement::Do(body) => self.block(body),
            Statement::Return(values) => {
                match &values[..] {
                    [Expression::Call(call)] => self.call(call, Wanted::Tail),
                    _ => self.list(values),
                }
                self.emit(Action::Return(height));
            }
            Statement::Break => {
                let out = self.emit(Action::Jump(UNKNOWN));
                self.breaks.push(out);
            }
            Statement::Function(local, function) => {
                let nil = self.constant(Value::Nil);
                self.declare(*local, nil);
                self.closure(function);
                self.set_variable(Binding::Local(*local), Source::Temporary(height));
            }
        }
    }

    fn local(&mut self, first: u16, count: u16, values: &'f [Expression]) {
        if let ([value], 1) = (values, count) {
            if let Some(local) = self.unshared(Binding::Local(first)) {
                return self.value_to(local, value);
            }
            let value = self.value(value);
            return self.declare(first, value);
        }
        self.exactly(count.into(), values);
        for local in (first..first + count).rev() {
            self.height -= 1;
            self.declare(local, Source::Temporary(self.height));
        }
    }

    fn declare(&mut self, local: u16, value: Source) {
        self.emit(match self.unshared(Binding::Local(local)) {
            Some(_) => Action::Move(value, Target::Local(local)),
            None => Action::Share(local, value),
        });
    }

    fn assign(&mut self, targets: &'f [Expression], values: &'f [Expression]) {
        if let ([target], [value]) = (targets, values) {
            if let Expression::Variable(binding) = target
                && let Some(local) = self.unshared(*binding)
            {
                return self.value_to(local, value);
            }
            let place = self.place(target, Self::value);
            let value = self.value(value);
            return self.store(target, place, value);
        }
        // Evaluate everything before assigning anything, so that `a, b = b, a` swaps.
        let height = self.height;
        let copy = |compiler: &mut Self, part| Source::Kept(compiler.push(part));
        let places = targets.iter().map(|target| self.place(target, copy));
        let places: Vec<_> = places.collect();
        self.exactly(targets.len(), values);
        for (target, place) in targets.iter().zip(places).rev() {
            self.height -= 1;
            self.store(target, place, Source::Temporary(self.height));
        }
        self.drop_to(height);
    }

    /// Compiles the table and the key of an assignment's target, if it is an indexed one.
    fn place(
        &mut self,
        target: &'f Expression,
        part: fn(&mut Self, &'f Expression) -> Source,
    ) -> Option<(Source, Source)> {
        match target {
            Expression::Index(both, _) => Some((part(self, &both.0), part(self, &both.1))),
            _ => None,
        }
    }

    fn store(&mut self, target: &Expression, place: Option<(Source, Source)>, value: Source) {
        match (target, place) {
            (Expression::Variable(binding), _) => self.set_variable(*binding, value),
            (Expression::Global(name, line), _) => {
                let name = self.text(name);
                self.emit_at(*line, Action::SetGlobal(name, value));
            }
            (Expression::Index(both, line), Some((of, key))) => {
                self.name(0, &both.0);
                self.emit_at(*line, Action::Put(of, key, value));
            }
            _ => unreachable!("the parser lets nothing else be assigned to"),
        }
    }

    fn set_variable(&mut self, binding: Binding, value: Source) {
        self.emit(match self.unshared(binding) {
            Some(local) => Action::Move(value, Target::Local(local)),
            None => Action::SetShared(binding, value),
        });
    }

    fn choice(&mut self, arms: &'f [(Expression, Block)], otherwise: &'f Block) {
        let mut ends = Vec::new();
        for (place, (condition, block)) in arms.iter().enumerate() {
            let next = self.jump_unless(condition, UNKNOWN);
            self.block(block);
            if place + 1 < arms.len() || !otherwise.is_empty() {
                ends.push(self.emit(Action::Jump(UNKNOWN)));
            }
            self.land(next);
        }
        self.block(otherwise);
        for end in ends {
            self.land(end);
        }
    }

    fn jump_unless(&mut self, condition: &'f Expression, to: Address) -> Address {
        let height = self.height;
        let jump = if let Expression::Compare(operator, both, line) = condition {
            self.units += EXPRESSION_UNITS;
            let (left, right) = (self.value(&both.0), self.value(&both.1));
            self.emit_at(
                *line,
                Action::JumpUnlessCompared(*operator, left, right, to),
            )
        } else {
            let value = self.value(condition);
            self.emit(Action::JumpUnless(value, to))
        };
        self.height = height;
        jump
    }

    fn round(&mut self, body: &'f Block) {
        self.units += ROUND_UNITS as u32;
        self.emit(Action::Check);
        self.block(body);
    }

    fn count(&mut self, variable: u16, range: &'f [Expression; 3], block: &'f Block, line: u32) {
        for (part, what) in range.iter().zip(["initial value", "limit", "step"]) {
            self.push(part);
            if !matches!(part, Expression::Number(_)) {
                self.emit_at(line, Action::ToNumber(what));
            }
        }
        let body = self.address() + 2;
        let count = |is_first| Action::Count {
            is_first,
            variable,
            body,
        };
        self.emit(count(true));
        let out = self.emit(Action::Jump(UNKNOWN));
        self.breaks.push(out);
        self.block(block);
        self.emit(count(false));
    }

    /// Ends a loop: patches its `break` jumps from index `breaks` on, and drops the slots above `height`.
    fn end_loop(&mut self, breaks: usize, height: Slot) {
        for out in self.breaks.split_off(breaks) {
            self.land(out);
        }
        self.drop_to(height);
    }

    // Compiling expressions.

    /// Pushes the values of `expressions`, including all values of a final call or `...`.
    fn list(&mut self, expressions: &'f [Expression]) {
        for (place, expression) in expressions.iter().enumerate() {
            let is_last = place + 1 == expressions.len();
            match expression {
                Expression::Call(call) if is_last => self.call(call, Wanted::All),
                Expression::Rest if is_last => _ = self.emit(Action::Rest),
                _ => _ = self.push(expression),
            }
        }
    }

    /// As [`Self::list`], but truncates or pads with nils to exactly `count` values.
    fn exactly(&mut self, count: usize, expressions: &'f [Expression]) {
        let height = self.height + count as Slot;
        self.list(expressions);
        let is_open = matches!(expressions, [.., Expression::Call(_) | Expression::Rest]);
        if is_open || expressions.len() != count {
            self.emit(Action::Resize(height));
        }
        self.height = height;
    }

    /// Compiles an expression, and pushes its one value.
    fn push(&mut self, expression: &'f Expression) -> Slot {
        let value = self.value(expression);
        self.on_top(value)
    }

    fn on_top(&mut self, value: Source) -> Slot {
        if !matches!(value, Source::Temporary(_)) {
            self.emit(Action::Move(value, Target::Top));
            self.height += 1;
        }
        self.height - 1
    }

    /// Compiles an expression into a local variable that is not captured as an upvalue.
    fn value_to(&mut self, local: u16, expression: &'f Expression) {
        let value = self.value(expression);
        if let Expression::Compute(..) | Expression::Index(..) = expression
            && let Some(last) = self.code.instructions.last_mut()
            && let Action::Compute(.., target) | Action::Get(.., target) = &mut last.action
        {
            *target = Target::Local(local);
        } else {
            self.emit(Action::Move(value, Target::Local(local)));
        }
    }

    /// Compiles an expression to one value. Follows [`Expression::left`] in a loop, to save stack.
    fn value(&mut self, mut expression: &'f Expression) -> Source {
        let (slot, waiting) = (self.height, self.chain.len());
        self.units += EXPRESSION_UNITS;
        while let Some(left) = expression.left() {
            self.units += EXPRESSION_UNITS;
            self.chain.push(expression);
            expression = left;
        }
        let mut value = self.leftmost(expression);
        while self.chain.len() > waiting
            && let Some(link) = self.chain.pop()
        {
            self.link(value, link);
            value = self.result_in(slot);
        }
        value
    }

    /// Compiles an expression that has no left operand.
    fn leftmost(&mut self, expression: &'f Expression) -> Source {
        let slot = self.height;
        let (line, action) = match expression {
            Expression::Nil => return self.constant(Value::Nil),
            Expression::True => return self.constant(true.into()),
            Expression::False => return self.constant(false.into()),
            Expression::Number(number) => return self.constant((*number).into()),
            Expression::Text(text) => return Source::Constant(self.text(text)),
            Expression::Single(inner) => return self.value(inner),
            Expression::Variable(binding) => match self.unshared(*binding) {
                // No expression can change a local that no closure captures, so read it in place, uncopied.
                Some(local) => return Source::Kept(local.into()),
                None => (0, Action::Shared(*binding)),
            },
            Expression::Rest => (0, Action::FirstOfRest),
            Expression::Global(name, line) => (*line, Action::Global(self.text(name))),
            Expression::Function(function) => {
                self.closure(function);
                return self.result_in(slot);
            }
            Expression::Not(of) => (0, Action::Not(self.value(of))),
            Expression::Negate(of, line) => (*line, Action::Negate(self.named_value(of))),
            Expression::Length(of, line) => (*line, Action::Length(self.named_value(of))),
            Expression::Join(parts, line) => {
                for part in parts {
                    self.push(part);
                }
                for (place, part) in parts.iter().enumerate() {
                    self.name(place as u16, part);
                }
                (*line, Action::Join(slot))
            }
            Expression::Table(fields) => {
                self.fields(fields);
                (0, Action::Fill(slot))
            }
            _ => unreachable!("all others have a left part"),
        };
        self.emit_at(line, action);
        self.result_in(slot)
    }

    /// Compiles the rest of an expression whose left operand is already in `left`.
    fn link(&mut self, left: Source, expression: &'f Expression) {
        match expression {
            Expression::Call(call) => self.call_of(left, call, Wanted::One),
            Expression::And(both) | Expression::Or(both) => {
                self.height = self.on_top(left);
                let truth = matches!(expression, Expression::Or(_));
                let decided = self.emit(Action::Decide(truth, UNKNOWN));
                self.push(&both.1);
                self.land(decided);
            }
            Expression::Index(both, line) => {
                let key = self.value(&both.1);
                self.name(0, &both.0);
                self.emit_at(*line, Action::Get(left, key, Target::Top));
            }
            Expression::Compute(operator, both, line) => {
                let right = self.value(&both.1);
                self.name(0, &both.0);
                self.name(1, &both.1);
                self.emit_at(*line, Action::Compute(*operator, left, right, Target::Top));
            }
            Expression::Compare(operator, both, line) => {
                let right = self.value(&both.1);
                self.emit_at(*line, Action::Compare(*operator, left, right));
            }
            _ => unreachable!("no others have a left part"),
        }
    }

    fn call(&mut self, call: &'f Call, wanted: Wanted) {
        let left = self.value(&call.function);
        self.call_of(left, call, wanted);
    }

    fn call_of(&mut self, left: Source, call: &'f Call, wanted: Wanted) {
        let slot = match left {
            Source::Temporary(slot) => slot,
            _ => self.height,
        };
        if let Some(method) = &call.method {
            let key = self.text(method);
            self.name(0, &call.function);
            self.emit_at(call.line, Action::Method(left, key));
            self.height = slot + 2;
            self.list(&call.arguments);
            self.name_as(0, Kind::Method, method);
        } else {
            self.on_top(left);
            self.list(&call.arguments);
            self.name(0, &call.function);
        }
        let used = match (&call.function, &call.arguments[..]) {
            // `pcall` takes the results of the function that it calls, whatever becomes of its own.
            (Expression::Global(name, _), [function, rest @ ..]) if **name == *b"pcall" => {
                Some((function, rest))
            }
            (function, arguments) => (wanted != Wanted::None).then_some((function, arguments)),
        };
        if let Some((function, arguments)) = used {
            let field = match function {
                Expression::Index(both, _) => Some(&both.1),
                _ => None,
            };
            let literals = [field, arguments.first()].map(|expression| match expression {
                Some(Expression::Text(text)) => Some(text.clone()),
                _ => None,
            });
            self.code.used_calls.push(literals);
        }
        self.emit_at(call.line, Action::Call(slot, wanted, call.method.is_some()));
    }

    fn fields(&mut self, fields: &'f Fields) {
        self.emit(Action::NewTable);
        self.height += 1;
        let height = self.height;
        for (key, value) in &fields.keyed {
            let (key, value) = (self.value(key), self.value(value));
            self.emit_at(fields.line, Action::Field(key, value));
            self.height = height;
        }
        self.list(&fields.listed);
    }

    fn closure(&mut self, function: &Function) {
        self.emit(Action::Closure(self.code.functions.len() as u32));
        self.code.functions.push(compile(function));
    }

    // Helpers that place operands, and record their variable names for error messages.

    fn result_in(&mut self, slot: Slot) -> Source {
        self.height = slot + 1;
        Source::Temporary(slot)
    }

    fn unshared(&self, binding: Binding) -> Option<u16> {
        match binding {
            Binding::Local(local) if !self.function.is_shared[usize::from(local)] => Some(local),
            _ => None,
        }
    }

    fn constant(&mut self, value: Value) -> Source {
        self.code.constants.push(value);
        Source::Constant(self.code.constants.len() as u32 - 1)
    }

    fn text(&mut self, text: &Text) -> u32 {
        self.code.constants.push(Value::Text(Arc::clone(text)));
        self.code.constants.len() as u32 - 1
    }

    /// Compiles the only operand of the next instruction, and records its name for errors.
    fn named_value(&mut self, expression: &'f Expression) -> Source {
        let value = self.value(expression);
        self.name(0, expression);
        value
    }

    /// Records the source name of an operand of the next instruction, for error messages.
    fn name(&mut self, operand: u16, expression: &Expression) {
        let Function { locals, shares, .. } = self.function;
        let (kind, text) = match expression {
            Expression::Variable(Binding::Local(at)) => (Kind::Local, &locals[usize::from(*at)]),
            Expression::Variable(Binding::Shared(at)) => {
                (Kind::Shared, &shares[usize::from(*at)].name)
            }
            Expression::Global(name, _) => (Kind::Global, name),
            Expression::Index(both, _) => match &both.1 {
                Expression::Text(name) => (Kind::Field, name),
                _ => return,
            },
            Expression::Single(inner) => return self.name(operand, inner),
            _ => return,
        };
        self.name_as(operand, kind, text);
    }

    fn name_as(&mut self, operand: u16, kind: Kind, text: &Text) {
        self.code.names.push(Name {
            address: self.address(),
            operand,
            kind,
            text: Arc::clone(text),
        });
    }

    // Emitting instructions and patching jumps.

    fn address(&self) -> Address {
        self.code.instructions.len() as Address
    }

    fn emit(&mut self, action: Action) -> Address {
        self.emit_at(0, action)
    }

    fn emit_at(&mut self, line: u32, action: Action) -> Address {
        let units = std::mem::take(&mut self.units);
        self.code.instructions.push(Instruction {
            units,
            line,
            action,
        });
        self.address() - 1
    }

    fn drop_to(&mut self, height: Slot) {
        if self.height > height {
            self.emit(Action::Resize(height));
        }
    }

    /// Returns the next instruction's address as a jump target. First emits a no-op that charges the script
    /// for the work of the preceding code, so that a jump to the target is not charged for it.
    fn label(&mut self) -> Address {
        if self.units > 0 {
            self.emit(Action::Nothing);
        }
        self.address()
    }

    /// Patches a forward jump to target the next instruction.
    fn land(&mut self, jump: Address) {
        let here = self.label();
        match &mut self.code.instructions[jump as usize].action {
            Action::Jump(to)
            | Action::JumpUnless(_, to)
            | Action::JumpUnlessCompared(.., to)
            | Action::Decide(_, to) => *to = here,
            other => unreachable!("{other:?} is no jump"),
        }
    }
}
