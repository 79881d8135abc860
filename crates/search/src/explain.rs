//! FT.EXPLAIN: the tree of a parsed query as indented text, in Redis's notation.

use std::ops::RangeInclusive;

use kvorum_vectors::Goal;

use crate::definition::{Definition, FieldId, FieldType};
use crate::error::{Result, excerpt};
use crate::plan::{Command, Plan};
use crate::query::{Form, Node, Probe, Proximity, Query, TextTerm};
use crate::text::Pattern;

struct Printer<'a> {
    definition: &'a Definition,
    query: &'a Query,
    text_fields: usize,
    text: String,
    depth: usize,
}

/// Explains the query in the arguments of FT.SEARCH or FT.AGGREGATE after the name of the index.
pub fn explain(words: &[&[u8]], definition: &Definition) -> Result<String> {
    let plan = Plan::new(Command::Search, words, definition)
        .or_else(|error| Plan::new(Command::Aggregate, words, definition).or(Err(error)))?;
    let (query, fields) = (&plan.branches[0].query, definition.fields().iter());
    let mut printer = Printer {
        definition,
        query,
        text_fields: fields
            .filter(|field| field.kind() == FieldType::Text)
            .count(),
        text: String::new(),
        depth: 0,
    };
    match (query.nearest(), &query.root) {
        (None, root) => printer.node(root),
        (Some((probe, _)), Node::Everything) => printer.node(&Node::VectorRange(probe)),
        (Some((probe, _)), root) => {
            printer.block("VECTOR {", |printer| printer.node(root));
            printer.append(&format!(" => {}", printer.probe(&query.probes[probe])));
        }
    }
    Ok(printer.text)
}

impl<'a> Printer<'a> {
    fn node(&mut self, node: &Node) {
        match node {
            Node::Everything => self.line("<WILDCARD>"),
            Node::Nothing => self.line("<empty>"),
            Node::And(children, Proximity::PHRASE) => self.parent(node, "EXACT {", children),
            Node::And(children, proximity) => {
                self.parent(node, "INTERSECT {", children);
                self.proximity(*proximity);
            }
            Node::Or(children) => match (self.word_forms(children), &children[..]) {
                (Some(forms), _) => self.word(node, &forms),
                (None, [only]) => self.node(only),
                (None, _) => self.parent(node, "UNION {", children),
            },
            Node::Not(child) => self.block("NOT{", |printer| printer.node(child)),
            Node::Optional(child) => self.block("OPTIONAL{", |printer| printer.node(child)),
            Node::Weighted(weight, child) => {
                self.node(child);
                self.append(&format!(" => {{ $weight: {weight}; }}"));
            }
            Node::Text(term) => {
                let pattern = pattern(&self.query.terms[*term].pattern);
                self.line(&(self.prefix(node) + &pattern));
            }
            Node::Tags(field, tags) => self.tags(*field, tags.iter().map(|tag| word(tag))),
            Node::TagPattern(field, tag) => self.tags(*field, [pattern(tag)].into_iter()),
            Node::Numeric(field, range) => self.line(&numeric(&self.name(*field), range)),
            Node::Geo(field, circle) => {
                self.line(&format!("GEO {}:{{{circle}}}", self.name(*field)));
            }
            Node::Missing(field) => self.line(&format!("ISMISSING{{{}}}", self.name(*field))),
            Node::VectorRange(probe) => {
                self.line(&format!(
                    "VECTOR {}",
                    self.probe(&self.query.probes[*probe])
                ));
            }
            Node::Keys(keys) => {
                let keys = Vec::from_iter(keys.iter().map(|key| word(key)));
                self.line(&format!("IDS {{{}}}", keys.join(",")));
            }
        }
    }

    fn parent(&mut self, node: &Node, title: &str, children: &[Node]) {
        self.block(&(self.prefix(node) + title), |printer| {
            children.iter().for_each(|child| printer.node(child));
        });
    }

    fn proximity(&mut self, proximity: Proximity) {
        if !proximity.is_free() {
            let slop = proximity.slop.map(|slop| format!(" $slop: {slop};"));
            let (slop, is_in_order) = (slop.unwrap_or_default(), proximity.is_in_order);
            self.append(&format!(" => {{{slop} $inorder: {is_in_order}; }}"));
        }
    }

    /// The terms of a union, if they are a word and its expansions by stemming.
    fn word_forms(&self, children: &[Node]) -> Option<Vec<&'a TextTerm>> {
        let terms = children.iter().map(|child| match child {
            Node::Text(term) => Some(&self.query.terms[*term]),
            _ => None,
        });
        let terms: Vec<_> = terms.collect::<Option<_>>()?;
        matches!(terms.last()?.form, Form::Stem).then_some(terms)
    }

    fn word(&mut self, node: &Node, forms: &[&TextTerm]) {
        let prefix = self.prefix(node);
        let original = format!("{prefix}{}", pattern(&forms[0].pattern));
        if forms[1].fields.is_empty() {
            return self.line(&original);
        }
        self.block(&format!("{prefix}UNION {{"), |printer| {
            printer.line(&original);
            for term in forms[1..].iter().rev() {
                let mark = match term.form {
                    Form::Stem => "+",
                    Form::Word => "",
                };
                let stem = pattern(&term.pattern);
                printer.line(&format!("{prefix}{mark}{stem}(expanded)"));
            }
        });
    }

    fn tags(&mut self, field: FieldId, tags: impl Iterator<Item = String>) {
        self.block(&format!("TAG:@{} {{", self.name(field)), |printer| {
            tags.for_each(|tag| printer.line(&tag));
        });
    }

    fn probe(&self, probe: &Probe) -> String {
        let goal = match probe.goal {
            Goal::Nearest { k, .. } => format!("K={k} nearest vectors"),
            Goal::Within { radius, .. } => {
                format!("Vectors that are within {radius} distance radius")
            }
        };
        let alias = probe.alias.as_deref();
        let alias = alias.map(|alias| format!(", yields distance as `{}`", excerpt(alias)));
        let (field, alias) = (self.name(probe.field), alias.unwrap_or_default());
        format!("{{{goal} in vector index associated with field @{field}{alias}}}")
    }

    /// Returns a prefix such as `@title:`, if all words of a node are limited to the same text fields.
    fn prefix(&self, node: &Node) -> String {
        match self.scope(node) {
            Some([]) => "@NULL:".to_owned(),
            Some(fields) if fields.len() < self.text_fields => {
                let names = Vec::from_iter(fields.iter().map(|field| self.name(*field)));
                format!("@{}:", names.join("|"))
            }
            _ => String::new(),
        }
    }

    fn scope(&self, node: &Node) -> Option<&'a [FieldId]> {
        match node {
            Node::Text(term) => Some(&self.query.terms[*term].fields),
            Node::Or(children) if self.word_forms(children).is_some() => self.scope(&children[0]),
            Node::And(children, _) | Node::Or(children) => {
                let mut scopes = children.iter().map(|child| self.scope(child));
                let first = scopes.next()??;
                scopes.all(|scope| scope == Some(first)).then_some(first)
            }
            _ => None,
        }
    }

    /// Returns a field's name. A long one is truncated, since thousands of lines may repeat it.
    fn name(&self, field: FieldId) -> String {
        excerpt(self.definition.fields()[field].name()).into_owned()
    }

    fn block(&mut self, title: &str, content: impl FnOnce(&mut Self)) {
        self.line(title);
        self.depth += 1;
        content(self);
        self.depth -= 1;
        self.line("}");
    }

    fn line(&mut self, line: &str) {
        self.text += &"  ".repeat(self.depth);
        self.text += &line.replace(['\r', '\n'], " ");
        self.text.push('\n');
    }

    fn append(&mut self, text: &str) {
        self.text.pop();
        self.text += &text.replace(['\r', '\n'], " ");
        self.text.push('\n');
    }
}

fn word(text: &[u8]) -> String {
    match text {
        [] => "\"\"".to_owned(),
        _ => String::from_utf8_lossy(text).into_owned(),
    }
}

fn pattern(pattern: &Pattern) -> String {
    match pattern {
        Pattern::Exact(text) => word(text),
        Pattern::Prefix(text) => format!("PREFIX{{{}*}}", word(text)),
        Pattern::Suffix(text) => format!("SUFFIX{{*{}}}", word(text)),
        Pattern::Infix(text) => format!("INFIX{{*{}*}}", word(text)),
        Pattern::Wildcard(text) => format!("WILDCARD{{{}}}", word(text)),
        Pattern::Fuzzy(text, _) => format!("FUZZY{{{}}}", word(text)),
    }
}

/// Formats a numeric range. The parser turns an exclusive bound into the adjacent float. To undo that, a
/// bound is shown as exclusive if the next float outside the range has fewer digits.
fn numeric(name: &str, range: &RangeInclusive<f64>) -> String {
    let spell = |bound: f64, beside: f64| match beside.to_string().len() < bound.to_string().len() {
        true => (beside + 0.0, "<"),
        false => (bound, "<="),
    };
    let (low, above) = spell(*range.start(), range.start().next_down());
    let (high, below) = spell(*range.end(), range.end().next_up());
    format!("NUMERIC {{{low:.6} {above} @{name} {below} {high:.6}}}")
}
