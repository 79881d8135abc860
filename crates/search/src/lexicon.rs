//! The word lists that clients maintain: the synonyms of an index, and the dictionaries of FT.SPELLCHECK.
//!
//! Synonyms expand queries and never enter an index, so a change of synonyms rebuilds nothing.
//!
//! | list | encoding |
//! |---|---|
//! | synonyms | for each member of a group, in the order of insertion: group, block; lower-case word, block |
//! | dictionary | the words in ascending order, as blocks |

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use kvorum_base::Reader;
use kvorum_base::cursor::put_block;
use kvorum_resp::Replies;

use crate::error::{Result, check_limit};
use crate::limits::{DICTIONARY_BYTES_MAX, REQUEST_BYTES_MAX, SYNONYM_BYTES_MAX};
use crate::text::lowercase;

#[derive(Clone, Default, Debug)]
pub struct Synonyms {
    encoded: Vec<u8>,
    /// The synonym groups of each word, in the order in which the word joined them.
    groups: BTreeMap<Vec<u8>, Vec<Vec<u8>>>,
    members: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
}

impl Synonyms {
    pub fn decode(encoded: &[u8]) -> Self {
        let (mut synonyms, mut blocks) = (Self::default(), blocks_in(encoded));
        while let Some((group, word)) = blocks.next().zip(blocks.next()) {
            synonyms.insert(group, word);
        }
        synonyms
    }

    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Adds words to a synonym group, as FT.SYNUPDATE does.
    pub fn with_words(mut self, group: &[u8], words: &[&[u8]]) -> Result<Self> {
        // Count the synonym group's name once per word, since it is stored with each.
        let bytes = words.iter().map(|word| group.len() + word.len() + 1).sum();
        check_limit(bytes, REQUEST_BYTES_MAX, "bytes of arguments")?;
        for word in words {
            self.insert(group, &lowercase(word));
            check_limit(self.encoded.len(), SYNONYM_BYTES_MAX, "bytes of synonyms")?;
        }
        Ok(self)
    }

    pub fn reply(&self, replies: &mut Replies<'_>) {
        replies.map(self.groups.len());
        for (word, groups) in &self.groups {
            replies.bulk(word);
            replies.bulk_array(groups.iter());
        }
    }

    /// Returns the words of each synonym group that contains `word`.
    pub(crate) fn groups_of(&self, word: &[u8]) -> impl Iterator<Item = &BTreeSet<Vec<u8>>> {
        let groups = self.groups.get(word).into_iter().flatten();
        groups.map(|group| &self.members[group])
    }

    fn insert(&mut self, group: &[u8], word: &[u8]) {
        let members = self.members.entry(group.to_vec()).or_default();
        if members.insert(word.to_vec()) {
            let groups = self.groups.entry(word.to_vec()).or_default();
            groups.push(group.to_vec());
            put_block(&mut self.encoded, group);
            put_block(&mut self.encoded, word);
        }
    }
}

/// Adds words to an encoded dictionary, or removes them. Returns the new encoding, and the number of words
/// that were added or removed.
pub fn edit_dictionary(encoded: &[u8], words: &[&[u8]], adds: bool) -> Result<(Vec<u8>, usize)> {
    let bytes = words.iter().map(|word| word.len() + 1).sum();
    check_limit(bytes, REQUEST_BYTES_MAX, "bytes of arguments")?;
    let (mut all, mut edited) = (BTreeSet::from_iter(blocks_in(encoded)), Vec::new());
    let changed = words.iter().filter(|word| match adds {
        true => !word.is_empty() && all.insert(word),
        false => all.remove(*word),
    });
    let count = changed.count();
    all.iter().for_each(|word| put_block(&mut edited, word));
    check_limit(edited.len(), DICTIONARY_BYTES_MAX, "bytes in a dictionary")?;
    Ok((edited, count))
}

/// Splits `encoded` into its length-prefixed byte strings, such as the words of a dictionary.
pub fn blocks_in(encoded: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(encoded);
    iter::from_fn(move || reader.block("word").ok())
}
