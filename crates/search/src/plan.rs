//! From the words of a command to its plan: queries, a pipeline, and the form of the reply.
//!
//! The front end and every shard make the same plan from the same words, so no plan travels.
//!
//! A [`Branch`] is a query with the stage that the shards run on its matches. Usually that is the first stage
//! of the pipeline. But the nearest k are known only after all shards have answered, so KNN has a stage of
//! its own, and the whole pipeline runs at the front end. FT.HYBRID has two such branches, and fuses them.

mod aggregate;
mod hybrid;
mod options;
mod search;

use std::num::NonZeroUsize;

use crate::definition::{Definition, FieldType};
use crate::error::{Error, Result, check_limit};
use crate::limits::{CURSOR_IDLE_MS_MAX, KEYS_MAX, REQUEST_BYTES_MAX};
use crate::markup::Markup;
use crate::pipeline::{Builder, Clause, GroupClause, Pipeline, SortKey, Source, Stage};
use crate::query::{Parameters, Query, Scorer, Statistics};
use crate::syntax::{Grammar, Words};
pub(crate) use hybrid::Fusion;
use options::Options;

/// The rows of FT.SEARCH and FT.HYBRID without LIMIT.
const DEFAULT_LIMIT: usize = 10;

/// A command that asks all shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Command {
    /// FT.SEARCH.
    Search = 0,
    /// FT.AGGREGATE.
    Aggregate = 1,
    /// FT.HYBRID.
    Hybrid = 2,
    /// FT.TAGVALS.
    TagValues = 3,
    /// FT.INFO.
    Info = 4,
    /// Up to [`KEYS_MAX`] keys of documents, for FT.DROPINDEX with DD.
    Keys = 5,
}

#[derive(Debug)]
pub(crate) struct Plan {
    /// Only the first branch is scored.
    pub(crate) branches: Vec<Branch>,
    pub(crate) fusion: Option<Fusion>,
    /// Its stages are those that the front end runs.
    pub(crate) pipeline: Pipeline,
    pub(crate) format: Format,
    pub(crate) markup: Option<Markup>,
    pub(crate) timeout_ms: Option<u64>,
    /// From dialect 3 on, a JSON path yields an array of all its values.
    pub(crate) loads_arrays: bool,
    /// Whether the shards would load the content of many rows that LIMIT skips.
    pub(crate) is_deep: bool,
}

#[derive(Debug)]
pub(crate) struct Branch {
    pub(crate) query: Query,
    /// `None` if no row needs a score.
    pub(crate) scorer: Option<Scorer>,
    pub(crate) stage: Stage,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Format {
    Search(SearchFormat),
    Aggregate(Option<CursorOptions>),
    Hybrid(Option<CursorOptions>),
    TagValues,
    Info,
    Keys,
}

/// The parts of each document that FT.SEARCH replies besides its key.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct SearchFormat {
    pub(crate) score_column: Option<usize>,
    pub(crate) has_payload: bool,
    pub(crate) sort_column: Option<usize>,
    pub(crate) has_content: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CursorOptions {
    pub(crate) count: usize,
    pub(crate) max_idle_ms: u64,
    /// The size of a full [batch](crate::batch); `None` if the rows come at once.
    pub(crate) batch_rows: Option<usize>,
}

impl Command {
    pub(crate) const ALL: [Self; 6] = [
        Self::Search,
        Self::Aggregate,
        Self::Hybrid,
        Self::TagValues,
        Self::Info,
        Self::Keys,
    ];
}

impl CursorOptions {
    const DEFAULT: Self = Self {
        count: 1000,
        max_idle_ms: CURSOR_IDLE_MS_MAX,
        batch_rows: None,
    };

    /// Takes WITHCURSOR or one of its options. Returns `false` for any other.
    fn accept(cursor: &mut Option<Self>, option: &str, words: &mut Words<'_>) -> Result<bool> {
        match (option, cursor.as_mut()) {
            ("WITHCURSOR", _) => *cursor = Some(Self::DEFAULT),
            ("COUNT", Some(cursor)) => {
                cursor.count = words.integer_of::<NonZeroUsize>(option)?.get();
            }
            ("MAXIDLE", Some(cursor)) => {
                // redis-py sends a fraction.
                cursor.max_idle_ms =
                    (words.magnitude_of(option)? as u64).clamp(1, CURSOR_IDLE_MS_MAX);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl Plan {
    pub(crate) fn new(command: Command, words: &[&[u8]], definition: &Definition) -> Result<Self> {
        let bytes = words.iter().map(|word| word.len() + 1).sum();
        check_limit(bytes, REQUEST_BYTES_MAX, "bytes of arguments")?;
        let (mut words, mut builder) = (Words::new(words), Builder::new(definition));
        let format = match command {
            Command::Search => return search::plan(words, definition),
            Command::Aggregate => return aggregate::plan(words, definition),
            Command::Hybrid => return hybrid::plan(words, definition),
            Command::TagValues => {
                group_by_tag(words.value_of("FT.TAGVALS")?, definition, &mut builder)?;
                Format::TagValues
            }
            Command::Info => Format::Info,
            Command::Keys => {
                builder.limit(0, KEYS_MAX);
                Format::Keys
            }
        };
        words.end()?;
        let options = Options::new(2);
        let query = options.query(b"*", definition)?;
        Ok(Self::of_query(
            query,
            None,
            builder.build(),
            format,
            &options,
        ))
    }

    /// Whether a first phase must count documents and words.
    pub(crate) fn needs_counts(&self) -> bool {
        let first = &self.branches[0];
        matches!(self.format, Format::Info)
            || self.markup.as_ref().is_some_and(Markup::needs_counts)
            || first.scorer.is_some() && !first.query.terms.is_empty()
    }

    /// Whether the words of documents matter.
    pub(crate) fn needs_words(&self) -> bool {
        self.branches
            .iter()
            .any(|branch| branch.scorer.is_some() || !branch.query.terms.is_empty())
    }

    pub(crate) fn empty_statistics(&self) -> Statistics {
        Statistics::new(self.branches[0].query.terms.len())
    }

    /// The pipeline must begin with the columns of [`add_distances`].
    fn of_query(
        query: Query,
        scorer: Option<Scorer>,
        mut pipeline: Pipeline,
        format: Format,
        options: &Options<'_>,
    ) -> Self {
        let stage = match query.nearest() {
            Some((probe, k)) => Stage::top(k, SortKey::ascending(probe)),
            None => pipeline.stages.remove(0),
        };
        Self::of_branches(
            vec![Branch {
                query,
                scorer,
                stage,
            }],
            pipeline,
            format,
            options,
        )
    }

    fn of_branches(
        branches: Vec<Branch>,
        pipeline: Pipeline,
        format: Format,
        options: &Options<'_>,
    ) -> Self {
        Self {
            branches,
            fusion: None,
            pipeline,
            format,
            markup: None,
            timeout_ms: options.timeout_ms,
            loads_arrays: options.syntax.dialect >= 3,
            is_deep: false,
        }
    }
}

/// Adds the first columns, so that the distance from each probe has the position of the probe.
fn add_distances(query: &Query, builder: &mut Builder<'_>, are_shown: bool) -> Result<()> {
    for (at, probe) in query.probes.iter().enumerate() {
        let name = probe.alias.as_deref().unwrap_or_default();
        let column = builder.columns().add_hidden(name, Source::Distance(at))?;
        if are_shown && probe.alias.is_some() {
            builder.columns().show(column);
        }
    }
    Ok(())
}

fn group_by_tag(name: &[u8], definition: &Definition, builder: &mut Builder<'_>) -> Result<()> {
    let field = definition
        .field_named(name)
        .ok_or_else(|| Error::about("No such field", name))?;
    if definition.fields()[field].kind() != FieldType::Tag {
        return Err(Error::about("Not a tag field:", name));
    }
    builder.columns().add_hidden(b"tag", Source::Tags(field))?;
    // Documents without tags would form the group of null.
    builder.add(&Clause::Filter(b"@tag"), &Parameters::default())?;
    builder.group(&GroupClause::parse(&mut Words::new(&[b"1", b"tag"]))?)
}
