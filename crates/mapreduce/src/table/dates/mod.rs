//! Dates and times as people and spreadsheets write them: `8/22/2012`, `22-Aug-12`, `9:05 PM`.
//!
//! `1/2/2024` has two readings. It is read only if `--date-order` or other dates of the job settle which.

mod parse;
mod settle;

use serde::{Deserialize, Serialize};

pub(super) use self::parse::begins_with_month;
pub(super) use self::settle::settle_order;

/// The order of the numbers in a date that has no month name, and does not begin with a whole year.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DateOrder {
    /// 31/1/2024
    Dmy,
    /// 1/31/2024
    Mdy,
    /// 24/1/31
    Ymd,
}

impl DateOrder {
    const ALL: [Self; 3] = [Self::Dmy, Self::Mdy, Self::Ymd];

    fn describe(self) -> &'static str {
        match self {
            Self::Dmy => "day, month, year",
            Self::Mdy => "month, day, year",
            Self::Ymd => "year, month, day",
        }
    }
}

/// A date, a time or both, with its value under each possible order of day, month and year.
#[derive(Clone, Copy)]
pub(super) struct Timestamp {
    /// For each [`DateOrder`] in which the text is valid: nanoseconds since the year 1, or since midnight.
    readings: [Option<i128>; 3],
    /// The length of the prefix of [`DateOrder::ALL`] that is plausible for this date; 1 if unambiguous.
    customary_orders: usize,
    pub(super) has_date: bool,
    has_short_year: bool,
    has_dots: bool,
}

impl Timestamp {
    /// Returns the value in nanoseconds, reading day and month in `order`. An error's text is meant to follow
    /// the cell's text in a message.
    pub(super) fn resolve(&self, order: Option<DateOrder>) -> Result<i128, String> {
        if let Some(order) = order {
            return self.readings[order as usize].ok_or_else(|| {
                format!(
                    "is no date in the order {}: correct it, or see --date-order",
                    order.describe()
                )
            });
        }
        self.only_reading().ok_or_else(|| {
            "leaves day and month in doubt: say --date-order dmy if the day comes first, mdy if the month \
             does, or ymd if the year does"
                .to_owned()
        })
    }

    /// Returns whether two dates are equal; `None` if that depends on the order of day, month and year.
    pub(super) fn equals_in_any_order(&self, other: &Self) -> Option<bool> {
        let pairs = self.readings.iter().zip(other.readings);
        unanimous(pairs.filter_map(|(own, other)| Some((*own)? == other?)))
    }

    fn only_reading(&self) -> Option<i128> {
        unanimous(
            self.readings[..self.customary_orders]
                .iter()
                .flatten()
                .copied(),
        )
    }
}

fn unanimous<T: PartialEq>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items
        .next()
        .filter(|first| items.all(|item| item == *first))
}

/// The evidence that some dates give about their order of day and month.
#[derive(Clone, Copy, Default)]
pub(super) struct OrderEvidence {
    /// For each [`DateOrder`], whether a date rules it out.
    excluded: [bool; 3],
    /// True if any date seen is written in an ambiguous form, such as `1/2/2024`.
    needs_order: bool,
    has_short_years: bool,
    has_dots: bool,
}

impl OrderEvidence {
    pub(super) fn add(&mut self, date: &Timestamp) {
        self.has_short_years |= date.has_short_year;
        if date.customary_orders > 1 {
            self.needs_order = true;
            self.has_dots |= date.has_dots;
            for (order, excluded) in self.excluded.iter_mut().enumerate() {
                *excluded |= order >= date.customary_orders || date.readings[order].is_none();
            }
        }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            excluded: std::array::from_fn(|order| self.excluded[order] || other.excluded[order]),
            needs_order: self.needs_order || other.needs_order,
            has_short_years: self.has_short_years || other.has_short_years,
            has_dots: self.has_dots || other.has_dots,
        }
    }

    /// Returns the only order of day, month and year in which all dates are valid.
    fn order(self) -> Option<DateOrder> {
        unanimous(self.possible())
    }

    /// Returns true if the order of day, month and year matters, but the dates fit more than one order.
    pub(super) fn is_open(self) -> bool {
        self.needs_order && self.possible().count() > 1
    }

    fn possible(self) -> impl Iterator<Item = DateOrder> {
        DateOrder::ALL
            .into_iter()
            .filter(move |order| !self.excluded[*order as usize])
    }
}
