//! An automaton for the words within a few edits of one word. When it rejects a prefix of a word, it returns
//! the next prefix that could match, so a walk skips most of the dictionary.
//!
//! It is the bit-parallel simulation of Wu and Manber, "Fast Text Searching Allowing Errors".

use std::collections::BTreeMap;

use crate::limits::EDITS_MAX;
use crate::text::characters;

pub(super) struct Automaton<'a> {
    /// The query word's distinct characters, sorted. Each has a mask, in which bit `i + 1` is set if the
    /// character occurs at position `i`.
    positions: Vec<(&'a [u8], u64)>,
    /// A faster form of `positions` for ASCII: each character's bitmask of its positions in the query word.
    ascii_positions: [u64; 128],
    edits: usize,
    /// The bit of the automaton's state that is set once the whole query word has matched.
    end: u64,
}

/// Bit `i` of entry `e` is set if the input so far is within `e` edits of the word's first `i` characters.
type State = [u64; EDITS_MAX + 1];

pub(super) enum Verdict<'a> {
    Match,
    Miss,
    /// No match. Skip ahead to this prefix: the given number of the tested term's bytes, then the slice.
    SkipTo(usize, &'a [u8]),
}

impl<'a> Automaton<'a> {
    /// Builds the automaton, or returns `None` if the word has more characters than a state has bits.
    pub(super) fn new(word: &'a [u8], edits: usize) -> Option<Self> {
        // In invalid UTF-8, a stray continuation byte (0x80 to 0xbf) counts as part of the preceding
        // character. Add the dummy characters 0x80 and 0xff so that the dictionary scan does not skip words
        // with such bytes.
        let mut positions = BTreeMap::from([(&[0x80][..], 0), (&[0xff][..], 0)]);
        let (mut ascii_positions, mut end) = ([0; 128], 1_u64);
        for character in characters(word) {
            end = end.checked_mul(2)?;
            *positions.entry(character).or_default() |= end;
            if let [byte @ ..128] = character {
                ascii_positions[usize::from(*byte)] |= end;
            }
        }
        Some(Self {
            positions: positions.into_iter().collect(),
            ascii_positions,
            edits,
            end,
        })
    }

    pub(super) fn read(&self, word: &[u8]) -> Verdict<'a> {
        let all = self.end | (self.end - 1);
        let mut state: State = std::array::from_fn(|edits| ((2 << edits) - 1) & all);
        let mut len = 0;
        for character in characters(word) {
            let (positions, mut next) = (self.positions_of(character), state);
            next[0] = state[0] << 1 & positions;
            for edits in 1..=EDITS_MAX {
                let edited = state[edits - 1] | (state[edits - 1] | next[edits - 1]) << 1;
                next[edits] = (state[edits] << 1 & positions | edited) & all;
            }
            if next[self.edits] == 0 {
                return self.skip(state[self.edits], len, &word[len..]);
            }
            (state, len) = (next, len + character.len());
        }
        match state[self.edits] & self.end {
            0 => Verdict::Miss,
            _ => Verdict::Match,
        }
    }

    fn positions_of(&self, character: &[u8]) -> u64 {
        if let [byte @ ..128] = character {
            return self.ascii_positions[usize::from(*byte)];
        }
        let found = self.positions.iter().find(|(other, _)| *other == character);
        found.map_or(0, |(_, positions)| *positions)
    }

    /// Finds the next dictionary prefix that could match, once a term's first `len` bytes have used up all
    /// allowed edits. `reached` has a bit for each prefix of the query word that those bytes match. The
    /// term's next character must extend one of these prefixes.
    fn skip(&self, reached: u64, len: usize, rest: &[u8]) -> Verdict<'a> {
        for &(character, positions) in &self.positions {
            let fits = reached << 1 & positions != 0 || matches!(character, [0x80 | 0xff]);
            if !fits || character[0] < rest[0] {
                continue;
            }
            if character[0] > rest[0] || character > rest {
                return Verdict::SkipTo(len, character);
            }
            if rest.starts_with(character) {
                break;
            }
        }
        Verdict::Miss
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::Pattern;

    #[test]
    fn a_walk_with_skips_finds_every_near_word_also_in_broken_utf8() {
        let mut words = vec![Vec::new()];
        for at in 0..1 + 6 + 36 + 216 {
            let longer = b"ab\x80\xa9\xc3\xff".map(|byte| [&words[at][..], &[byte]].concat());
            words.extend(longer);
        }
        words.sort();
        for (word, edits) in words
            .iter()
            .step_by(13)
            .zip([1, 1, 2, 3].into_iter().cycle())
        {
            let automaton = Automaton::new(word, edits).unwrap();
            let (mut found, mut target) = (Vec::new(), Vec::new());
            for other in &words {
                match automaton.read(other) {
                    _ if *other < target => {}
                    Verdict::Match => found.push(other),
                    Verdict::Miss => {}
                    Verdict::SkipTo(len, next) => target = [&other[..len], next].concat(),
                }
            }
            let pattern = Pattern::Fuzzy(word.clone(), edits);
            let expected = Vec::from_iter(words.iter().filter(|other| pattern.matches(other)));
            assert_eq!(found, expected, "{word:x?} with {edits} edits");
        }
    }

    #[test]
    fn a_word_has_at_most_63_characters() {
        let automaton = Automaton::new(&[b'a'; 63], 1).unwrap();
        assert!(matches!(automaton.read(&[b'a'; 64]), Verdict::Match));
        assert!(!matches!(automaton.read(&[b'a'; 65]), Verdict::Match));
        assert!(Automaton::new(&[b'a'; 64], 1).is_none());
    }
}
