//! FT.HYBRID: the best rows of a text search and of a vector search, fused into one ranking.
//!
//! Each list is merged over all shards before the fusion, so ranks are those of the whole index. RRF is
//! reciprocal rank fusion (Cormack, Clarke and Büttcher, 2009). With WITHCURSOR the lists stay apart.

use std::collections::BTreeMap;

use kvorum_vectors::Metric;

use super::{Branch, CursorOptions, DEFAULT_LIMIT, Format, Options, Plan};
use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::pipeline::{Builder, Clause, Sort, SortKey, Source, Stage, Table, property_name};
use crate::query::{Node, Probe, Query, Scorer};
use crate::syntax::{ArgCursor, Grammar, bad_arguments, keyword, magnitude, parse};
use crate::value::Row;

/// The positions of FT.HYBRID's score columns. The second holds a distance, later turned into a similarity.
const TEXT_SCORE: usize = 0;
const VECTOR_SCORE: usize = 1;
const FUSED_SCORE: usize = 2;

const YIELD: &str = "YIELD_SCORE_AS";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fusion {
    method: Method,
    metric: Metric,
}

#[derive(Clone, Copy, Debug)]
enum Method {
    ReciprocalRank {
        constant: f64,
    },
    /// A weighted sum, with the weights of the text score and of the vector similarity.
    Linear([f64; 2]),
}

struct VectorClause<'a> {
    field: &'a [u8],
    vector: &'a [u8],
    is_range: bool,
    attributes: BTreeMap<String, &'a [u8]>,
    filter: Option<&'a [u8]>,
}

struct CombineClause<'a> {
    method: Method,
    /// The number of rows that the text search and the vector search each contribute to the fusion.
    window: usize,
    alias: Option<&'a [u8]>,
}

pub(super) fn plan(mut args: ArgCursor<'_>, definition: &Definition) -> Result<Plan> {
    args.expect("SEARCH")?;
    let text = args.value_of("SEARCH")?;
    let (mut options, mut text_alias) = (Options::new(2), None);
    while !args.accept("VSIM") {
        match keyword(args.value_of("VSIM")?).as_str() {
            "SCORER" => options.scorer = Some(Scorer::parse(args.value_of("SCORER")?)?),
            YIELD => text_alias = Some(args.value_of(YIELD)?),
            other => return Err(Error::unsupported("argument", other)),
        }
    }
    let mut vector = VectorClause::parse(&mut args)?;
    let combine = CombineClause::parse(&mut args)?;
    let (mut clauses, mut cursor) = (Vec::new(), None);
    while let Some(option) = args.option() {
        // Ignore NOSORT: it allows any order, so sorted rows are correct too.
        if option != "NOSORT"
            && !CursorOptions::accept(&mut cursor, &option, &mut args)?
            && !options.accept(&option, &mut args)?
        {
            clauses.push(Clause::parse(&option, &mut args)?);
        }
    }

    let mut builder = Builder::new(definition);
    let aliases = [text_alias, vector.attributes.remove(YIELD), combine.alias];
    add_scores(
        aliases,
        clauses
            .iter()
            .any(|clause| matches!(clause, Clause::Load(_) | Clause::LoadAll)),
        &mut builder,
    )?;
    builder.sort(Sort::by([SortKey::descending(FUSED_SCORE)]));
    options.add_steps(&clauses, &mut builder)?;
    if cursor.is_none()
        && !clauses
            .iter()
            .any(|clause| matches!(clause, Clause::Limit { .. }))
    {
        builder.limit(0, DEFAULT_LIMIT);
    }

    let by_text = Branch {
        query: query_without_vectors(text, &options, definition)?,
        scorer: Some(options.scorer.unwrap_or_default()),
        stage: Stage::top(combine.window, SortKey::descending(TEXT_SCORE)),
    };
    let by_vector = vector.into_branch(combine.window, &options, definition)?;
    let metric = by_vector.query.probes[0].options.space.metric();
    Ok(Plan {
        fusion: Some(Fusion {
            method: combine.method,
            metric,
        }),
        ..Plan::of_branches(
            vec![by_text, by_vector],
            builder.build(),
            Format::Hybrid(cursor),
            &options,
        )
    })
}

impl<'a> VectorClause<'a> {
    fn parse(args: &mut ArgCursor<'a>) -> Result<Self> {
        let mut clause = Self {
            field: property_name(args.value_of("VSIM")?),
            vector: args.value_of("VSIM")?,
            is_range: args.accept("RANGE"),
            attributes: BTreeMap::new(),
            filter: None,
        };
        if clause.is_range || args.accept("KNN") {
            clause.add_attributes(args.counted("VSIM")?)?;
        }
        loop {
            // Only the first FILTER restricts the vector search. A later one filters the result rows.
            if clause.filter.is_none() && args.accept("FILTER") {
                let mut filter = if args.has_count() {
                    args.counted("FILTER")?
                } else {
                    args.values_of(1, "FILTER")?
                };
                clause.filter = Some(filter.value_of("FILTER")?);
                clause.add_attributes(filter)?;
            } else if let Some(name) = [YIELD, "POLICY", "BATCH_SIZE"]
                .into_iter()
                .find(|name| args.accept(name))
            {
                clause
                    .attributes
                    .insert(name.to_owned(), args.value_of(name)?);
            } else {
                return Ok(clause);
            }
        }
    }

    fn add_attributes(&mut self, mut args: ArgCursor<'a>) -> Result<()> {
        while let Some(name) = args.option() {
            let value = args.value_of(&name)?;
            self.attributes.insert(name, value);
        }
        Ok(())
    }

    fn into_branch(
        mut self,
        mut window: usize,
        options: &Options<'_>,
        definition: &Definition,
    ) -> Result<Branch> {
        let mut query = query_without_vectors(self.filter.unwrap_or(b"*"), options, definition)?;
        let blob = options.syntax.parameters.substitute(self.vector)?;
        let mut probe = if self.is_range {
            let radius = self.attributes.remove("RADIUS").and_then(magnitude);
            query.restrict(vec![Node::VectorRange(0)]);
            Probe::within(
                definition,
                self.field,
                blob,
                radius.ok_or_else(|| bad_arguments("RADIUS"))?,
            )?
        } else {
            let k = self
                .attributes
                .remove("K")
                .map_or(Some(DEFAULT_LIMIT), parse);
            window = window.min(k.ok_or_else(|| bad_arguments("K"))?);
            Probe::nearest(definition, self.field, blob, window)?
        };
        for (name, value) in self.attributes {
            probe.set(&name, value)?;
        }
        if probe.alias.is_some() {
            return Err(Error::unsupported("argument", "YIELD_DISTANCE_AS"));
        }
        query.probes.push(probe);
        Ok(Branch {
            query,
            scorer: None,
            stage: Stage::top(window, SortKey::ascending(VECTOR_SCORE)),
        })
    }
}

impl<'a> CombineClause<'a> {
    fn parse(args: &mut ArgCursor<'a>) -> Result<Self> {
        let mut clause = Self {
            method: Method::ReciprocalRank { constant: 60.0 },
            window: 20,
            alias: None,
        };
        match args.optional("COMBINE")?.map(keyword).as_deref() {
            None => return Ok(clause),
            Some("RRF") => {}
            Some("LINEAR") => clause.method = Method::Linear([0.3, 0.7]),
            Some(other) => return Err(Error::unsupported("COMBINE method", other)),
        }
        let mut arguments = if args.has_count() {
            args.counted("COMBINE")?
        } else {
            ArgCursor::new(&[])
        };
        while let Some(name) = arguments.option() {
            match (name.as_str(), &mut clause.method) {
                ("CONSTANT", Method::ReciprocalRank { constant: number })
                | ("ALPHA", Method::Linear([number, _]))
                | ("BETA", Method::Linear([_, number])) => {
                    *number = arguments.magnitude_of(&name)?;
                }
                ("WINDOW", _) => clause.window = arguments.integer_of(&name)?,
                (YIELD, _) => clause.alias = Some(arguments.value_of(YIELD)?),
                _ => return Err(Error::unsupported("argument", name)),
            }
        }
        clause.alias = args.optional(YIELD)?.or(clause.alias);
        Ok(clause)
    }
}

impl Fusion {
    /// Joins the rows of the text search and of the vector search by key.
    pub(crate) fn fuse(self, lists: impl Iterator<Item = Table>) -> Table {
        let mut fused: BTreeMap<Vec<u8>, Row> = BTreeMap::new();
        for (column, list) in [TEXT_SCORE, VECTOR_SCORE].into_iter().zip(lists) {
            for row in list.rows {
                let score = self.score(&row, column);
                let share = match self.method {
                    Method::ReciprocalRank { constant } => 1.0 / (constant + (row.rank + 1) as f64),
                    Method::Linear(weights) => weights[column] * score,
                };
                let values = &mut fused
                    .entry(row.key.clone())
                    .or_insert(Row { rank: 0, ..row })
                    .values;
                values[column] = score.into();
                values[FUSED_SCORE] =
                    (values[FUSED_SCORE].to_number().unwrap_or(0.0) + share).into();
            }
        }
        Table::of(fused.into_values().collect())
    }

    /// Returns FT.HYBRID's text and vector results unmerged. A row's one score is also its combined score.
    pub(crate) fn keep_apart(self, mut lists: impl Iterator<Item = Table>) -> [Table; 2] {
        [TEXT_SCORE, VECTOR_SCORE].map(|column| {
            let mut rows = lists.next().expect("two lists").rows;
            for row in &mut rows {
                let score = self.score(row, column);
                (row.values[column], row.values[FUSED_SCORE]) = (score.into(), score.into());
            }
            Table::of(rows)
        })
    }

    fn score(self, row: &Row, column: usize) -> f64 {
        let value = row.values[column].to_number().unwrap_or(0.0);
        if column == VECTOR_SCORE {
            self.similarity(value)
        } else {
            value
        }
    }

    fn similarity(self, distance: f64) -> f64 {
        match self.metric {
            Metric::L2 => 1.0 / (1.0 + distance),
            Metric::Cosine | Metric::InnerProduct => 1.0 - distance / 2.0,
        }
    }
}

/// Adds FT.HYBRID's text, vector and combined score columns. The client gets the columns that have an alias.
/// Without LOAD, it also gets the key and the combined score.
fn add_scores(
    aliases: [Option<&[u8]>; 3],
    has_load: bool,
    builder: &mut Builder<'_>,
) -> Result<()> {
    let columns = builder.columns();
    let defaults = [
        ("", Source::Score),
        ("", Source::Distance(0)),
        ("__score", Source::Computed),
    ];
    for (alias, (name, source)) in aliases.into_iter().zip(defaults) {
        match alias {
            Some(alias) => columns.add(alias, source)?,
            None => columns.add_hidden(name.as_bytes(), source)?,
        };
    }
    if !has_load {
        columns.show(FUSED_SCORE);
        columns.add(b"__key", Source::Key)?;
    }
    Ok(())
}

fn query_without_vectors(
    text: &[u8],
    options: &Options<'_>,
    definition: &Definition,
) -> Result<Query> {
    let query = options.query(text, definition)?;
    if !query.probes.is_empty() {
        return Err(Error::new("FT.HYBRID takes a vector only in VSIM"));
    }
    Ok(query)
}
