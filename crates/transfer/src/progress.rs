//! Progress reports of long operations. Like a logger, the observer is global; a node sets none.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use kvorum_base::words::counted;

use crate::units::amount;

#[derive(Clone, Copy)]
pub enum Event<'a> {
    /// A progress line, which overwrites the previous one.
    Advanced(&'a str),
    /// The work that the progress lines were about is over.
    Ended,
    /// A message that should stay on the screen.
    Notice(&'a str),
}

type Observer = fn(Event<'_>);

static OBSERVER: OnceLock<(Duration, Observer)> = OnceLock::new();

/// Sends all further progress events to `observer`, with at least `pause` between two progress lines.
pub fn observe(pause: Duration, observer: Observer) {
    let _ = OBSERVER.set((pause, observer));
}

pub(crate) fn notice(line: &str) {
    report(Event::Notice(line));
}

fn report(event: Event<'_>) {
    if let Some((_, observer)) = OBSERVER.get() {
        observer(event);
    }
}

/// The progress of one pass over all keys.
pub(crate) struct Progress {
    /// The verb for the progress line, such as "copied".
    done: &'static str,
    total: Option<u64>,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    began: Instant,
    shown: Instant,
    /// If this progress belongs to one of several threads: the combined progress that it counts towards.
    whole: Option<Arc<Mutex<Self>>>,
}

impl Progress {
    pub(crate) fn new(done: &'static str, total: Option<u64>) -> Self {
        Self {
            done,
            total,
            keys: 0,
            bytes: 0,
            began: Instant::now(),
            shown: Instant::now(),
            whole: None,
        }
    }

    /// Splits this progress into parts for any number of threads, which all count towards it.
    pub(crate) fn into_parts(self) -> impl Iterator<Item = Self> {
        let (done, whole) = (self.done, Arc::new(Mutex::new(self)));
        std::iter::repeat_with(move || Self {
            whole: Some(whole.clone()),
            ..Self::new(done, None)
        })
    }

    /// Adds finished keys and bytes, and reports the progress if that is due.
    pub(crate) fn add(&mut self, keys: u64, bytes: u64) {
        if let Some(Ok(mut whole)) = self.whole.as_deref().map(Mutex::lock) {
            return whole.add(keys, bytes);
        }
        self.keys += keys;
        self.bytes += bytes;
        if OBSERVER
            .get()
            .is_some_and(|(pause, _)| self.shown.elapsed() >= *pause)
        {
            self.shown = Instant::now();
            report(Event::Advanced(
                &self.line(self.began.elapsed().as_secs_f64()),
            ));
        }
    }

    /// Removes a skipped key from the total.
    pub(crate) fn pass_over(&mut self) {
        if let Some(Ok(mut whole)) = self.whole.as_deref().map(Mutex::lock) {
            return whole.pass_over();
        }
        self.total = self.total.map(|total| total.saturating_sub(1));
        self.add(0, 0);
    }

    fn line(&self, seconds: f64) -> String {
        let (done, keys) = (self.done, self.keys);
        if keys == 0 && self.total.is_none() {
            return format!("{done} {}", amount(self.bytes));
        }
        let rate = keys as f64 / seconds.max(0.001);
        let count = match self.total {
            Some(total) => format!("{keys} of {}", counted(total, "keys")),
            None => counted(keys, "keys"),
        };
        let mut line = format!("{done} {count}, {}, {rate:.0} keys/s", amount(self.bytes));
        if let Some(left) = self.total.and_then(|total| total.checked_sub(keys))
            && keys > 0
        {
            line.push_str(&format!(", {:.0} s left", left as f64 / rate));
        }
        line
    }

    /// Ends the pass, which clears the progress line.
    pub(crate) fn end(&self) {
        report(Event::Ended);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_an_estimate_if_the_end_is_known() {
        let mut progress = Progress::new("copied", Some(1000));
        (progress.keys, progress.bytes) = (250, 20_000);
        let line = "copied 250 of 1000 keys, 20 kB, 125 keys/s, 6 s left";
        assert_eq!(progress.line(2.0), line);
        progress.total = None;
        assert_eq!(progress.line(2.0), "copied 250 keys, 20 kB, 125 keys/s");
    }
}
