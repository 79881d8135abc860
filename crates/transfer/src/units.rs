//! Times and sizes.

use kvorum_base::words::counted;

pub fn now_ms() -> i64 {
    let since = std::time::UNIX_EPOCH.elapsed();
    since.map_or(0, |since| since.as_millis() as i64)
}

pub fn time(ms: u64) -> String {
    let seconds = match ms / 1000 {
        seconds @ ..600 => seconds,
        seconds => seconds / 60 * 60,
    };
    humantime::format_duration(std::time::Duration::from_secs(seconds)).to_string()
}

pub fn amount(bytes: u64) -> String {
    match bytes {
        0..10_000 => counted(bytes, "bytes"),
        10_000..10_000_000 => format!("{:.0} kB", bytes as f64 / 1e3),
        10_000_000..10_000_000_000 => format!("{:.0} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}
