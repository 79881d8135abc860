//! The setting `notify-keyspace-events`: which keyspace events are published. As in Redis, none are by
//! default.

use std::fmt::{self, Write};

/// The letters of `notify-keyspace-events`, in the order in which Redis prints them. The setting is stored as
/// one bit per position, so new letters go to the end.
const LETTERS: &[u8] = b"g$lshzxetdnocKEm";
/// The bits of the event classes that the letter `A` stands for.
const ALL_CLASSES: u16 = (1 << 10) - 1;
/// The letters that have an effect, in their order. A stored setting may hold the others too.
const EFFECTIVE: &str = "Ag$lshzxetdKE";

/// The value of `notify-keyspace-events`: one bit for each of [`LETTERS`].
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Notifications(pub(crate) u16);

impl Notifications {
    /// Parses the setting. It refuses a letter whose events would never come.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text.chars().find(|letter| !EFFECTIVE.contains(*letter)) {
            Some(letter) => Err(format!(
                "kvorum has no events for '{}': use only the letters '{EFFECTIVE}'",
                letter.escape_default()
            )),
            None => Ok(Self(
                text.bytes().fold(0, |bits, letter| bits | bits_of(letter)),
            )),
        }
    }

    /// Returns true if any event is selected.
    pub(crate) fn is_on(self) -> bool {
        self.0 & ALL_CLASSES != 0 && (self.has(b'K') || self.has(b'E'))
    }

    /// Returns true if an event is published in this form: `K` on its key's channel, or `E` on its own.
    pub(crate) fn selects(self, form: u8, event: &str) -> bool {
        self.has(form) && self.has(class_of(event.as_bytes()))
    }

    fn has(self, letter: u8) -> bool {
        self.0 & bits_of(letter) == bits_of(letter)
    }
}

impl fmt::Display for Notifications {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut left = *self;
        for letter in EFFECTIVE.bytes() {
            if left.has(letter) {
                left.0 &= !bits_of(letter);
                out.write_char(letter.into())?;
            }
        }
        Ok(())
    }
}

fn bits_of(letter: u8) -> u16 {
    match LETTERS.iter().position(|known| *known == letter) {
        Some(at) => 1 << at,
        None if letter == b'A' => ALL_CLASSES,
        None => 0,
    }
}

/// Returns the letter of `notify-keyspace-events` that selects an event.
fn class_of(event: &[u8]) -> u8 {
    match event {
        b"expired" => b'x',
        b"evicted" => b'e',
        b"set" | b"setrange" | b"setbit" | b"incrby" | b"incrbyfloat" | b"append" | b"pfadd" => {
            b'$'
        }
        b"rpush" | b"rpop" | b"sortstore" => b'l',
        _ if event.contains(&b'.') => b'd',
        [b'g', b'e', b'o', ..] => b'z',
        [b'x', ..] => b't',
        [class @ (b'l' | b's' | b'h' | b'z'), ..] => *class,
        _ => b'g',
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_letter_without_events_is_not_shown() {
        assert_eq!(Notifications(u16::MAX).to_string(), "AKE");
    }
}
