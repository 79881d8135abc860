//! Regular expressions in filters, with work that is known before it is done.
//!
//! A Pike VM takes one step for each byte of the text and each character or class of the expression. Sizes
//! are counted on the syntax tree, so no detail of the engine decides a refusal.

use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{Compiler, Config, WhichCaptures};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, Hir, HirKind};

use crate::error::Error;
use crate::limits::{PATTERN_BYTES_MAX, PATTERN_RANGES_MAX, PATTERN_UNITS_MAX, VISIT_UNITS};
use crate::value::Document;

/// The cost, in about nanoseconds, of parsing a byte of a regex, and (below) of compiling a character range.
const BYTE_UNITS: u64 = 2000;
const RANGE_UNITS: u64 = 500;
/// The cost of case-folding a class of all characters, in work units of about a nanosecond.
const FOLD_UNITS: u64 = 8_000_000;
/// The deepest nesting of groups, which are compiled by recursion.
const NESTING_MAX: u32 = 32;

#[derive(Clone, Debug)]
pub(super) struct Pattern {
    machine: PikeVM,
    steps_per_byte: u64,
    ranges: u64,
}

impl Pattern {
    /// Compiles a regular expression. Returns it (`None` if invalid or too large), and the work done.
    pub(super) fn compile(source: &[u8]) -> (Option<Self>, u64) {
        let fold_units = wide_folds(&source[..source.len().min(PATTERN_BYTES_MAX)]) * FOLD_UNITS;
        if fold_units > PATTERN_UNITS_MAX {
            return (None, PATTERN_BYTES_MAX as u64 * VISIT_UNITS);
        }
        let compile = || {
            let source = std::str::from_utf8(source)
                .ok()
                .filter(|text| text.len() <= PATTERN_BYTES_MAX)?;
            let tree = ParserBuilder::new()
                .nest_limit(NESTING_MAX)
                .build()
                .parse(source)
                .ok()?;
            let ranges =
                Some(size_of(&tree, true)).filter(|ranges| *ranges <= PATTERN_RANGES_MAX)?;
            let config = Config::new().which_captures(WhichCaptures::Implicit);
            let automaton = Compiler::new()
                .configure(config)
                .build_from_hir(&tree)
                .ok()?;
            let machine = PikeVM::new_from_nfa(automaton).ok()?;
            Some(Self {
                machine,
                steps_per_byte: size_of(&tree, false),
                ranges,
            })
        };
        let pattern = compile();
        let ranges = pattern.as_ref().map_or(0, |pattern| pattern.ranges);
        (
            pattern,
            source.len().min(PATTERN_BYTES_MAX) as u64 * BYTE_UNITS
                + ranges * RANGE_UNITS
                + fold_units,
        )
    }

    pub(super) fn is_match(&self, text: &[u8], document: &Document<'_>) -> Result<bool, Error> {
        document.spend(
            (text.len() as u64 + 1) * (VISIT_UNITS + self.steps_per_byte) + self.ranges / 4,
        )?;
        Ok(self
            .machine
            .is_match(&mut self.machine.create_cache(), text))
    }
}

/// Counts the characters and character classes of a regular expression, with its repetitions expanded.
fn size_of(tree: &Hir, counts_ranges: bool) -> u64 {
    let parts = tree
        .kind()
        .subs()
        .iter()
        .map(|part| size_of(part, counts_ranges));
    let size = parts.fold(1, u64::saturating_add);
    match tree.kind() {
        HirKind::Literal(text) => text.0.len() as u64,
        HirKind::Class(Class::Unicode(class)) if counts_ranges => class.ranges().len() as u64,
        HirKind::Repetition(times) => {
            size.saturating_mul(times.max.unwrap_or(times.min).max(1).into())
        }
        _ => size,
    }
}

/// Returns an upper bound on how often parsing the regular expression `source` case-folds a character class
/// that may reach beyond ASCII, which is slow.
fn wide_folds(source: &[u8]) -> u64 {
    let count = |texts: &[&str]| {
        texts
            .iter()
            .map(|text| memchr::memmem::find_iter(source, text).count() as u64)
            .sum::<u64>()
    };
    let has_flag = |rest: &[u8]| {
        rest.iter()
            .take_while(|byte| b"imsRUux-".contains(byte))
            .any(|flag| *flag == b'i')
    };
    let ignores_case = source.split(|byte| *byte == b'?').skip(1).any(has_flag);
    let may_be_wide =
        !source.is_ascii() || count(&["\\", "^"]) > u64::from(source.starts_with(b"(?i)^"));
    match ignores_case && may_be_wide {
        true => count(&["[", "\\p", "\\P"]) + 2 * count(&["&&", "--", "~~"]),
        false => 0,
    }
}
