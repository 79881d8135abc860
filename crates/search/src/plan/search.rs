//! FT.SEARCH: one sort, by a field or by score, and the content of the rows that stay.

use super::{DEFAULT_LIMIT, Format, Options, Plan, SearchFormat, add_distances};
use crate::definition::{Definition, Flag};
use crate::error::{Error, Result, check_limit};
use crate::limits::{CLAUSES_MAX, SKIPPED_ROWS_MAX, STEPS_MAX};
use crate::markup::{Markup, Styles};
use crate::pipeline::{
    Builder, Columns, Sort, SortKey, Source, parse_limit, property_name, unknown_property,
};
use crate::query::{self, Node, Parameters, Query};
use crate::syntax::{ArgCursor, Grammar};

#[derive(Default)]
struct Arguments<'a> {
    limit: Option<(usize, usize)>,
    /// The property of SORTBY, and true if the order is descending.
    sort_by: Option<(&'a [u8], bool)>,
    returned: Option<ArgCursor<'a>>,
    filters: Vec<Node>,
    styles: Styles,
    no_content: bool,
    with_scores: bool,
    with_payloads: bool,
    with_sort_keys: bool,
}

pub(super) fn plan(mut args: ArgCursor<'_>, definition: &Definition) -> Result<Plan> {
    let text = args.value_of("FT.SEARCH")?;
    let (mut options, mut arguments) = (Options::new(1), Arguments::default());
    while let Some(option) = args.option() {
        if !options.accept(&option, &mut args)? {
            arguments.parse(&option, &mut args, definition)?;
        }
    }
    let mut query = options.query(text, definition)?;
    query.restrict(arguments.filters);

    let mut builder = Builder::new(definition);
    add_distances(&query, &mut builder, arguments.returned.is_none())?;
    let columns = builder.columns();
    let (offset, count) = arguments.limit.unwrap_or((0, DEFAULT_LIMIT));
    let scores_differ = !query.terms.is_empty() || options.scorer.is_some();
    let is_ranked = arguments.sort_by.is_none() && scores_differ && count > 0;
    let score = (is_ranked || arguments.with_scores)
        .then(|| columns.add_hidden(b"", Source::Score))
        .transpose()?;
    let (sort_key, sort_column) = match arguments.sort_by {
        Some((name, is_descending)) => {
            let column = sort_column(name, columns, definition)?;
            (
                Some(SortKey {
                    column,
                    is_descending,
                }),
                column,
            )
        }
        // Without SORTBY, add an empty sort column, so that WITHSORTKEYS shows a null.
        None => (
            score.filter(|_| is_ranked).map(SortKey::descending),
            columns.add_hidden(b"", Source::Computed)?,
        ),
    };
    let has_content = !arguments.no_content && arguments.returned.is_none_or(|args| args.has(1));
    match arguments.returned {
        _ if !has_content => {}
        Some(names) => add_returned(names, &query, columns, definition)?,
        None => columns.load_all()?,
    }
    builder.sort(Sort::by(sort_key).limited(offset, count));

    let format = Format::Search(SearchFormat {
        score_column: score.filter(|_| arguments.with_scores),
        has_payload: arguments.with_payloads,
        sort_column: arguments.with_sort_keys.then_some(sort_column),
        has_content,
    });
    let scorer = score.map(|_| options.scorer.unwrap_or_default());
    let has_return = arguments.returned.is_some();
    let markup = markup(text, &options, arguments.styles, has_return, definition)?;
    Ok(Plan {
        markup: markup.filter(|_| has_content),
        is_deep: has_content && offset > SKIPPED_ROWS_MAX && query.nearest().is_none(),
        ..Plan::of_query(query, scorer, builder.build(), format, &options)
    })
}

impl<'a> Arguments<'a> {
    fn parse(
        &mut self,
        option: &str,
        args: &mut ArgCursor<'a>,
        definition: &Definition,
    ) -> Result<()> {
        match option {
            "LIMIT" => self.limit = Some(parse_limit(args)?),
            "SORTBY" => {
                self.sort_by = Some((property_name(args.value_of(option)?), args.descending()));
            }
            "RETURN" => self.returned = Some(args.counted(option)?),
            "HIGHLIGHT" => self.styles.parse_highlight(args)?,
            "SUMMARIZE" => self.styles.parse_summarize(args)?,
            "NOCONTENT" => self.no_content = true,
            "WITHSCORES" => self.with_scores = true,
            "WITHPAYLOADS" => self.with_payloads = true,
            "WITHSORTKEYS" => self.with_sort_keys = true,
            "FILTER" => self
                .filters
                .push(filter(args.values_of(3, option)?, definition)?),
            "GEOFILTER" => self
                .filters
                .push(filter(args.values_of(5, option)?, definition)?),
            "INKEYS" => {
                let keys = args.counted(option)?.rest();
                check_limit(keys.len(), CLAUSES_MAX, "keys in INKEYS")?;
                self.filters
                    .push(Node::Keys(keys.iter().map(|key| key.to_vec()).collect()));
            }
            _ => return Err(Error::unsupported("argument", option)),
        }
        check_limit(self.filters.len(), STEPS_MAX, "filters")
    }
}

/// Plans HIGHLIGHT and SUMMARIZE. It parses the query `text` again, since they need a copy of their own.
fn markup(
    text: &[u8],
    options: &Options<'_>,
    styles: Styles,
    has_return: bool,
    definition: &Definition,
) -> Result<Option<Markup>> {
    if styles.is_empty() {
        return Ok(None);
    }
    Markup::new(
        options.query(text, definition)?,
        styles,
        has_return,
        definition,
    )
    .map(Some)
}

fn filter(mut args: ArgCursor<'_>, definition: &Definition) -> Result<Node> {
    let name = args.value_of("FILTER")?;
    let id = definition
        .field_named(name)
        .ok_or_else(|| Error::about("Unknown field", name))?;
    match &definition.fields()[id] {
        field if field.has(Flag::NoIndex) => Ok(Node::Nothing),
        field => query::range((id, field), args.rest(), &Parameters::default()),
    }
}

fn sort_column(name: &[u8], columns: &mut Columns<'_>, definition: &Definition) -> Result<usize> {
    match (columns.position(name), definition.field_named(name)) {
        (Some(distance), _) => Ok(distance),
        (None, Some(field)) => columns.add_hidden(b"", Source::SortKey(field)),
        (None, None) => Err(unknown_property(name)),
    }
}

fn add_returned(
    mut names: ArgCursor<'_>,
    query: &Query,
    columns: &mut Columns<'_>,
    definition: &Definition,
) -> Result<()> {
    while let Some(name) = names.next() {
        let alias = names.optional("AS")?.unwrap_or(name);
        match query
            .probes
            .iter()
            .position(|probe| probe.alias.as_deref() == Some(name))
        {
            // Show the existing distance column, so that it comes first in the reply, as in Redis.
            Some(probe) if alias == name => columns.show(probe),
            Some(probe) => _ = columns.add(alias, Source::Distance(probe))?,
            None => _ = columns.add(alias, Source::Stored(definition.identifier(name)?))?,
        }
    }
    Ok(())
}
