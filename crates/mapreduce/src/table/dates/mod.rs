//! Dates and times as people and spreadsheets write them: `8/22/2012`, `22-Aug-12`, `9:05 PM`.
//!
//! `1/2/2024` has two readings. It is read only if `--date-order` or other dates of its file settle which.
//! Likewise `55` may be 1955 or 2055, so a date that would lie in the future needs `--years-from`.

mod parse;
mod settle;

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{Datelike, NaiveDate};
use serde::{Deserialize, Serialize};

pub(super) use self::parse::begins_with_month;
pub(super) use self::settle::settle_order;

const NANOS_PER_SECOND: i128 = 1_000_000_000;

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

/// How a job reads years of two digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ShortYears {
    /// As this year and the 99 after it.
    From(i32),
    /// As 1969 to 2068, but a date after this day, counted from 1970, is ambiguous.
    Until(i32),
}

impl ShortYears {
    pub(super) fn new(first: Option<i32>) -> Self {
        // Some time zones are 14 hours ahead of UTC.
        let hours = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs()
            / 3600
            + 14;
        first.map_or(Self::Until((hours / 24) as i32), Self::From)
    }

    fn apply(self, date: NaiveDate) -> Result<NaiveDate, String> {
        let year = date.year();
        match self {
            Self::From(first) => date
                .with_year(first + (year - first).rem_euclid(100))
                .ok_or_else(|| "is no date in that century: see --years-from".to_owned()),
            Self::Until(today) if date.to_epoch_days() <= today => Ok(date),
            Self::Until(_) => Err(format!(
                "may lie in {} or in {year}: name the earliest year that the input can have, as in \
                 --years-from {}",
                year - 100,
                year - 100
            )),
        }
    }
}

/// A date, a time or both, with its value under each possible order of day, month and year.
#[derive(Clone, Copy)]
pub(super) struct Timestamp {
    /// The day in each [`DateOrder`] in which the text is valid. A time without a date has a fixed day.
    readings: [Option<NaiveDate>; 3],
    /// Nanoseconds since midnight in UTC.
    time: i128,
    /// The length of the prefix of [`DateOrder::ALL`] that is plausible for this date; 1 if unambiguous.
    customary_orders: usize,
    pub(super) has_date: bool,
    has_short_year: bool,
}

impl Timestamp {
    /// Returns the value in nanoseconds, reading day and month in `order`. An error's text is meant to follow
    /// the cell's text in a message.
    pub(super) fn resolve(
        &self,
        order: Option<DateOrder>,
        years: Option<ShortYears>,
    ) -> Result<i128, String> {
        let day = match order {
            Some(order) => self.readings[order as usize].ok_or_else(|| {
                format!("is no date in the order {}: correct it, or see --date-order", order.describe())
            })?,
            None => *unanimous(self.readings[..self.customary_orders].iter().flatten()).ok_or(
                "leaves day and month in doubt: say --date-order dmy if the day comes first, mdy if the \
                 month does, or ymd if the year does",
            )?,
        };
        let day = years
            .filter(|_| self.has_short_year)
            .map_or(Ok(day), |years| years.apply(day))?;
        Ok(i128::from(day.to_epoch_days()) * 86_400 * NANOS_PER_SECOND + self.time)
    }

    /// Returns whether two dates are equal; `None` if that depends on their order or on their century.
    pub(super) fn equals_in_any_order(
        &self,
        other: &Self,
        years: Option<ShortYears>,
    ) -> Option<bool> {
        let fits_both = |order: &DateOrder| {
            self.readings[*order as usize]
                .and(other.readings[*order as usize])
                .is_some()
        };
        let value = |date: &Self, order| date.resolve(Some(order), years).ok();
        let orders = DateOrder::ALL.into_iter().filter(fits_both);
        unanimous(orders.map(|order| Some(value(self, order)? == value(other, order)?)))?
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
}

impl OrderEvidence {
    pub(super) fn add(&mut self, date: &Timestamp) {
        if date.customary_orders > 1 {
            self.needs_order = true;
            for (order, excluded) in self.excluded.iter_mut().enumerate() {
                *excluded |= order >= date.customary_orders || date.readings[order].is_none();
            }
        }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            excluded: std::array::from_fn(|order| self.excluded[order] || other.excluded[order]),
            needs_order: self.needs_order || other.needs_order,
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
