//! The options of a new Bloom filter, in BF.RESERVE and BF.INSERT.

use std::ops::RangeInclusive;

use kvorum_rdb::bloom::Header;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{ArgCursor, Args};

use super::NOT_FOUND;
use super::filter::new_header;
use crate::limits::{FILTER_CAPACITY_MAX, FILTER_GROWTH_MAX};
use crate::refusal::{Done, Refusal, SYNTAX, fixed, wrong_arity};

/// The highest error rate. Like Redis, kvorum lowers a higher one to this.
const ERROR_RATE_MAX: f64 = 0.25;

#[derive(Clone, Copy)]
pub(super) struct Options {
    capacity: u64,
    error_rate: f64,
    growth: Option<u32>,
    is_fixed: bool,
    creates: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            capacity: 100,
            error_rate: 0.01,
            growth: None,
            is_fixed: false,
            creates: true,
        }
    }
}

impl Options {
    pub(super) fn of_reserve(args: Args<'_>) -> Done<Self> {
        let (mut options, mut rest) = (Self::default(), ArgCursor::new(args));
        options.set(b"error", &mut rest)?;
        options.set(b"capacity", &mut rest)?;
        while let Some(option) = rest.keyword() {
            match &*option {
                b"expansion" | b"nonscaling" => options.set(&option, &mut rest)?,
                _ => return Err(SYNTAX),
            }
        }
        match options.growth {
            Some(1..) if options.is_fixed => Err(fixed("ERR Nonscaling filters cannot expand")),
            _ => Ok(options),
        }
    }

    /// Parses the arguments of BF.INSERT after the key, and returns the items too.
    pub(super) fn of_insert(args: Args<'_>) -> Done<(Self, Args<'_>)> {
        let (mut options, mut rest) = (Self::default(), ArgCursor::new(args));
        while !rest.accept("items")
            && let Some(option) = rest.keyword()
        {
            options.set(&option, &mut rest)?;
        }
        match rest.has(1) {
            true => Ok((options, rest.rest())),
            false => Err(wrong_arity("bf.insert")),
        }
    }

    fn set(&mut self, option: &[u8], args: &mut ArgCursor<'_>) -> Done {
        let mut value = || args.value();
        match option {
            b"capacity" => self.capacity = bounded("capacity", value()?, 1..=FILTER_CAPACITY_MAX)?,
            b"expansion" => {
                self.growth = Some(bounded("expansion", value()?, 0..=FILTER_GROWTH_MAX)? as u32);
            }
            b"error" => match String::from_utf8_lossy(value()?).parse::<f64>() {
                Ok(rate) if rate > 0.0 && rate < 1.0 => self.error_rate = rate.min(ERROR_RATE_MAX),
                Ok(_) => {
                    return Err(fixed(
                        "ERR error rate must be in the range (0.000000, 1.000000)",
                    ));
                }
                Err(_) => return Err(fixed("ERR bad error rate")),
            },
            b"nonscaling" => self.is_fixed = true,
            b"nocreate" => self.creates = false,
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    pub(super) fn header(self) -> Done<Header> {
        match self.creates {
            true => new_header(
                self.capacity,
                self.error_rate,
                self.growth.unwrap_or(2),
                self.is_fixed,
            ),
            false => Err(NOT_FOUND),
        }
    }
}

fn bounded(name: &str, text: &[u8], range: RangeInclusive<u64>) -> Done<u64> {
    let number = parse_integer(text).ok_or_else(|| Refusal::new(format!("ERR bad {name}")))?;
    let (least, most) = range.into_inner();
    let number = u64::try_from(number)
        .ok()
        .filter(|number| (least..=most).contains(number));
    number.ok_or_else(|| Refusal::new(format!("ERR {name} must be in the range [{least}, {most}]")))
}
