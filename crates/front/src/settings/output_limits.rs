//! The setting `client-output-buffer-limit`: how much unread output closes a client.

use std::fmt;

use kvorum_resp::number::parse_integer;

use super::parse_size;
use crate::limits::LISTENER_BYTES_MAX;

/// The limits of one class of clients. A size of 0 is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct OutputLimit {
    hard_bytes: usize,
    soft_bytes: usize,
    pub(crate) soft_seconds: usize,
}

impl OutputLimit {
    pub(crate) fn is_over_hard(self, bytes: usize) -> bool {
        (1..bytes).contains(&self.hard_bytes)
    }

    pub(crate) fn is_over_soft(self, bytes: usize) -> bool {
        (1..bytes).contains(&self.soft_bytes)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OutputLimits {
    pub(crate) normal: OutputLimit,
    /// Only stored and shown, since replicas do not connect as clients.
    replica: OutputLimit,
    pub(crate) pubsub: OutputLimit,
}

impl Default for OutputLimits {
    fn default() -> Self {
        let none = OutputLimit::default();
        Self {
            normal: none,
            replica: none,
            pubsub: OutputLimit {
                hard_bytes: LISTENER_BYTES_MAX,
                ..none
            },
        }
    }
}

impl OutputLimits {
    /// Replaces the limits of the classes that a value names. `Err` says what is wrong with the value.
    pub(crate) fn with(mut self, value: &[u8]) -> Result<Self, &'static str> {
        let value = value.to_ascii_lowercase();
        let args = Vec::from_iter(
            value
                .split(u8::is_ascii_whitespace)
                .filter(|arg| !arg.is_empty()),
        );
        let (classes, []) = args.as_chunks() else {
            return Err("Wrong number of arguments in buffer limit configuration.");
        };
        let checked = |number: Option<i64>| {
            let number = number.and_then(|number| usize::try_from(number).ok());
            number
                .ok_or("Error in hard, soft or soft_seconds setting in buffer limit configuration.")
        };
        for &[class, hard, soft, seconds] in classes {
            let limit = match class {
                b"normal" => &mut self.normal,
                b"slave" | b"replica" => &mut self.replica,
                b"pubsub" => &mut self.pubsub,
                _ => return Err("Invalid client class specified in buffer limit configuration."),
            };
            *limit = OutputLimit {
                hard_bytes: checked(parse_size(hard))?,
                soft_bytes: checked(parse_size(soft))?,
                soft_seconds: checked(parse_integer(seconds))?,
            };
        }
        Ok(self)
    }
}

impl fmt::Display for OutputLimit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{} {} {}",
            self.hard_bytes, self.soft_bytes, self.soft_seconds
        )
    }
}

impl fmt::Display for OutputLimits {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "normal {} slave {} pubsub {}",
            self.normal, self.replica, self.pubsub
        )
    }
}
