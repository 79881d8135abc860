//! The log of an attempt: the standard error of its commands, its warnings, and why it failed.

use std::collections::VecDeque;

use crate::coordinator::AttemptId;
use crate::logs::WARNINGS_MAX;
use crate::wire::ToCoordinator;

/// The bytes that are kept of a log's beginning, and again of its end.
const KEPT_BYTES: usize = 32 << 10;

#[derive(Debug, Default)]
pub(crate) struct Log {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    left_out: usize,
    /// The warnings that are also shown in the user's terminal.
    warnings: Vec<String>,
    changed: bool,
}

impl Log {
    pub(crate) fn write(&mut self, text: &[u8]) {
        let (head, tail) = text.split_at(text.len().min(KEPT_BYTES - self.head.len()));
        self.head.extend_from_slice(head);
        self.tail.extend(tail);
        let excess = self.tail.len().saturating_sub(KEPT_BYTES);
        self.tail.drain(..excess);
        self.left_out += excess;
        self.changed |= !text.is_empty();
    }

    pub(crate) fn warn(&mut self, warning: &str) {
        self.write(format!("warning: {warning}\n").as_bytes());
        // Keep one warning too many, so that the coordinator tells the user that the logs have more.
        if self.warnings.len() <= WARNINGS_MAX {
            self.warnings.push(warning.replace('\n', " "));
        }
    }

    /// Returns a message with the whole log, if it has changed since the last call.
    pub(crate) fn news(&mut self, attempt: AttemptId) -> Option<ToCoordinator> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }
        let mut bytes = self.head.clone();
        if self.left_out > 0 {
            bytes.extend(format!("\n[{} bytes left out]\n", self.left_out).bytes());
        }
        bytes.extend(&self.tail);
        let text = String::from_utf8_lossy(&bytes).into_owned();
        Some(ToCoordinator::Log {
            attempt,
            text,
            warning: (!self.warnings.is_empty())
                .then(|| std::mem::take(&mut self.warnings).join("\n")),
        })
    }
}
