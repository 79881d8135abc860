//! Chooses the order of day and month for each input, before the job begins.

use super::{DateOrder, OrderEvidence};
use crate::error::Result;
use crate::table::sample::{Extent, Sample, Sampler};

/// Decides for each input the order of day, month and year in a column, and returns the order that all share.
///
/// Only a file's own dates decide, since the file beside it may come from another country. Without an order,
/// an ambiguous date is a bad record.
pub(in crate::table) fn settle_order(
    sampler: &Sampler<'_>,
    samples: &mut [Sample],
    column: usize,
) -> Result<Option<DateOrder>> {
    let given = sampler.query.date_order;
    let evidence = |sample: &Sample| sample.profiles[column].date_evidence;
    let (mut all, mut of_keys) = (OrderEvidence::default(), OrderEvidence::default());
    sampler.progress.reset();
    for sample in samples.iter_mut() {
        // Read on: a sorted file may have many rows before a day above 12 reveals the order.
        if given.is_none() && evidence(sample).is_open() {
            sampler.read(sample, Extent::DateOrder(column))?;
        }
        all = all.plus(evidence(sample));
        if sample.is_of_keys() {
            of_keys = of_keys.plus(evidence(sample));
        }
    }
    sampler.progress.finish_and_clear();
    for sample in samples {
        // The store's keys are spread over the inputs at random, so all those inputs share one date order.
        let own = if sample.is_of_keys() {
            of_keys
        } else {
            evidence(sample)
        };
        sample.layout.date_orders.resize(sampler.wanted.len(), None);
        sample.layout.date_orders[column] = given.or(own.order());
    }
    Ok(given.or(all.order()))
}
