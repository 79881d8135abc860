//! FT.SPELLCHECK: an aggregation over the words that are close to the misspelled words of a query.
//!
//! 1. The counting phase counts the documents with each word of the query. A word with none is misspelled.
//! 2. The second phase searches for each misspelled word as a fuzzy term. It groups the matching documents
//!    by their [`NearWord`]s, and counts each group.
//! 3. The front end divides the counts by the number of documents, and applies the client's dictionaries.

use std::collections::BTreeMap;
use std::mem;

use super::{Format, Options, Plan, group_by};
use crate::definition::{Definition, FieldId, FieldType};
use crate::error::{Error, Result, check_limit, excerpt};
use crate::lexicon::blocks_in;
use crate::limits::{CLAUSES_MAX, PATTERN_BYTES_MAX, SPELLING_EDITS_MAX, UNSLICED_UNITS_MAX};
use crate::pipeline::{Builder, Source, check_memory};
use crate::query::{NearWord, Node, Query, Statistics};
use crate::report::{Correction, Report};
use crate::syntax::{ArgCursor, Grammar, bad_arguments};
use crate::text::{Pattern, lowercase};
use crate::value::{Row, Value};

/// The cost (estimated in ns) of comparing a dictionary's word with a query's, besides the edit distance.
const COMPARE_UNITS: usize = 100;
/// The memory in bytes of one spelling suggestion, not counting its word.
const SUGGESTION_BYTES: usize = 200;

#[derive(Default, Debug)]
pub(crate) struct Spelling {
    /// Each word of the query, with the fields in which the client's query searches for it.
    words: Vec<(Vec<u8>, Vec<FieldId>)>,
    edits: usize,
    /// The encoded dictionaries of TERMS INCLUDE, by name. The shards do not get their contents.
    included: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The encoded dictionaries of TERMS EXCLUDE, by name.
    excluded: BTreeMap<Vec<u8>, Vec<u8>>,
    /// For each word of the query, the number of documents that contain it, summed over all shards.
    statistics: Statistics,
}

pub(super) fn plan(mut args: ArgCursor<'_>, definition: &Definition) -> Result<Plan> {
    let text = args.value_of("FT.SPELLCHECK")?;
    let (mut options, mut spelling) = (Options::new(1), Spelling::default());
    (options.syntax.is_verbatim, spelling.edits) = (true, 1);
    while let Some(option) = args.option() {
        match option.as_str() {
            "DISTANCE" => match args.integer_of(&option)? {
                edits @ 1..=SPELLING_EDITS_MAX => spelling.edits = edits,
                _ => return Err(bad_arguments(&option)),
            },
            "TERMS" => {
                let dictionaries = match args.option().as_deref() {
                    Some("INCLUDE") => &mut spelling.included,
                    Some("EXCLUDE") => &mut spelling.excluded,
                    _ => return Err(bad_arguments(&option)),
                };
                dictionaries.insert(args.value_of(&option)?.to_vec(), Vec::new());
            }
            _ if options.accept(&option, &mut args)? => {}
            _ => return Err(Error::unsupported("argument", option)),
        }
    }
    let mut terms = options.query(text, definition)?.terms;
    terms.retain(|term| matches!(&term.pattern, Pattern::Exact(word) if !word.is_empty()));
    let mut fields = Vec::from_iter(0..definition.fields().len());
    fields.retain(|field| definition.fields()[*field].kind() == FieldType::Text);
    let clauses = terms.len() * fields.len();
    check_limit(clauses, CLAUSES_MAX, "clauses in a query")?;
    for term in &mut terms {
        let word = term.pattern.prefix().to_vec();
        check_limit(word.len(), PATTERN_BYTES_MAX, "bytes in a word")?;
        // As in Redis, a word is correct if any text field contains it.
        let scope = mem::replace(&mut term.fields, fields.clone());
        spelling.words.push((word, scope));
    }
    let query = Query {
        root: Node::Nothing,
        terms,
        probes: Vec::new(),
    };
    let mut builder = Builder::new(definition);
    group_by(Source::NearWords, &["REDUCE", "COUNT", "0"], &mut builder)?;
    Ok(Plan {
        spelling: Some(spelling.into()),
        ..Plan::of_query(query, None, builder.build(), Format::Spelling, &options)
    })
}

impl Spelling {
    /// Copies the dictionaries that FT.SPELLCHECK names. `find` returns no bytes for an unknown name.
    pub(crate) fn read_dictionaries<'a>(&mut self, find: impl Fn(&[u8]) -> &'a [u8]) -> Result<()> {
        for (name, encoded) in self.included.iter_mut().chain(&mut self.excluded) {
            *encoded = find(name).to_vec();
            if encoded.is_empty() {
                let name = excerpt(name);
                return Err(Error::new(format_args!("Dict does not exist: {name}")));
            }
        }
        Ok(())
    }

    /// Turns the query into a fuzzy search for those of its words that no document contains.
    pub(crate) fn seek_misspelled(&mut self, query: &mut Query, statistics: &Statistics) {
        self.statistics.clone_from(statistics);
        let nodes = self.misspelled().map(|at| {
            query.terms[at].pattern = Pattern::Fuzzy(self.words[at].0.clone(), self.edits);
            Node::Text(at)
        });
        query.root = Node::Or(nodes.collect());
    }

    /// Builds the FT.SPELLCHECK reply. Each row of `groups` has a suggested word and its document count.
    pub(crate) fn report(&self, groups: &[Row]) -> Result<Report> {
        // For each query word and suggestion: its number of documents, and whether a queried field has it.
        let mut found = vec![BTreeMap::<&[u8], (f64, bool)>::new(); self.words.len()];
        for group in groups {
            if let [Value::Text(encoded), count] = &group.values[..]
                && let Some(near) = NearWord::decode(encoded)
                && let Some((_, scope)) = self.words.get(near.term)
            {
                let (documents, is_sought) = found[near.term].entry(near.word).or_default();
                match near.field {
                    Some(field) => *is_sought |= scope.contains(&field),
                    None => *documents = count.to_number().unwrap_or(0.0),
                }
            }
        }
        let (mut corrections, mut units, mut bytes) = (Vec::new(), 0, 0);
        for at in self.misspelled() {
            let word = &self.words[at].0;
            if !within_edits(&self.excluded, word, 0, &mut units)?.is_empty() {
                continue;
            }
            for included in within_edits(&self.included, word, self.edits, &mut units)? {
                bytes += included.len() + SUGGESTION_BYTES;
                check_memory(bytes)?;
                found[at].entry(included).or_insert((0.0, true));
            }
            let total = self.statistics.documents.max(1) as f64;
            let sought = found[at].iter().filter(|(_, (_, is_sought))| *is_sought);
            let mut suggestions =
                Vec::from_iter(sought.map(|(near, (count, _))| (count / total, near.to_vec())));
            suggestions.sort_by(|one, other| other.0.total_cmp(&one.0));
            let word = word.clone();
            corrections.push(Correction { word, suggestions });
        }
        Ok(Report::Corrections(corrections))
    }

    fn misspelled(&self) -> impl Iterator<Item = usize> {
        (0..self.words.len()).filter(|at| self.statistics.frequencies[*at] == 0)
    }
}

/// Returns the words of dictionaries that are at most `edits` away from `word`. Adds the work to `units`.
fn within_edits<'a>(
    dictionaries: &'a BTreeMap<Vec<u8>, Vec<u8>>,
    word: &[u8],
    edits: usize,
    units: &mut u64,
) -> Result<Vec<&'a [u8]>> {
    let (pattern, mut near) = (Pattern::Fuzzy(word.to_vec(), edits), Vec::new());
    for other in dictionaries.values().flat_map(|encoded| blocks_in(encoded)) {
        *units += (COMPARE_UNITS + 2 * word.len() * other.len()) as u64;
        check_limit(*units, UNSLICED_UNITS_MAX, "units of work on dictionaries")?;
        near.extend(pattern.matches(&lowercase(other)).then_some(other));
    }
    Ok(near)
}
