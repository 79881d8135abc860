//! The syntax of dates and times.
//!
//! One pass collects up to three numbers, a month name and a time, wherever they stand. To try a list of
//! format strings instead would take hundreds of tries for each cell.

use chrono::NaiveDate;

use super::{NANOS_PER_SECOND, Timestamp};

/// As in POSIX, the years 69 to 99 are of the twentieth century.
const FIRST_SHORT_YEAR: u32 = 69;
/// The month names in English, German, French, Spanish, Italian, Portuguese and Dutch.
const MONTHS: [&[&str]; 12] = [
    &[
        "january", "jänner", "janvier", "enero", "gennaio", "janeiro", "januari",
    ],
    &[
        "february",
        "février",
        "febrero",
        "febbraio",
        "fevereiro",
        "februari",
    ],
    &[
        "march", "märz", "mrz", "mars", "marzo", "março", "maart", "mrt",
    ],
    &["aprile", "avril", "abril"],
    &["mayo", "maio", "maggio", "mei"],
    &["june", "junio", "juin", "giugno", "junho"],
    &["july", "julio", "juillet", "luglio", "julho"],
    &["augustus", "août", "agosto"],
    &[
        "september",
        "septembre",
        "septiembre",
        "settembre",
        "setembro",
    ],
    &[
        "october", "oktober", "octobre", "octubre", "ottobre", "outubro",
    ],
    &["november", "novembre", "noviembre", "novembro"],
    &[
        "december",
        "dezember",
        "décembre",
        "diciembre",
        "dicembre",
        "dezembro",
    ],
];
const WEEKDAYS: [&str; 14] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
    "montag",
    "dienstag",
    "mittwoch",
    "donnerstag",
    "freitag",
    "samstag",
    "sonntag",
];
/// The words that the date parser skips, such as the `th` of `4th` and the `at` before a time.
const FILLERS: [&str; 13] = [
    "t", "st", "nd", "rd", "th", "er", "at", "of", "de", "uhr", "年", "月", "日",
];

#[derive(Clone, Copy, Default)]
struct Digits {
    value: u32,
    len: usize,
}

impl Digits {
    fn year(self) -> Option<u32> {
        match self.len {
            4 => Some(self.value),
            2 if self.value >= FIRST_SHORT_YEAR => Some(1900 + self.value),
            2 => Some(2000 + self.value),
            _ => None,
        }
    }
}

/// The parts of a date and a time, before their meaning is known.
#[derive(Default)]
struct Parts {
    numbers: [Digits; 3],
    count: usize,
    named_month: Option<u32>,
    /// The character after the first number or month name.
    separator: Option<char>,
    /// Nanoseconds since midnight in UTC.
    time: Option<i128>,
}

impl Timestamp {
    pub(in crate::table) fn parse(text: &[u8]) -> Option<Self> {
        let mut scanner = Scanner(str::from_utf8(text).ok()?.trim());
        let is_negative = scanner.eat("-");
        let parts = scanner.parts()?;
        if parts.count > 0 || parts.named_month.is_some() {
            return parts.date().filter(|_| !is_negative);
        }
        let time = if is_negative {
            -parts.time?
        } else {
            parts.time?
        };
        Some(Self {
            readings: [NaiveDate::from_epoch_days(0); 3],
            time,
            customary_orders: 1,
            has_date: false,
            has_short_year: false,
        })
    }
}

impl Parts {
    fn date(&self) -> Option<Timestamp> {
        let reading = |year: Digits, month: u32, day: u32| {
            NaiveDate::from_ymd_opt(year.year()? as i32, month, day)
        };
        let clear = |year, month, day| ([reading(year, month, day); 3], 1);
        let numbers = &self.numbers[..self.count];
        let has_short_year = numbers.iter().all(|number| number.len < 4);
        let is_padded = numbers.iter().all(|number| number.len > 1);
        let (readings, customary_orders) = match (numbers, self.named_month, self.separator?) {
            (&[year @ Digits { len: 4, .. }, day] | &[day, year], Some(month), _) => {
                clear(year, month, day.value)
            }
            // In spreadsheets `Aug-12` means August 2012, whereas `Aug 12` would be a day without a year.
            (&[year], Some(month), separator) if year.len == 4 || separator == '-' => {
                clear(year, month, 1)
            }
            (
                &[year @ Digits { len: 4, .. }, month] | &[month, year @ Digits { len: 4, .. }],
                None,
                '-' | '/' | '年',
            ) => clear(year, month.value, 1),
            (&[year, month, day], None, '-' | '/' | '.' | '年') if year.len == 4 => {
                clear(year, month.value, day.value)
            }
            // Text like `1.2.10` is a version number, not a date.
            (_, _, '.') if has_short_year && !is_padded => return None,
            (&[a, b, c], None, separator @ ('-' | '/' | '.')) => (
                [
                    reading(c, b.value, a.value),
                    reading(c, a.value, b.value),
                    reading(a, b.value, c.value),
                ],
                2 + usize::from(separator == '-' && is_padded),
            ),
            _ => return None,
        };
        readings.iter().any(Option::is_some).then_some(Timestamp {
            readings,
            time: self.time.unwrap_or(0),
            customary_orders,
            has_date: true,
            has_short_year,
        })
    }
}

#[derive(Clone, Copy)]
struct Scanner<'a>(&'a str);

impl<'a> Scanner<'a> {
    fn parts(mut self) -> Option<Parts> {
        let (mut parts, mut ends_with_month) = (Parts::default(), false);
        while !self.0.is_empty() {
            let mut ahead = self;
            if parts.time.is_none()
                && let Some(time) = ahead.time(parts.count > 0)
            {
                (parts.time, self) = (Some(time), ahead);
            } else if self.0.starts_with(|first: char| first.is_ascii_digit()) {
                *parts.numbers.get_mut(parts.count)? = self
                    .digits()
                    .filter(|number| matches!(number.len, 1 | 2 | 4))?;
                parts.count += 1;
                ends_with_month = false;
            } else {
                let word = self.take_while(char::is_alphabetic);
                if !FILLERS
                    .iter()
                    .any(|filler| filler.eq_ignore_ascii_case(word))
                {
                    let word = word.to_lowercase();
                    match month_of(&word) {
                        Some(month) if parts.named_month.is_none() => {
                            (parts.named_month, ends_with_month) = (Some(month), true);
                        }
                        _ if word.len() > 1
                            && WEEKDAYS.iter().any(|day| day.starts_with(&word)) => {}
                        _ => return None,
                    }
                }
            }
            if parts.separator.is_none() && (parts.count > 0 || ends_with_month) {
                parts.separator = self.0.chars().next();
            }
            self.take_while(|next| {
                next.is_whitespace() || matches!(next, '-' | '/' | '.' | ',' | ':' | '\'')
            });
        }
        // `22-Aug` has no year.
        (!ends_with_month || parts.numbers[0].len == 4).then_some(parts)
    }

    /// Parses a time of day with its zone, or a duration, to nanoseconds.
    fn time(&mut self, follows_date: bool) -> Option<i128> {
        let (mut fields, mut count) = (
            [self.digits().filter(|hours| hours.len < 4)?.value, 0, 0],
            1,
        );
        while count < 3 && self.eat(":") {
            fields[count] = self
                .digits()
                .filter(|field| field.len == 2 && field.value <= 60)?
                .value;
            count += 1;
        }
        let mut nanos = 0;
        if count > 1
            && let [b'.' | b',', b'0'..=b'9', ..] = self.0.as_bytes()
        {
            self.0 = &self.0[1..];
            let fraction = self.digits()?;
            nanos = fraction.value * 10u32.pow(9 - fraction.len as u32);
            // With a fraction, the last field is seconds: `1:02.5` is minutes and seconds, not hours and
            // minutes.
            fields.rotate_right(3 - count);
        }
        self.take_while(char::is_whitespace);
        match ["am", "pm", "a.m.", "p.m."]
            .iter()
            .position(|half| self.eat(half))
        {
            Some(half) if fields[0] <= 12 => fields[0] = fields[0] % 12 + 12 * (half as u32 % 2),
            None if count > 1 => {}
            _ => return None,
        }
        let seconds = i128::from(fields[0] * 3600 + fields[1] * 60 + fields[2]);
        // In `9:00-12:00`, the `-12:00` ends a period, and is not a time zone.
        let zone = if follows_date || count == 3 {
            self.zone_seconds()?
        } else {
            0
        };
        Some((seconds - zone) * NANOS_PER_SECOND + i128::from(nanos))
    }

    /// Returns how far the zone is ahead of UTC; 0 if the time names none.
    fn zone_seconds(&mut self) -> Option<i128> {
        self.take_while(char::is_whitespace);
        let _ = self.eat("z") || self.eat("utc") || self.eat("gmt");
        let is_behind = self.eat("-");
        if !is_behind && !self.eat("+") {
            return Some(0);
        }
        let minutes = i128::from(match self.digits()? {
            Digits { value, len: 4 } => value / 100 * 60 + value % 100,
            Digits { value, len: ..=2 } if self.eat(":") => value * 60 + self.digits()?.value,
            Digits { value, len: ..=2 } => value * 60,
            _ => return None,
        });
        Some(minutes * if is_behind { -60 } else { 60 })
    }

    fn digits(&mut self) -> Option<Digits> {
        let text = self.take_while(|next| next.is_ascii_digit());
        let (value, len) = (text.parse().ok()?, text.len());
        (len <= 9).then_some(Digits { value, len })
    }

    fn eat(&mut self, word: &str) -> bool {
        let found = self
            .0
            .split_at_checked(word.len())
            .filter(|(head, _)| head.eq_ignore_ascii_case(word));
        found.map(|(_, rest)| self.0 = rest).is_some()
    }

    fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self
            .0
            .split_at(self.0.find(|next| !wanted(next)).unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }
}

/// Returns the number of the month whose name begins with the lower-case `word`; `None` if ambiguous.
fn month_of(word: &str) -> Option<u32> {
    let fits = |names: &[&str]| word.len() >= 3 && names.iter().any(|name| name.starts_with(word));
    super::unanimous(
        (1..)
            .zip(MONTHS)
            .filter(|(_, names)| fits(names))
            .map(|(month, _)| month),
    )
}

pub(in crate::table) fn begins_with_month(text: &[u8]) -> bool {
    let word = Scanner(str::from_utf8(text).unwrap_or_default()).take_while(char::is_alphabetic);
    month_of(&word.to_lowercase()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> i128 {
        Timestamp::parse(text.as_bytes())
            .expect(text)
            .resolve(None, None)
            .expect(text)
    }

    #[test]
    fn spellings_of_one_moment_are_equal_and_moments_keep_their_order() {
        let moments = [
            "-0:30",
            "0:00|12:00 AM|12am",
            "0:01:02.5|1:02.50",
            "9:05|09:05:00|9:05 a.m.|9:05 Uhr",
            "12:00|12 PM",
            "21:05|9:05\u{202f}PM",
            "100:00",
            "1999-12-31|12/31/99|31.12.99|99-12-31|31 déc. 1999",
            "2012-08-01|2012-08|8/2012|Aug-12|August 2012|2012 Aug|1er août 2012",
            "2012-08-22|2012/8/22|8/22/2012|22/08/12|22. 8. 2012|22-08-2012|22-Aug-12|22AUG2012|2012年8月22日|\
             Wednesday, August 22nd, 2012|Mi, 22.08.2012|22 de agosto de 2012|2012-Aug-22",
            "2012-08-22 21:05|8/22/2012 9:05:00 PM|2012-08-22T21:05:00.000Z|2012-08-23T02:35+05:30|\
             Wed, 22 Aug 2012 21:05:00 GMT|22/Aug/2012:14:05:00 -0700|Wed Aug 22 21:05:00 UTC 2012",
        ];
        let mut earlier = i128::MIN;
        for spellings in moments {
            let all = Vec::from_iter(spellings.split('|').map(read));
            assert!(
                all.iter().all(|one| *one == all[0] && *one > earlier),
                "{spellings}: {all:?}"
            );
            earlier = all[0];
        }
    }

    #[test]
    fn other_texts_are_no_dates() {
        let texts = "|-|12|1.5|1.2.10|10.1.1.10|2/30/2024|13/13/2024|22-Aug|Aug 22|May|3:1|9:75|13:00 PM|\
                     1 2 2024|555-12-1234|9:05 EST|99999999999:00|1:00:00.9999999999|€|9:00-12:00";
        for text in texts.split('|') {
            assert!(Timestamp::parse(text.as_bytes()).is_none(), "{text}");
        }
    }
}
