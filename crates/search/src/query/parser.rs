//! The grammar of queries, by recursive descent.
//!
//! ```text
//! query        = expression [ "=>" "[" "KNN" k "@" field vector { name value } "]" [ attributes ] ]
//! expression   = intersection { "|" intersection }
//! intersection = unary { unary }
//! unary        = ( "-" | "~" ) unary | primary [ attributes ]
//! primary      = "(" expression ")" | "@" field condition | "ismissing(@" field ")" | phrase | term | "*"
//! attributes   = "=>" "{" { "$" name ":" value ";" } "}"
//! ```
//!
//! Dialect 1 binds differently: a [run of words](Parser::run) is one primary, `|` binds tighter than an
//! intersection, and `-` and `~` take a whole intersection.
//! A stop word yields `None` and drops out of its clause.

use std::collections::BTreeSet;
use std::mem;

use super::fields::{self, check_empty, pattern};
use super::token::Token;
use super::{Form, Node, Probe, Proximity, Query, Syntax, TextTerm};
use crate::definition::{Definition, FieldId, FieldType, Flag};
use crate::error::{Error, Result, check_limit};
use crate::limits::{CLAUSES_MAX, EDITS_MAX, PATTERN_BYTES_MAX, PROBES_MAX};
use crate::syntax::{
    ArgCursor, Grammar, Scanner, bad_arguments, keyword, magnitude, named, parse, unescape,
};
use crate::text::{Pattern, is_word_byte, lowercase, tokenize};

type Parsed = Result<Option<Node>>;

const BOOLEANS: &[(&str, bool)] = &[("true", true), ("false", false), ("1", true), ("0", false)];

pub(crate) struct Parser<'a> {
    scanner: Scanner<'a>,
    definition: &'a Definition,
    syntax: &'a Syntax<'a>,
    /// The text fields in which a word is sought.
    scope: Vec<FieldId>,
    terms: Vec<TextTerm>,
    probes: Vec<Probe>,
    clauses: usize,
}

impl<'a> Parser<'a> {
    pub(crate) fn parse(
        text: &'a [u8],
        definition: &'a Definition,
        syntax: &'a Syntax<'a>,
    ) -> Result<Query> {
        let scope = definition
            .fields()
            .iter()
            .enumerate()
            .filter_map(|(id, field)| {
                let is_listed = syntax.fields.is_empty() || syntax.fields.contains(&field.name());
                (field.kind() == FieldType::Text && is_listed).then_some(id)
            });
        let mut parser = Self {
            scanner: Scanner::new(text),
            definition,
            syntax,
            scope: scope.collect(),
            terms: Vec::new(),
            probes: Vec::new(),
            clauses: 0,
        };
        let root = if parser.peek() == Token::End && parser.scanner.rest().is_empty() {
            None
        } else {
            parser.expression()?
        };
        if parser.scanner.accept_all(&["=>", "["]) {
            parser.nearest()?;
        }
        parser.scanner.end()?;
        Ok(Query {
            root: root.unwrap_or(Node::Nothing),
            terms: parser.terms,
            probes: parser.probes,
        })
    }

    fn expression(&mut self) -> Parsed {
        match self.syntax.dialect {
            1 => self.unions(Token::begins_operand),
            _ => self.union(|parser| parser.intersection(Self::operand, Token::begins_operand)),
        }
    }

    /// Parses an intersection of unions: in dialect 1, `|` binds more tightly than a space.
    fn unions(&mut self, goes_on: fn(Token<'a>) -> bool) -> Parsed {
        self.intersection(|parser| parser.union(Self::operand), goes_on)
    }

    fn union(&mut self, operand: fn(&mut Self) -> Parsed) -> Parsed {
        let mut children = Vec::from_iter(operand(self)?);
        while self.scanner.accept("|") {
            children.extend(operand(self)?);
        }
        Ok(combine(children, Node::Or))
    }

    fn intersection(
        &mut self,
        operand: fn(&mut Self) -> Parsed,
        goes_on: fn(Token<'a>) -> bool,
    ) -> Parsed {
        let (mut children, proximity) = (Vec::new(), self.syntax.proximity);
        loop {
            let is_run = self.begins_run();
            match operand(self)? {
                // A stop word splits consecutive words into several `And` nodes. Merge them, so that SLOP
                // applies across the stop word.
                Some(Node::And(words, own)) if is_run && own == proximity => children.extend(words),
                node => children.extend(node),
            }
            if !goes_on(self.peek()) {
                return Ok(combine(children, |children| Node::And(children, proximity)));
            }
        }
    }

    fn operand(&mut self) -> Parsed {
        self.unary(false)
    }

    fn unary(&mut self, follows_sign: bool) -> Parsed {
        self.scanner.enter()?;
        let node = match self.peek() {
            Token::Not => self.signed(Node::Not, |next| {
                next.begins_operand()
                    && !matches!(next, Token::Not | Token::Optional | Token::Phrase)
            })?,
            Token::Optional => self.signed(Node::Optional, |next| {
                next.begins_operand() && next != Token::Optional
            })?,
            _ => {
                let (node, attributes) = (self.primary(follows_sign)?, self.attributes()?);
                node.map(|node| self.with_attributes(node, &attributes))
                    .transpose()?
            }
        };
        self.count(1)?;
        self.scanner.leave();
        Ok(node)
    }

    /// Parses `-` or `~` and its operand. In dialect 1 the operand goes on while `reaches` accepts tokens.
    fn signed(&mut self, sign: fn(Box<Node>) -> Node, reaches: fn(Token<'a>) -> bool) -> Parsed {
        self.scanner.skip_byte();
        let operand = match self.syntax.dialect {
            1 => self.unions(reaches)?,
            _ => self.unary(true)?,
        };
        Ok(operand.map(|operand| sign(operand.into())))
    }

    fn primary(&mut self, follows_sign: bool) -> Parsed {
        if self.scanner.accept("(") {
            let inner = self.expression()?;
            self.scanner.expect(")")?;
            Ok(inner)
        } else if self.scanner.accept("@") {
            self.field_clause(follows_sign)
        } else if self.scanner.accept_all(&["ismissing", "(", "@"]) {
            self.missing().map(Some)
        } else if self.peek() == Token::Phrase
            && let Some(text) = self.scanner.quoted()?
        {
            self.phrase(text)
        } else if self.begins_run() {
            self.run()
        } else {
            self.term()
        }
    }

    /// Parses adjacent words and parameters as one operand, in dialect 1. As in Redis, a stop word or a
    /// pattern ends the operand, and so does a number after the second word.
    fn run(&mut self) -> Parsed {
        let mut words = Vec::new();
        while self.begins_run() && (words.len() < 2 || !matches!(self.peek(), Token::Number(_))) {
            words.extend(self.term()?);
        }
        Ok(combine(words, |words| {
            Node::And(words, self.syntax.proximity)
        }))
    }

    fn field_clause(&mut self, follows_sign: bool) -> Parsed {
        let field = self.field()?;
        let parameters = &self.syntax.parameters;
        let schema = field.map(|id| (id, &self.definition.fields()[id]));
        let node = if self.scanner.accept_all(&[":", "{"]) {
            let tags = fields::tags(&mut self.scanner, schema, parameters)?;
            self.count(tags.len())?;
            field.map_or(Node::Nothing, |field| fields::any_tag(field, tags))
        } else if self.scanner.accept_all(&[":", "["]) {
            let words = fields::bracket(&mut self.scanner)?;
            match schema {
                Some((_, field)) if field.kind() == FieldType::Vector => {
                    self.vector_range(field.name(), &words)?
                }
                Some(schema) => fields::range(schema, &words, parameters)?,
                None => Node::Nothing,
            }
        } else if let Some(node) = fields::comparison(&mut self.scanner, schema, parameters)? {
            node
        } else {
            return self.text_clause(field, follows_sign);
        };
        if let Node::Geo(_, circle) = node {
            self.count(circle.cover().len())?;
        }
        let is_indexed = schema.is_some_and(|(_, field)| !field.has(Flag::NoIndex));
        Ok(Some(if is_indexed { node } else { Node::Nothing }))
    }

    fn text_clause(&mut self, first: Option<FieldId>, follows_sign: bool) -> Parsed {
        let mut listed = Vec::from_iter(first);
        while self.scanner.accept("|") {
            self.scanner.accept("@");
            listed.extend(self.field()?);
            self.count(1)?;
        }
        self.scanner.expect(":")?;
        let scope = self
            .scope
            .iter()
            .copied()
            .filter(|field| listed.contains(field))
            .collect();
        let outer = mem::replace(&mut self.scope, scope);
        let node = if self.syntax.dialect == 1 {
            self.union(Self::operand)?
        } else {
            for field in listed {
                fields::expect_type(&self.definition.fields()[field], FieldType::Text)?;
            }
            // As in Redis, `@field:` also covers following patterns and numbers, but not after `-` or `~`.
            match follows_sign {
                true => self.unary(true)?,
                false => self.intersection(Self::operand, |next| {
                    matches!(next, Token::Pattern | Token::Number(_))
                })?,
            }
        };
        self.scope = outer;
        Ok(node)
    }

    /// Parses a field name. In dialect 1, an unknown field is no error, and matches nothing.
    fn field(&mut self) -> Result<Option<FieldId>> {
        let start = self.scanner;
        let name = unescape(self.scanner.take_while(is_word_byte));
        match self.definition.field_named(&name) {
            None if name.is_empty() => Err(start.syntax_error()),
            None if self.syntax.dialect > 1 => Err(start.error("Unknown field", &name)),
            field => Ok(field),
        }
    }

    fn missing(&mut self) -> Result<Node> {
        let field = self
            .field()?
            .filter(|field| self.definition.fields()[*field].has(Flag::IndexMissing));
        self.scanner.expect(")")?;
        field
            .map(Node::Missing)
            .ok_or_else(|| Error::new("`ismissing` requires a field with `INDEXMISSING`"))
    }

    fn phrase(&mut self, text: &[u8]) -> Parsed {
        if text.is_empty() {
            return self.word(Vec::new());
        }
        let mut words = Vec::new();
        for word in tokenize(text) {
            if !self.is_stopword(&word) {
                words.push(self.text(self.scope.clone(), Form::Word, Pattern::Exact(word))?);
            }
        }
        Ok(combine(words, |words| Node::And(words, Proximity::PHRASE)))
    }

    fn term(&mut self) -> Parsed {
        if let Token::Number(text) = self.peek() {
            return self.number(text);
        }
        let edits = (0..EDITS_MAX)
            .take_while(|_| self.scanner.accept_adjacent("%"))
            .count();
        let found = pattern(
            &mut self.scanner,
            &self.syntax.parameters,
            is_word_byte,
            &lowercase,
        )?;
        let pattern = match (found, edits) {
            (Pattern::Exact(word), 0) => return self.word(word),
            (Pattern::Suffix(word), 0) if word.is_empty() => return Ok(Some(Node::Everything)),
            (pattern, 0) => pattern,
            (Pattern::Exact(word), _) => {
                check_limit(word.len(), PATTERN_BYTES_MAX, "bytes in a fuzzy term")?;
                self.scanner.expect(&"%".repeat(edits))?;
                Pattern::Fuzzy(word, edits)
            }
            _ => return Err(self.scanner.syntax_error()),
        };
        self.text(self.scope.clone(), Form::Word, pattern).map(Some)
    }

    /// Parses a number as text. A minus sign stays in the word, as in Redis; a point splits the word.
    fn number(&mut self, text: &[u8]) -> Parsed {
        text.iter().for_each(|_| self.scanner.skip_byte());
        if text.starts_with(b"-") {
            return self.word(text.to_vec());
        }
        let mut parts = Vec::new();
        for part in tokenize(text) {
            parts.extend(self.word(part)?);
        }
        Ok(combine(parts, |parts| Node::And(parts, Proximity::PHRASE)))
    }

    /// Expands a word to itself, its synonyms, its stem, and the other words with that stem.
    fn word(&mut self, word: Vec<u8>) -> Parsed {
        let fields = self.definition.fields();
        if word.is_empty() {
            check_empty(self.scope.iter().map(|field| &fields[*field]))?;
        } else if self.is_stopword(&word) {
            return Ok(None);
        }
        let mut stemmed = self.scope.clone();
        stemmed.retain(|field| !fields[*field].has(Flag::NoStem));
        let mut forms =
            vec![self.text(self.scope.clone(), Form::Word, Pattern::Exact(word.clone()))?];
        if !self.syntax.is_verbatim && !word.is_empty() {
            let mut synonyms = BTreeSet::new();
            for group in self.definition.synonyms().groups_of(&word) {
                self.count(group.len())?;
                synonyms.extend(group.iter().filter(|other| **other != word));
            }
            for synonym in synonyms {
                let pattern = Pattern::Exact(synonym.clone());
                forms.push(self.text(self.scope.clone(), Form::Word, pattern)?);
            }
            let stem = self
                .syntax
                .language
                .unwrap_or(self.definition.language())
                .stem(&word);
            if let Some(stem) = stem.clone() {
                forms.push(self.text(stemmed.clone(), Form::Word, Pattern::Exact(stem))?);
            }
            forms.push(self.text(stemmed, Form::Stem, Pattern::Exact(stem.unwrap_or(word)))?);
        }
        Ok(combine(forms, Node::Or))
    }

    fn text(&mut self, fields: Vec<FieldId>, form: Form, pattern: Pattern) -> Result<Node> {
        // Count a long word as several clauses, since the look-up in each field copies it.
        self.count(fields.len().max(1) * (1 + pattern.prefix().len() / PATTERN_BYTES_MAX))?;
        self.terms.push(TextTerm {
            fields,
            form,
            pattern,
        });
        Ok(Node::Text(self.terms.len() - 1))
    }

    fn vector_range(&mut self, field: &[u8], words: &[&'a [u8]]) -> Result<Node> {
        let words = fields::substitute(words, &self.syntax.parameters)?;
        let mut words = ArgCursor::new(&words);
        words.expect("VECTOR_RANGE")?;
        let radius = words.magnitude_of("VECTOR_RANGE")?;
        self.probes.push(Probe::within(
            self.definition,
            field,
            words.value_of("VECTOR_RANGE")?,
            radius,
        )?);
        words.end()?;
        check_limit(self.probes.len(), PROBES_MAX, "vectors in a query")?;
        Ok(Node::VectorRange(self.probes.len() - 1))
    }

    fn nearest(&mut self) -> Result<()> {
        let words = fields::substitute(
            &fields::bracket(&mut self.scanner)?,
            &self.syntax.parameters,
        )?;
        let mut words = ArgCursor::new(&words);
        words.expect("KNN")?;
        let k = words.integer_of("KNN")?;
        let field = unescape(
            words
                .value_of("KNN")?
                .strip_prefix(b"@")
                .ok_or_else(|| bad_arguments("KNN"))?,
        );
        let mut probe = Probe::nearest(self.definition, &field, words.value_of("KNN")?, k)?;
        probe.alias = Some([b"__", &field[..], b"_score"].concat());
        while let Some(name) = words.option() {
            probe.set(&name, words.value_of(&name)?)?;
        }
        for (name, value) in self.attributes()? {
            probe.set(&name, value)?;
        }
        self.probes.push(probe);
        Ok(())
    }

    fn attributes(&mut self) -> Result<Vec<(String, &'a [u8])>> {
        let mut attributes = Vec::new();
        while self.peek() == Token::End && self.scanner.accept_all(&["=>", "{"]) {
            while self.scanner.accept("$") {
                let name = keyword(self.scanner.take_while(is_word_byte));
                self.scanner.expect(":")?;
                let value = self
                    .scanner
                    .take_while(|byte| !b";}".contains(&byte))
                    .trim_ascii();
                attributes.push((name, self.syntax.parameters.substitute(value)?));
                self.scanner.accept(";");
            }
            self.scanner.expect("}")?;
        }
        Ok(attributes)
    }

    fn with_attributes(&mut self, mut node: Node, attributes: &[(String, &[u8])]) -> Result<Node> {
        if let Node::Weighted(weight, inner) = node {
            return Ok(Node::Weighted(
                weight,
                self.with_attributes(*inner, attributes)?.into(),
            ));
        }
        let mut weight = None;
        for (name, value) in attributes {
            let invalid = || bad_arguments(name);
            match (name.as_str(), &mut node) {
                ("WEIGHT", _) => weight = Some(magnitude(value).ok_or_else(invalid)?),
                ("SLOP", Node::And(_, proximity)) => {
                    proximity.slop = parse::<i64>(value).ok_or_else(invalid)?.try_into().ok();
                }
                ("INORDER", Node::And(_, proximity)) => {
                    proximity.is_in_order = named(BOOLEANS, name, value)?;
                }
                ("SLOP" | "INORDER", _) => {}
                (_, Node::VectorRange(probe)) => self.probes[*probe].set(name, value)?,
                _ => return Err(Error::unsupported("attribute", name)),
            }
        }
        Ok(match weight {
            Some(weight) => Node::Weighted(weight, node.into()),
            None => node,
        })
    }

    fn peek(&mut self) -> Token<'a> {
        Token::peek(&mut self.scanner, self.syntax.dialect)
    }

    fn begins_run(&mut self) -> bool {
        self.syntax.dialect == 1
            && match self.peek() {
                Token::Word(word) => !self.is_stopword(&lowercase(&unescape(word))),
                Token::Pattern => self.scanner.rest().starts_with(b"$"),
                token => matches!(token, Token::Number(_)),
            }
    }

    fn is_stopword(&self, word: &[u8]) -> bool {
        !self.syntax.keeps_stopwords && self.definition.is_stopword(word)
    }

    fn count(&mut self, clauses: usize) -> Result<()> {
        self.clauses += clauses;
        check_limit(self.clauses, CLAUSES_MAX, "clauses in a query")
    }
}

fn combine(mut children: Vec<Node>, parent: impl FnOnce(Vec<Node>) -> Node) -> Option<Node> {
    if children.len() > 1 {
        Some(parent(children))
    } else {
        children.pop()
    }
}
