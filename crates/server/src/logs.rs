//! Log lines, written by a thread of their own.
//!
//! Standard error may be a full pipe or a slow disk. An event loop that waits for it misses its
//! heartbeats, so lines go into a bounded queue; when that is full they are counted and dropped.
//! Lines that clients can cause in floods use only half of the queue, so that they displace no others.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;

use crate::audit;
use crate::config::{LogFormat, LogLevel};

const QUEUE_LINES: usize = 4096;

/// How long the count of dropped lines may wait for another line.
const REPORT_PAUSE: Duration = Duration::from_secs(1);

static QUEUED: AtomicUsize = AtomicUsize::new(0);
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// A message to the writing thread.
enum Line {
    Text(Vec<u8>),
    /// Requests a reply once all earlier lines are written.
    Flush(SyncSender<()>),
}

/// A handle for flushing the log lines before the process exits.
#[derive(Clone, Debug)]
pub struct Logs {
    queue: SyncSender<Line>,
}

impl Logs {
    /// Starts the thread that writes log lines, and sends all `tracing` output of the process to it. Call it
    /// once: a second call leaves the first thread in use.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn start(level: LogLevel, format: LogFormat) -> std::io::Result<Self> {
        let (queue, lines) = sync_channel(QUEUE_LINES);
        crate::threads::spawn("kvorum-logs", move || write_lines(&lines, format))?;
        let level = match level {
            LogLevel::Error => tracing::Level::ERROR,
            LogLevel::Warn => tracing::Level::WARN,
            LogLevel::Info => tracing::Level::INFO,
            LogLevel::Debug => tracing::Level::DEBUG,
        };
        let filter =
            (Targets::new().with_default(level)).with_target(audit::TARGET, tracing::Level::INFO);
        let builder = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::DEBUG)
            .with_target(false)
            .with_ansi(false)
            .with_writer(Arc::new(Writer(queue.clone())));
        let subscriber: Box<dyn tracing::Subscriber + Send + Sync> = match format {
            LogFormat::Text => Box::new(builder.finish().with(filter)),
            LogFormat::Json => Box::new(builder.json().flatten_event(true).finish().with(filter)),
        };
        let _ = tracing::subscriber::set_global_default(subscriber);
        Ok(Self { queue })
    }

    /// Waits until every line so far is written, at most a second.
    pub fn flush(&self) {
        let (done, wait) = sync_channel(1);
        if self.queue.send(Line::Flush(done)).is_ok() {
            let _ = wait.recv_timeout(Duration::from_secs(1));
        }
    }
}

/// Returns true if a line that is part of a flood must be dropped.
pub(crate) fn is_crowded() -> bool {
    QUEUED.load(Ordering::Relaxed) >= QUEUE_LINES / 2
}

pub(crate) fn note_dropped() {
    DROPPED.fetch_add(1, Ordering::Relaxed);
}

fn write_lines(lines: &Receiver<Line>, format: LogFormat) {
    let mut out = std::io::stderr();
    loop {
        let line = lines.recv_timeout(REPORT_PAUSE);
        if let dropped @ 1.. = DROPPED.swap(0, Ordering::Relaxed) {
            let message = format!(
                "{dropped} log lines were dropped: they came faster than they could be written"
            );
            let text = match format {
                LogFormat::Text => message,
                LogFormat::Json => {
                    serde_json::json!({"level": "WARN", "message": message, "dropped": dropped})
                        .to_string()
                }
            };
            let _ = out.write_all((text + "\n").as_bytes());
        }
        match line {
            Ok(Line::Text(text)) => {
                QUEUED.fetch_sub(1, Ordering::Relaxed);
                let text = kvorum_secret::without_credentials(&String::from_utf8_lossy(&text));
                let _ = out.write_all(text.as_bytes());
            }
            Ok(Line::Flush(done)) => {
                let _ = done.try_send(());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Queues lines. The subscriber formats a whole line first, and writes it with one call.
struct Writer(SyncSender<Line>);

impl Write for &Writer {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        QUEUED.fetch_add(1, Ordering::Relaxed);
        if self.0.try_send(Line::Text(line.to_vec())).is_err() {
            QUEUED.fetch_sub(1, Ordering::Relaxed);
            note_dropped();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
