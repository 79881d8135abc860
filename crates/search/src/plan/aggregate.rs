//! Plans FT.AGGREGATE, whose arguments list the steps of the pipeline.

use super::{CursorOptions, Format, Options, Plan, add_distances};
use crate::batch::{Batch, RESUME};
use crate::definition::Definition;
use crate::error::Result;
use crate::pipeline::{Builder, Clause, Source};
use crate::query::Scorer;
use crate::syntax::{ArgCursor, Grammar};

pub(super) fn plan(mut args: ArgCursor<'_>, definition: &Definition) -> Result<Plan> {
    let text = args.value_of("FT.AGGREGATE")?;
    let (mut options, mut clauses) = (Options::new(1), Vec::new());
    let (mut adds_scores, mut cursor, mut batch) = (false, None, None);
    while let Some(option) = args.option() {
        match option.as_str() {
            "ADDSCORES" => adds_scores = true,
            RESUME => batch = Some(Batch::parse(&mut args)?),
            _ if CursorOptions::accept(&mut cursor, &option, &mut args)? => {}
            _ if options.accept(&option, &mut args)? => {}
            _ => clauses.push(Clause::parse(&option, &mut args)?),
        }
    }
    let query = options.query(text, definition)?;
    let mut builder = Builder::new(definition);
    add_distances(&query, &mut builder, true)?;
    if adds_scores {
        builder.columns().add(b"__score", Source::Score)?;
    }
    options.add_steps(&clauses, &mut builder)?;
    // BM25 is meaningless for a query without words, such as `*`. redis-py expects the TFIDF score then.
    let default_scorer = if query.terms.is_empty() {
        Scorer::TfIdf
    } else {
        Scorer::default()
    };
    let scorer = adds_scores.then(|| options.scorer.unwrap_or(default_scorer));
    let mut pipeline = builder.build();
    if let (Some(cursor), [stage], None) = (&mut cursor, &mut pipeline.stages[..], query.nearest())
    {
        // Fetch one row more than a page, to learn whether the cursor has another page.
        let rows = batch
            .as_ref()
            .map_or(0, |batch| batch.rows)
            .max(cursor.count.saturating_add(1));
        cursor.batch_rows = stage.narrow_to_batch(batch, rows).then_some(rows);
    }
    Ok(Plan::of_query(
        query,
        scorer,
        pipeline,
        Format::Aggregate(cursor),
        &options,
    ))
}
