//! A primary's answer to a blocked client's probe: a read that queues it on one shard's keys.
//!
//! ```text
//! [kind, [place ...], [place id ...]]
//! ```
//!
//! A `place` is the index of a key among the keys of the probe.

use kvorum_resp::Replies;
use kvorum_resp::answer::Elements;

/// The result of a probe: a read that checks whether a blocked client's keys in one shard have an element.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) enum Finding {
    /// All keys are empty, and the client is in their wait queues.
    #[default]
    Nothing,
    /// The keys have nothing new, but XREADGROUP must still run once: [`kvorum_kv::Preview::must_run`].
    MustRun,
    /// The key at this index has elements, but all are reserved for other clients. The client is queued.
    Taken(usize),
    /// The key at this index has an element for this client.
    Offer(usize),
    /// The command would fail on the key at this index.
    Fails(usize),
    /// The keys at these indexes belong to other shards. The client is not queued.
    Elsewhere(Vec<usize>),
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Probe {
    pub(crate) finding: Finding,
    /// The stream ids that XREAD's `$` resolves to, by key index. See [`kvorum_kv::Preview::pins`].
    pub(crate) pins: Vec<(usize, String)>,
}

impl Probe {
    pub(crate) fn of(finding: Finding) -> Self {
        let pins = Vec::new();
        Self { finding, pins }
    }

    pub(crate) fn write_reply(&self, replies: &mut Replies<'_>) {
        let (kind, indexes): (i64, &[usize]) = match &self.finding {
            Finding::Nothing => (0, &[]),
            Finding::MustRun => (1, &[]),
            Finding::Taken(index) => (2, &[*index]),
            Finding::Offer(index) => (3, &[*index]),
            Finding::Fails(index) => (4, &[*index]),
            Finding::Elsewhere(indexes) => (5, indexes),
        };
        replies.array(3);
        replies.integer(kind);
        replies.array(indexes.len());
        for index in indexes {
            replies.integer(*index as i64);
        }
        replies.array(2 * self.pins.len());
        for (index, id) in &self.pins {
            replies.integer(*index as i64);
            replies.bulk(id.as_bytes());
        }
    }

    /// Parses a primary's report on a blocked client's `key_count` keys; `None` for any other reply.
    pub(crate) fn parse(reply: &[u8], key_count: usize) -> Option<Self> {
        let index = |elements: &mut Elements<'_>| {
            let index = usize::try_from(elements.integer()?).ok()?;
            (index < key_count).then_some(index)
        };
        let mut elements = Elements::new(reply);
        elements.array()?;
        let kind = elements.integer()?;
        let indexes = (0..elements.array()?).map(|_| index(&mut elements));
        let indexes: Vec<usize> = indexes.collect::<Option<_>>()?;
        let finding = match (kind, &indexes[..]) {
            (0, []) => Finding::Nothing,
            (1, []) => Finding::MustRun,
            (2, [index]) => Finding::Taken(*index),
            (3, [index]) => Finding::Offer(*index),
            (4, [index]) => Finding::Fails(*index),
            (5, [first, ..]) if *first > 0 && indexes.is_sorted() => Finding::Elsewhere(indexes),
            _ => return None,
        };
        let pins = (0..elements.array()? / 2).map(|_| {
            let index = index(&mut elements)?;
            Some((index, str::from_utf8(elements.text()?).ok()?.to_owned()))
        });
        let pins = pins.collect::<Option<_>>()?;
        Some(Self { finding, pins })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_look_is_read_back_unless_it_names_an_unknown_key() {
        for finding in [
            Finding::Nothing,
            Finding::MustRun,
            Finding::Taken(0),
            Finding::Offer(1),
            Finding::Fails(2),
            Finding::Elsewhere(vec![1, 2]),
        ] {
            let pins = vec![(2, "7-1".to_owned())];
            let (probe, mut reply) = (Probe { finding, pins }, Vec::new());
            probe.write_reply(&mut Replies::stored(&mut reply));
            assert_eq!(Probe::parse(&reply, 3), Some(probe));
            assert_eq!(Probe::parse(&reply, 2), None);
        }
        assert_eq!(Probe::parse(b"-ERR unknown command 'LOOK'\r\n", 3), None);
    }
}
