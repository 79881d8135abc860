//! Chooses the order of day and month for each input, before the job begins.

use super::{DateOrder, OrderEvidence};
use crate::error::{Result, warn};
use crate::table::read::Syntax;
use crate::table::sample::{Extent, Sample, Sampler};

/// Decides for each input the order of day, month and year in a column, and returns the order that all share.
///
/// An input's own dates decide first. A file of one day cannot show its order, so the other inputs decide
/// next. Without an order, an ambiguous date is a bad record.
pub(in crate::table) fn settle_order(
    sampler: &Sampler<'_>,
    samples: &mut [Sample],
    column: usize,
) -> Result<Option<DateOrder>> {
    let (name, given) = (&sampler.wanted[column].name, sampler.query.date_order);
    let evidence = |sample: &Sample| sample.profiles[column].date_evidence;
    let mut all = samples
        .iter()
        .map(evidence)
        .fold(OrderEvidence::default(), OrderEvidence::plus);
    sampler.progress.reset();
    for sample in samples.iter_mut() {
        // Read on: a sorted file may have many rows before a day above 12 reveals the order.
        if given.is_none() && evidence(sample).is_open() {
            sampler.read(sample, Extent::DateOrder(column))?;
            all = all.plus(evidence(sample));
        }
    }
    sampler.progress.finish_and_clear();
    let customary = (all.is_open() && all.has_dots).then_some(DateOrder::Dmy);
    let shared = given.or(all.order()).or(customary);
    let mut guessed = None;
    for sample in samples {
        // The store's keys are spread over the inputs at random, so all those inputs share one date order.
        let is_file = sample.layout.syntax != Syntax::Keys;
        let own = if is_file { evidence(sample) } else { all };
        sample.layout.date_orders.resize(sampler.wanted.len(), None);
        sample.layout.date_orders[column] = given.or(own.order()).or(shared);
        if given.is_none() && own.is_open() {
            guessed.get_or_insert_with(|| {
                if is_file {
                    sample.chunk.name()
                } else {
                    "the store".to_owned()
                }
            });
        }
    }
    if let Some((input, order)) = guessed.zip(shared) {
        warn(&format!(
            "the column {name:?} of {input} leaves day and month in doubt, and is read as {}: if that is \
             wrong, give --date-order",
            order.describe()
        ));
    }
    if all.has_short_years {
        let order = shared.map_or(String::new(), |order| {
            format!(", in the order {} (see --date-order)", order.describe())
        });
        warn(&format!(
            "the column {name:?} has years of two digits, which are read as 1969 to 2068{order}"
        ));
    }
    Ok(shared)
}
