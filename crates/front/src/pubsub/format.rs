//! The two internal messages of the [streams](super::streams) between nodes: a batch, and a status.
//!
//! ```text
//! batch   | sender | receivers | for each: node, previous | items to the end |
//! item    | number | kind: 0 message, 1 shard message, 2 control; + 4 with an id |
//!         | id: router, number, oldest | channel, block | text, block |
//! status  | sender | serial | flags | settled | last | receiver | heard | received | delivered |
//!         | newest node | pause: stamp, remaining ms, 1 if it holds reads |
//!         | losses | for each: node, origin, messages, events |
//!         | markers | for each: group, term, index |
//! ```
//!
//! All numbers are varints. A process is named by its incarnation. Each batch names the number at which the
//! receiver's previous batch ended, so one encoding serves all its receivers.

use bytes::Bytes;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{GroupId, Index, Malformed, NodeId, Reader, Term};

use super::listeners::Message;
use super::repeats::RouterId;
use crate::connection::pause::PauseNotice;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Class {
    /// A message for subscribers.
    Published,
    /// An internal message that must reach all nodes, in order with the published ones.
    Control,
    /// An internal message that may be lost.
    Hint,
}

/// A message with the identity that its first node gave it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Item {
    /// The incarnation of the first node, and the message's position among all of that process. Both are 0
    /// for a message that came outside a stream.
    pub(super) origin: u64,
    pub(super) number: u64,
    pub(super) class: Class,
    pub(super) id: Option<RouterId>,
    pub(super) message: Message,
}

impl Item {
    pub(super) fn unnumbered(class: Class, message: Message) -> Self {
        Self {
            origin: 0,
            number: 0,
            class,
            id: None,
            message,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.message.channel.len() + self.message.text.len()
    }
}

/// The record that a node has not received all that the process `origin` had for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Loss {
    pub(super) node: NodeId,
    pub(super) origin: u64,
    /// The number of the last message that was given up, or 0.
    pub(super) messages: u64,
    /// A number that rises whenever keyspace events for the node may have gone unrecorded.
    pub(super) events: u64,
}

/// The claim that a primary has published the messages of all its term's entries up to `index`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Marker {
    pub(super) group: GroupId,
    pub(super) term: Term,
    pub(super) index: Index,
}

/// The state of both directions between two nodes. Each status replaces all with a lower `serial`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Status {
    pub(super) sender: u64,
    pub(super) serial: u64,
    pub(super) wants_answer: bool,
    /// True if the sender is shutting down, and has no subscribers and no undelivered messages.
    pub(super) has_left: bool,
    /// True if the receiver's frames do not reach the sender.
    pub(super) is_deaf: bool,
    pub(super) wants_key_events: bool,
    /// True if a process that does not know the receiver may have acknowledged a message just now.
    pub(super) has_stranger: bool,
    /// The sender's `notify-keyspace-events`, for a receiver that has yet to learn the settings.
    pub(super) notifications: u16,
    /// The number up to which the sender will not send messages again, and that of its last message.
    pub(super) settled: u64,
    pub(super) last: u64,
    /// The incarnation that the next three fields refer to: the serial of its last status, and the numbers of
    /// its last messages that have arrived, and that were written to the subscribers.
    pub(super) receiver: u64,
    pub(super) heard: u64,
    pub(super) received: u64,
    pub(super) delivered: u64,
    /// The highest id of another node that the sender knows; 0 before it has assigned any message to nodes.
    pub(super) newest_node: NodeId,
    pub(super) pause: PauseNotice,
    pub(super) losses: Vec<Loss>,
    /// They hold once the message `last` is delivered.
    pub(super) markers: Vec<Marker>,
}

pub(super) fn put_numbers(out: &mut Vec<u8>, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        put_varint(out, number);
    }
}

pub(super) fn read_numbers<const N: usize>(reader: &mut Reader<'_>) -> Result<[u64; N], Malformed> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = reader.varint("number")?;
    }
    Ok(numbers)
}

/// Reads a count, and that many rows of numbers.
pub(super) fn read_rows<const N: usize>(
    reader: &mut Reader<'_>,
) -> Result<Vec<[u64; N]>, Malformed> {
    let count = reader.varint("count")?;
    (0..count).map(|_| read_numbers(reader)).collect()
}

pub(super) fn put_rows<const N: usize>(
    out: &mut Vec<u8>,
    rows: impl ExactSizeIterator<Item = [u64; N]>,
) {
    put_varint(out, rows.len() as u64);
    put_numbers(out, rows.flatten());
}

pub(super) fn encode_batch(sender: u64, previous: &[(NodeId, u64)], items: &[&Item]) -> Bytes {
    let mut out = Vec::new();
    put_varint(&mut out, sender);
    let previous = previous.iter().map(|(node, number)| [node.get(), *number]);
    put_rows(&mut out, previous);
    for item in items {
        put_varint(&mut out, item.number);
        let kind = match item.class {
            Class::Published => item.message.is_of_shard.into(),
            Class::Control | Class::Hint => 2,
        };
        out.push(kind + 4 * u8::from(item.id.is_some()));
        if let Some(id) = item.id {
            put_numbers(&mut out, [id.sender, id.number, id.oldest]);
        }
        put_block(&mut out, &item.message.channel);
        put_block(&mut out, &item.message.text);
    }
    out.into()
}

/// Returns the number at which the previous batch for `own` ended, and the items.
pub(super) fn decode_batch(bytes: &Bytes, own: NodeId) -> Result<(u64, Vec<Item>), Malformed> {
    let mut reader = Reader::new(bytes);
    let origin = reader.varint("sender")?;
    let mut receivers = read_rows(&mut reader)?.into_iter();
    let found = receivers.find(|[node, _]| *node == own.get());
    let [_, previous] = found.ok_or(reader.malformed("receiver"))?;
    let mut items = Vec::new();
    while !reader.is_empty() {
        let (number, kind) = (reader.varint("number")?, reader.u8("kind")?);
        let id = (kind & 4 != 0)
            .then(|| read_numbers(&mut reader))
            .transpose()?;
        let id = id.map(|[sender, number, oldest]| RouterId {
            sender,
            number,
            oldest,
        });
        let message = Message {
            is_of_shard: kind & 3 == 1,
            channel: bytes.slice_ref(reader.block("channel")?),
            text: bytes.slice_ref(reader.block("text")?),
        };
        let class = match kind & 3 {
            0 | 1 => Class::Published,
            _ => Class::Control,
        };
        items.push(Item {
            origin,
            number,
            class,
            id,
            message,
        });
    }
    Ok((previous, items))
}

impl Status {
    pub(super) fn encode(&self) -> Vec<u8> {
        let flags = [
            self.wants_answer,
            self.has_left,
            self.is_deaf,
            self.wants_key_events,
            self.has_stranger,
        ];
        let flags = (flags.iter().rev()).fold(self.notifications.into(), |bits: u64, flag| {
            bits << 1 | u64::from(*flag)
        });
        let mut out = Vec::new();
        put_numbers(&mut out, [self.sender, self.serial, flags]);
        put_numbers(&mut out, [self.settled, self.last, self.receiver]);
        put_numbers(&mut out, [self.heard, self.received, self.delivered]);
        put_varint(&mut out, self.newest_node.get());
        put_numbers(&mut out, <[u64; 3]>::from(self.pause));
        let loss = |loss: &Loss| [loss.node.get(), loss.origin, loss.messages, loss.events];
        put_rows(&mut out, self.losses.iter().map(loss));
        let marker = |at: &Marker| [at.group.get(), at.term.get(), at.index.get()];
        put_rows(&mut out, self.markers.iter().map(marker));
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let reader = &mut Reader::new(bytes);
        let [sender, serial, flags, settled, last] = read_numbers(reader)?;
        let [receiver, heard, received, delivered, newest_node] = read_numbers(reader)?;
        let loss = |[node, origin, messages, events]: [u64; 4]| Loss {
            node: NodeId(node),
            origin,
            messages,
            events,
        };
        let marker = |[group, term, index]: [u64; 3]| Marker {
            group: GroupId(group),
            term: Term(term),
            index: Index(index),
        };
        Ok(Self {
            sender,
            serial,
            wants_answer: flags & 1 != 0,
            has_left: flags & 2 != 0,
            is_deaf: flags & 4 != 0,
            wants_key_events: flags & 8 != 0,
            has_stranger: flags & 16 != 0,
            notifications: (flags >> 5) as u16,
            settled,
            last,
            receiver,
            heard,
            received,
            delivered,
            newest_node: NodeId(newest_node),
            pause: read_numbers::<3>(reader)?.into(),
            losses: read_rows(reader)?.into_iter().map(loss).collect(),
            markers: read_rows(reader)?.into_iter().map(marker).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_these_bytes() {
        let item = Item {
            origin: 7,
            number: 9,
            class: Class::Published,
            id: Some(RouterId {
                sender: 6,
                number: 5,
                oldest: 3,
            }),
            message: Message::new(b"c", b"t"),
        };
        let bytes = encode_batch(7, &[(NodeId(2), 4), (NodeId(3), 8)], &[&item]);
        assert_eq!(
            bytes[..],
            [7, 2, 2, 4, 3, 8, 9, 4, 6, 5, 3, 1, b'c', 1, b't']
        );
        assert_eq!(decode_batch(&bytes, NodeId(3)), Ok((8, vec![item])));
        assert!(decode_batch(&bytes, NodeId(1)).is_err());
        assert!(decode_batch(&bytes.slice(..14), NodeId(3)).is_err());
    }

    #[test]
    fn a_status_has_these_bytes() {
        let bytes = [
            1, 2, 26, 3, 4, 5, 6, 7, 8, 9, 6, 5, 1, 1, 2, 1, 3, 0, 1, 9, 8, 7,
        ];
        let status = Status::decode(&bytes).unwrap();
        assert!(status.has_left && status.wants_key_events && !status.wants_answer);
        assert_eq!((status.last, status.delivered), (4, 8));
        assert_eq!(
            (status.pause.remaining_ms, status.pause.holds_reads),
            (5, true)
        );
        assert_eq!((status.has_stranger, status.newest_node), (true, NodeId(9)));
        assert_eq!(
            (status.losses[0].messages, status.markers[0].index),
            (3, Index(7))
        );
        assert_eq!(status.encode(), bytes);
        assert!((0..bytes.len()).all(|end| Status::decode(&bytes[..end]).is_err()));
    }
}
