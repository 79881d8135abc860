//! Log lines, written by a thread of their own.
//!
//! Standard error may be a full pipe or a slow disk. An event loop that waits for it misses its
//! heartbeats, so lines go into a bounded queue; when that is full they are counted and dropped.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use crate::config::{LogFormat, LogLevel};

const QUEUE_LINES: usize = 4096;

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
        crate::threads::spawn("kvorum-logs", move || write_lines(&lines))?;
        let level = match level {
            LogLevel::Error => tracing::Level::ERROR,
            LogLevel::Warn => tracing::Level::WARN,
            LogLevel::Info => tracing::Level::INFO,
            LogLevel::Debug => tracing::Level::DEBUG,
        };
        let builder = tracing_subscriber::fmt()
            .with_max_level(level)
            .with_target(false)
            .with_ansi(false)
            .with_writer(Arc::new(Writer(queue.clone())));
        let subscriber: Box<dyn tracing::Subscriber + Send + Sync> = match format {
            LogFormat::Text => Box::new(builder.finish()),
            LogFormat::Json => Box::new(builder.json().flatten_event(true).finish()),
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

fn write_lines(lines: &Receiver<Line>) {
    let mut out = std::io::stderr();
    while let Ok(line) = lines.recv() {
        match line {
            Line::Text(text) => {
                let text = kvorum_secret::without_credentials(&String::from_utf8_lossy(&text));
                let _ = out.write_all(text.as_bytes());
            }
            Line::Flush(done) => {
                let _ = done.try_send(());
            }
        }
        let dropped = DROPPED.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            let _ = writeln!(
                out,
                "{dropped} log lines were dropped: they came faster than they could be written"
            );
        }
    }
}

/// Queues lines. The subscriber formats a whole line first, and writes it with one call.
struct Writer(SyncSender<Line>);

impl Write for &Writer {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        if self.0.try_send(Line::Text(line.to_vec())).is_err() {
            DROPPED.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
