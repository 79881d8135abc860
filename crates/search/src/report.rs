//! The reply of FT.INFO as a tree, so that each part of an index describes itself once for RESP2 and RESP3.
//! The reply of FT.SPELLCHECK, which has no rows either, is a report too.

use kvorum_resp::{Replies, Version};

#[derive(Debug)]
pub(crate) enum Report {
    Text(Vec<u8>),
    Count(u64),
    Double(f64),
    List(Vec<Report>),
    Map(Vec<(&'static str, Report)>),
    /// A map plus flags. RESP3 lists the flags under the key `flags`, and RESP2 appends them to the entries.
    Flagged(Vec<(&'static str, Report)>, Vec<&'static str>),
    Corrections(Vec<Correction>),
}

#[derive(Debug)]
pub(crate) struct Correction {
    pub(crate) word: Vec<u8>,
    /// The scores and the suggested words, the best first.
    pub(crate) suggestions: Vec<(f64, Vec<u8>)>,
}

impl Report {
    pub(crate) fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Text(text.as_ref().to_vec())
    }

    pub(crate) fn texts(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        Self::List(texts.into_iter().map(Self::text).collect())
    }

    pub(crate) fn reply(&self, replies: &mut Replies<'_>) {
        match self {
            Self::Text(text) => replies.bulk(text),
            Self::Count(count) => replies.integer(*count as i64),
            Self::Double(number) => replies.double(*number),
            Self::List(items) => {
                replies.array(items.len());
                items.iter().for_each(|item| item.reply(replies));
            }
            Self::Map(entries) => {
                replies.map(entries.len());
                reply_entries(entries, replies);
            }
            Self::Flagged(entries, flags) if replies.version() == Version::Resp2 => {
                replies.array(2 * entries.len() + flags.len());
                reply_entries(entries, replies);
                flags.iter().for_each(|flag| replies.simple(flag));
            }
            Self::Flagged(entries, flags) => {
                replies.map(entries.len() + 1);
                reply_entries(entries, replies);
                reply_entries(&[("flags", Self::texts(flags))], replies);
            }
            Self::Corrections(all) => replies.by_version(|version, replies| {
                if version == Version::Resp2 {
                    replies.array(all.len());
                } else {
                    replies.map(1);
                    replies.simple("results");
                    replies.map(all.len());
                }
                all.iter().for_each(|one| one.reply(version, replies));
            }),
        }
    }
}

impl Correction {
    fn reply(&self, version: Version, replies: &mut Replies<'_>) {
        if version == Version::Resp2 {
            replies.array(3);
            replies.simple("TERM");
        }
        replies.bulk(&self.word);
        replies.array(self.suggestions.len());
        for (score, word) in &self.suggestions {
            if version == Version::Resp2 {
                replies.array(2);
                replies.double(*score);
                replies.bulk(word);
            } else {
                replies.map(1);
                replies.bulk(word);
                replies.double(*score);
            }
        }
    }
}

fn reply_entries(entries: &[(&str, Report)], replies: &mut Replies<'_>) {
    for (name, value) in entries {
        replies.simple(name);
        value.reply(replies);
    }
}
