//! From the arguments of a command to its plan: queries, a pipeline, and the form of the reply.
//!
//! The front end and every shard make the same plan from the same arguments, so no plan travels.
//!
//! A [`Branch`] is a query with the stage that the shards run on its matches. Usually that is the first stage
//! of the pipeline. But the nearest k are known only after all shards have answered, so KNN has a stage of
//! its own, and the whole pipeline runs at the front end. FT.HYBRID has two such branches, and fuses them.

mod aggregate;
mod hybrid;
mod options;
mod search;
mod spelling;

use std::num::NonZeroUsize;

use kvorum_keyspace::collection::Kind;

use crate::definition::{Definition, FieldType};
use crate::error::{Error, Result, check_limit};
use crate::limits::{CLAUSES_MAX, CURSOR_IDLE_MS_MAX, KEYS_MAX, REQUEST_BYTES_MAX};
use crate::markup::Markup;
use crate::pipeline::{Builder, Clause, GroupClause, Pipeline, Sort, SortKey, Source, Stage};
use crate::query::{Node, Parameters, Query, Scorer, Statistics};
use crate::syntax::{ArgCursor, Grammar};
pub(crate) use hybrid::Fusion;
use options::Options;
use spelling::Spelling;

/// The number of rows that FT.SEARCH and FT.HYBRID return without LIMIT.
const DEFAULT_LIMIT: usize = 10;

/// A command that queries all shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Command {
    Search = 0,
    Aggregate = 1,
    Hybrid = 2,
    TagValues = 3,
    Info = 4,
    /// Up to [`KEYS_MAX`] keys of documents, for FT.DROPINDEX with DD.
    Keys = 5,
    Get = 6,
    GetMany = 7,
    Spellcheck = 8,
}

#[derive(Debug)]
pub(crate) struct Plan {
    /// The queries that the shards run: two for FT.HYBRID, else one. Only the first is scored.
    pub(crate) branches: Vec<Branch>,
    pub(crate) fusion: Option<Fusion>,
    /// The pipeline, with only the stages that run after the shards' results are merged.
    pub(crate) pipeline: Pipeline,
    pub(crate) format: Format,
    pub(crate) markup: Option<Markup>,
    pub(crate) timeout_ms: Option<u64>,
    /// From dialect 3 on, a JSON path yields an array of all its values.
    pub(crate) loads_arrays: bool,
    /// Whether the shards would load the content of many rows that LIMIT skips.
    pub(crate) is_deep: bool,
    /// The keys of FT.GET or FT.MGET, in the order of the reply.
    pub(crate) requested: Vec<Vec<u8>>,
    pub(crate) spelling: Option<Box<Spelling>>,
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
    /// The reply of FT.MGET if `is_list`, and else of FT.GET.
    Documents {
        is_list: bool,
    },
    Spelling,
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
    /// The rows that the cursor fetches in one [batch](crate::batch); `None` if it fetches all at once.
    pub(crate) batch_rows: Option<usize>,
}

impl Command {
    pub(crate) const ALL: [Self; 9] = [
        Self::Search,
        Self::Aggregate,
        Self::Hybrid,
        Self::TagValues,
        Self::Info,
        Self::Keys,
        Self::Get,
        Self::GetMany,
        Self::Spellcheck,
    ];
}

impl CursorOptions {
    const DEFAULT: Self = Self {
        count: 1000,
        max_idle_ms: CURSOR_IDLE_MS_MAX,
        batch_rows: None,
    };

    /// Parses WITHCURSOR or one of its options. Returns `false` for any other option.
    fn accept(cursor: &mut Option<Self>, option: &str, words: &mut ArgCursor<'_>) -> Result<bool> {
        match (option, cursor.as_mut()) {
            ("WITHCURSOR", _) => *cursor = Some(Self::DEFAULT),
            ("COUNT", Some(cursor)) => {
                cursor.count = words.integer_of::<NonZeroUsize>(option)?.get();
            }
            ("MAXIDLE", Some(cursor)) => {
                // Accept a fractional number, which redis-py sends.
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
        let (mut words, mut builder) = (ArgCursor::new(words), Builder::new(definition));
        let format = match command {
            Command::Search => return search::plan(words, definition),
            Command::Aggregate => return aggregate::plan(words, definition),
            Command::Hybrid => return hybrid::plan(words, definition),
            Command::Spellcheck => return spelling::plan(words, definition),
            Command::Get => return Self::of_keys(&[words.value_of("FT.GET")?], false, definition),
            Command::GetMany => return Self::of_keys(words.rest(), true, definition),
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

    /// Returns whether all shards must count documents and words before the search itself.
    pub(crate) fn needs_counts(&self) -> bool {
        let first = &self.branches[0];
        matches!(self.format, Format::Info | Format::Spelling)
            || self.is_normalized()
            || self.markup.as_ref().is_some_and(Markup::needs_counts)
            || first.scorer.is_some() && !first.query.terms.is_empty()
    }

    /// Whether the scorer is BM25STD.NORM, which needs the plan of [`Self::for_best_score`] to run first.
    pub(crate) fn is_normalized(&self) -> bool {
        self.branches[0].scorer == Some(Scorer::Bm25Normalized)
    }

    /// Returns a plan whose one row has, in its last column, the best BM25STD score of this plan's matches.
    pub(crate) fn for_best_score(mut self, definition: &Definition) -> Result<Self> {
        let (query, mut builder) = (self.branches.swap_remove(0).query, Builder::new(definition));
        add_distances(&query, &mut builder, false)?;
        let score = builder.columns().add_hidden(b"", Source::Score)?;
        builder.sort(Sort::by([SortKey::descending(score)]).limited(0, 1));
        let (format, options) = (Format::Aggregate(None), Options::new(2));
        Ok(Self {
            timeout_ms: self.timeout_ms,
            ..Self::of_query(query, Some(Scorer::Bm25), builder.build(), format, &options)
        })
    }

    /// Adapts the plan to the document and word counts that the shards have reported.
    pub(crate) fn follow_counts(&mut self, statistics: &Statistics) {
        if let Some(spelling) = &mut self.spelling {
            spelling.seek_misspelled(&mut self.branches[0].query, statistics);
        }
    }

    /// Whether a scan must tokenize the text fields of documents.
    pub(crate) fn needs_words(&self) -> bool {
        self.branches
            .iter()
            .any(|branch| branch.scorer.is_some() || !branch.query.terms.is_empty())
    }

    pub(crate) fn empty_statistics(&self) -> Statistics {
        Statistics::new(self.branches[0].query.terms.len())
    }

    /// Plans FT.GET or FT.MGET. As in Redis, a JSON document yields no fields.
    fn of_keys(keys: &[&[u8]], is_list: bool, definition: &Definition) -> Result<Self> {
        check_limit(keys.len(), CLAUSES_MAX, "keys")?;
        let requested = Vec::from_iter(keys.iter().map(|key| key.to_vec()));
        let (options, mut builder) = (Options::new(2), Builder::new(definition));
        let mut query = options.query(b"*", definition)?;
        query.root = Node::Keys(requested.iter().cloned().collect());
        match definition.kind() {
            Kind::Json => _ = builder.columns().add_hidden(b"", Source::Computed)?,
            _ => builder.columns().load_all()?,
        }
        let format = Format::Documents { is_list };
        Ok(Self {
            requested,
            ..Self::of_query(query, None, builder.build(), format, &options)
        })
    }

    /// Plans a single query. The pipeline must begin with the columns of [`add_distances`].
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
            requested: Vec::new(),
            spelling: None,
        }
    }
}

/// Adds the first columns of a row: column `i` holds the distance from the query's `i`th vector.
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
    group_by(Source::Tags(field), &[], builder)
}

/// Groups the documents by each item of a list. `reducers` has the syntax of GROUPBY.
fn group_by(list: Source, reducers: &[&str], builder: &mut Builder<'_>) -> Result<()> {
    builder.columns().add_hidden(b"item", list)?;
    // Drop documents with an empty list, which would otherwise form a group with the value null.
    builder.add(&Clause::Filter(b"@item"), &Parameters::default())?;
    let words = ["1", "item"].iter().chain(reducers);
    let words = Vec::from_iter(words.map(|word| word.as_bytes()));
    builder.group(&GroupClause::parse(&mut ArgCursor::new(&words))?)
}
