//! Moments as text: the names of backups, and the times that an operator types.

use std::time::{Duration, UNIX_EPOCH};

/// The last millisecond of the year 9999. RFC 3339 cannot express a later one.
pub(super) const MOMENT_MS_MAX: u64 = 253_402_300_799_999;

fn ms_of(time: &str) -> Option<u64> {
    let time = humantime::parse_rfc3339_weak(time).ok()?;
    Some(time.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64)
}

pub fn time_of(moment_ms: u64) -> String {
    let moment = UNIX_EPOCH + Duration::from_millis(moment_ms.min(MOMENT_MS_MAX));
    humantime::format_rfc3339_millis(moment).to_string()
}

pub fn name_of_moment(moment_ms: u64) -> String {
    time_of(moment_ms).replace(':', "-")
}

pub(super) fn moment_of_name(name: &str) -> Option<u64> {
    let (date, time) = name
        .split_once('T')
        .filter(|_| name.len() == 24 && name.is_ascii())?;
    ms_of(&format!("{date}T{}", time.replace('-', ":")))
}

/// Parses a time as an inclusive upper bound: the last millisecond of the given day, minute or second.
pub fn until_of(text: &str) -> Result<u64, &'static str> {
    moment_of(text, ["23:59", ":59.999", ".999"])
}

/// Parses a time as a lower bound: the first millisecond of the given day, minute or second.
pub(crate) fn since_of(text: &str) -> Result<u64, &'static str> {
    moment_of(text, ["00:00", ":00", ""])
}

/// Parses a time. If it ends at the day, minute or second, `of_day`, `of_minute` or `of_second` is appended.
fn moment_of(text: &str, [of_day, of_minute, of_second]: [&str; 3]) -> Result<u64, &'static str> {
    const FORM: &str = "give the name of a backup, or a time such as 2026-03-01, '2026-03-01 14:30' or \
        2026-03-01T14:30:00+01:00; without an offset it is UTC";
    let text = text.trim().trim_end_matches('/').to_ascii_uppercase();
    if let Some(moment_ms) = moment_of_name(&text) {
        return Ok(moment_ms);
    }
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((&text, of_day));
    let (time, zone) = time.split_at(time.find(['Z', 'U', '+', '-', ' ']).unwrap_or(time.len()));
    let ahead_ms = match zone.trim().replace(':', "").as_str() {
        "" | "Z" | "UTC" => 0,
        offset => {
            let number = format!("{offset:0<5}").parse::<i64>().ok();
            let number = number
                .filter(|number| number.abs() < 2400 && offset.starts_with(['+', '-']))
                .ok_or(FORM)?;
            (number / 100 * 60 + number % 100) * 60_000
        }
    };
    let rest = match time.len() {
        5 => of_minute,
        8 => of_second,
        _ => "",
    };
    let local_ms = text
        .is_ascii()
        .then(|| ms_of(&format!("{date}T{time}{rest}")))
        .flatten();
    local_ms
        .and_then(|ms| ms.checked_add_signed(-ahead_ms))
        .ok_or(FORM)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        const NOON: u64 = 1_772_366_400_000;
        for (text, wanted) in [
            ("2026-03-01T12-00-00.250Z", NOON + 250),
            ("2026-03-01T12-00-00.250Z/", NOON + 250),
            ("2026-03-01", NOON + 43_199_999),
            ("2026-03-01 12:00", NOON + 59_999),
            (" 2026-03-01t12:00:00z", NOON + 999),
            ("2026-03-01 12:00:00.5 UTC", NOON + 500),
            ("2026-03-01T13:00:00+01:00", NOON + 999),
            ("2026-03-01 06:30:00 -0530", NOON + 999),
            ("2026-03-01 14:00+02", NOON + 59_999),
        ] {
            assert_eq!(until_of(text), Ok(wanted), "{text}");
        }
        for wrong in [
            "",
            "yesterday",
            "01.03.2026",
            "2026-02-30",
            "2026-03-01 12",
            "2026-03-01 12:00 CET",
            "2026-03-01 1ä:00",
        ] {
            assert!(until_of(wrong).is_err(), "{wrong}");
        }
    }
}
