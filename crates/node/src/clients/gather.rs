//! Commands without keys that concern the whole keyspace: asked of every group that this node leads, and
//! answered once all have answered.
//!
//! Each group answers its part as it would answer a client; the parts are put together here. They are
//! not one snapshot: each is taken at its group's own moment. A read of which one part could not be read
//! goes back to the door as a whole. A write of which one part was done and another refused has an
//! outcome that no reply of Redis names: it is called unknown, and says so.

use std::collections::BTreeMap;

use kvorum_base::name::{by_sign, sign_of};
use kvorum_base::{ConnId, Slot};
use kvorum_clients::Stamp;
use kvorum_kv::{KEYS_REPLY_BYTES_MAX, Spec, Spread, TOO_MANY_KEYS};
use kvorum_resp::answer::Elements;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::connections::Client;
use super::gate::Passed;
use super::held::Held;
use super::long::TOO_MANY;
use crate::event::Door;
use crate::group::Group;
use crate::group::batch::ReplyTo;
use crate::limits::LONG_READS_BYTES_MAX;
use crate::node::Node;

/// Said to a command that would change all keys of a replica. Nothing was proposed.
const READONLY: &[u8] = b"READONLY You can't write against a read only replica.";

/// One command on its way to several groups.
#[derive(Debug)]
pub(crate) struct Gather {
    conn: ConnId,
    seq: u32,
    stamp: Stamp,
    is_read: bool,
    /// Parts that are not answered yet.
    missing: usize,
    done: usize,
    sum: i64,
    least: Option<i64>,
    /// Of lists: how many elements, and their bytes.
    elements: (usize, Vec<u8>),
    spread: Spread,
    /// The first refusal: that part certainly did not happen.
    refused: Option<Vec<u8>>,
    unknown: Option<Vec<u8>>,
    /// What to ask again, and since when it waits.
    again: Option<(&'static Spec, ArgsBuf, u64)>,
}

/// All of a node.
#[derive(Debug, Default)]
pub(crate) struct Gathers {
    open: BTreeMap<(ConnId, u32), Gather>,
    /// Bytes of the elements that they hold.
    bytes: usize,
    complete: Vec<Gather>,
}

impl Gathers {
    /// Expects so many parts for this request.
    pub(crate) fn begin(&mut self, to: ReplyTo, spread: Spread, is_read: bool, parts: usize) {
        let gather = Gather {
            conn: to.conn,
            seq: to.seq,
            stamp: to.stamp,
            is_read,
            missing: parts,
            done: 0,
            sum: 0,
            least: None,
            elements: (0, Vec::new()),
            spread,
            refused: None,
            unknown: None,
            again: None,
        };
        self.open.insert((to.conn, to.seq), gather);
    }

    fn take_part(&mut self, to: ReplyTo, put: impl FnOnce(&mut Gather)) {
        let key = (to.conn, to.seq);
        let Some(gather) = self.open.get_mut(&key) else {
            return;
        };
        self.bytes -= gather.elements.1.len();
        put(gather);
        gather.missing -= 1;
        if gather.missing == 0 {
            return self.complete.extend(self.open.remove(&key));
        }
        if (self.bytes + gather.elements.1.len()) as u64 > LONG_READS_BYTES_MAX {
            gather.refuse(TOO_MANY.as_bytes());
        }
        self.bytes += gather.elements.1.len();
    }

    /// This connection is gone: nobody waits for what it has asked, and some parts may never be answered.
    pub(crate) fn closed(&mut self, conn: ConnId) {
        let asked = self.open.range((conn, 0)..=(conn, u32::MAX));
        for key in asked.map(|(key, _)| *key).collect::<Vec<_>>() {
            let gather = self.open.remove(&key);
            self.bytes -= gather.map_or(0, |gather| gather.elements.1.len());
        }
    }

    /// One part was answered; says whether with an error.
    pub(crate) fn answer(&mut self, to: ReplyTo, write: impl FnOnce(&mut Replies<'_>)) {
        let mut reply = Vec::new();
        write(&mut Replies::stored(&mut reply));
        self.take_part(to, |gather| gather.put(&reply));
    }

    /// One part, a read, cannot be read here.
    pub(crate) fn void(
        &mut self,
        to: ReplyTo,
        spec: &'static Spec,
        args: Args<'_>,
        since_tick: u64,
    ) {
        self.take_part(to, |gather| {
            let known_tick = (gather.again.as_ref()).map_or(since_tick, |(.., tick)| *tick);
            gather.again = Some((spec, ArgsBuf::from(args), since_tick.min(known_tick)));
        });
    }

    /// Whether nothing is on its way.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.complete.is_empty() && self.bytes == 0
    }

    /// What has all its parts.
    pub(crate) fn take_complete(&mut self) -> Vec<Gather> {
        std::mem::take(&mut self.complete)
    }
}

impl Gather {
    fn put(&mut self, reply: &[u8]) {
        let line = reply.strip_suffix(b"\r\n").unwrap_or(reply);
        match line.split_first() {
            Some((b'-', text)) if text.starts_with(b"UNKNOWN") => {
                self.unknown.get_or_insert(text.to_vec());
            }
            Some((b'-', text)) => self.refuse(text),
            Some((b':', digits)) => {
                let number = parse_integer(digits).unwrap_or(0);
                self.done += 1;
                self.sum = self.sum.saturating_add(number);
                self.least = Some(self.least.map_or(number, |least| least.min(number)));
            }
            Some((b'*', _)) if self.spread == Spread::Join => {
                let mut elements = Elements::new(reply);
                let count = elements.array().unwrap_or(0);
                self.done += 1;
                if self.elements.1.len() + elements.rest().len() > KEYS_REPLY_BYTES_MAX {
                    self.refuse(TOO_MANY_KEYS.as_bytes());
                } else if self.refused.is_none() {
                    self.elements.0 += count;
                    self.elements.1.extend_from_slice(elements.rest());
                }
            }
            _ => self.done += 1,
        }
    }

    /// Notes a refusal. What other parts have told is told to nobody then.
    fn refuse(&mut self, text: &[u8]) {
        self.refused.get_or_insert(text.to_vec());
        self.elements = (0, Vec::new());
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        match (&self.unknown, &self.refused) {
            (Some(text), _) => replies.error_bytes(text),
            (None, Some(text)) if self.done == 0 || self.is_read => replies.error_bytes(text),
            (None, Some(text)) => {
                let begin = b"UNKNOWN some shards did it and some did not: ";
                replies.error_bytes(&[&begin[..], text].concat());
            }
            (None, None) => match self.spread {
                Spread::Sum => replies.integer(self.sum),
                Spread::Least => replies.integer(self.least.unwrap_or(0)),
                Spread::Join => {
                    let (count, elements) = &self.elements;
                    let head = format!("*{count}\r\n");
                    replies.encoded(&[head.as_bytes(), elements].concat());
                }
                Spread::All | Spread::One | Spread::Walk | Spread::Draw => replies.ok(),
            },
        }
    }
}

/// Whether a command about all keys is about this group's: the port for primaries stands for what is led
/// here, that for replicas for what is followed.
fn covers(door: Door, group: &Group) -> bool {
    group.state.is_some() && group.leading() == (door == Door::Primary)
}

impl Node {
    /// Answers what has all its parts.
    pub(crate) fn answer_gathered(&mut self) {
        for gather in self.shared.table.gathers.take_complete() {
            let table = &mut self.shared.table;
            let asked = (gather.conn, gather.seq, gather.stamp);
            let Some((spec, args, since_tick)) = &gather.again else {
                table.reply(asked, |replies| gather.reply(replies));
                continue;
            };
            if let Some(client) = table.get_mut(gather.conn) {
                client.is_held = true;
                let args = args.as_args();
                let held = Held::new(asked, spec, args, *since_tick);
                self.shared.held.push(held);
                self.shared.retry_held = true;
            }
        }
    }

    /// A command without keys concerns every group that is led here, or followed at the port for replicas.
    /// Where none is, it goes where the first slot is served, as one with a key would.
    pub(super) fn pass_to_all(
        &mut self,
        client: &mut Client,
        seq: u32,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Passed {
        if spec.is_write() && client.door == Door::Replica {
            self.refuse_request(client, seq, READONLY);
            return Passed::Yes;
        }
        let groups = self.groups.iter().enumerate();
        let led: Vec<usize> = groups
            .filter(|(_, group)| covers(client.door, group) && !group.served().is_empty())
            .map(|(at, _)| at)
            .collect();
        if spec.spread() == Spread::Draw && !led.is_empty() {
            return self.pass_drawn(client, seq, spec, args, &led);
        }
        let slot_of = |at: usize| self.groups[at].served().next_from(0).unwrap_or_default();
        match (spec.spread(), &led[..]) {
            (_, []) => self.pass_to_slot(client, seq, Slot::default(), spec, args),
            (Spread::Walk, _) => self.pass_walk(client, seq, spec, args),
            (Spread::One, [at, ..]) | (_, [at]) => {
                self.pass_to_slot(client, seq, slot_of(*at), spec, args)
            }
            (spread, _) => self.pass_parts(client, seq, (spec, spread), args, &led),
        }
    }

    /// Asks one of these groups, and says by what chance it is to answer.
    fn pass_drawn(
        &mut self,
        client: &mut Client,
        seq: u32,
        spec: &'static Spec,
        args: Args<'_>,
        led: &[usize],
    ) -> Passed {
        let database = args.iter().find_map(by_sign).unwrap_or(0);
        let at = self.draw(database, led);
        let chance = self.chance.next_u64().to_string();
        let sign = sign_of(database);
        let request = [args.get(0), chance.as_bytes(), &sign];
        let request: ArgsBuf = request.into_iter().collect();
        let slot = self.groups[at].served().next_from(0).unwrap_or_default();
        self.pass_to_slot(client, seq, slot, spec, request.as_args())
    }

    /// One of these groups, each as likely as it has keys of the database.
    fn draw(&mut self, database: u8, led: &[usize]) -> usize {
        let groups = &self.groups;
        let keys = |at: &usize| {
            let keyspace = groups[*at].state.as_ref().map(|state| &state.keyspace);
            keyspace.map_or(0, |keyspace| keyspace.len_of(database, keyspace.served()))
        };
        let total: u64 = led.iter().map(keys).sum();
        let mut place = self.chance.below(total.max(1));
        for at in led {
            match place.checked_sub(keys(at)) {
                Some(left) => place = left,
                None => return *at,
            }
        }
        led[0]
    }

    /// Asks each of these groups for its part.
    fn pass_parts(
        &mut self,
        client: &mut Client,
        seq: u32,
        (spec, spread): (&'static Spec, Spread),
        args: Args<'_>,
        led: &[usize],
    ) -> Passed {
        let mut groups = led.iter().map(|at| &self.groups[*at]);
        if spec.is_write()
            && (self.stopping.is_some() || groups.any(|group| group.raft.transferring()))
        {
            return Passed::Wait;
        }
        for &at in led {
            if let Some(passed) = self.turn_away(client, seq, at, spec, args) {
                return passed;
            }
        }
        let reply_to = ReplyTo {
            conn: client.profile.conn,
            seq,
            stamp: client.stamp,
            slot: Slot::default(),
            is_read: false,
            is_part: true,
        };
        let (gathers, is_read) = (&mut self.shared.table.gathers, !spec.is_write());
        gathers.begin(reply_to, spread, is_read, led.len());
        self.count(spec);
        for at in led {
            let slot = self.groups[*at].served().next_from(0).unwrap_or_default();
            self.give_to_group(client, ReplyTo { slot, ..reply_to }, *at, spec, args);
        }
        Passed::Yes
    }

    /// A call of a walk goes as far as the stretch of slots in which it is: each is one group's.
    fn pass_walk(
        &mut self,
        client: &mut Client,
        seq: u32,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Passed {
        let Some((cursor, slot)) = kvorum_kv::cursor_in(args) else {
            // A request with a wrong cursor is refused by whoever reads it.
            let first = self
                .next_covered(client.door, 0)
                .map_or(Slot::default(), |(slot, _)| slot);
            return self.pass_to_slot(client, seq, first, spec, args);
        };
        let Some((first, last)) = self.next_covered(client.door, slot.get()) else {
            self.reply_now(client, seq, |replies| {
                replies.array(2);
                replies.bulk(b"0");
                replies.array(0);
            });
            return Passed::Yes;
        };
        let cursor = cursor.max(kvorum_kv::cursor_of(first));
        let next = self.next_covered(client.door, last.get() + 1);
        let beyond = next.map_or(0, |(slot, _)| kvorum_kv::cursor_of(slot));
        let bounded = kvorum_kv::scan_within(args, cursor, last, beyond);
        self.pass_to_slot(client, seq, first, spec, bounded.as_args())
    }

    /// The next stretch of slots that one covered group serves: the first slot from `from` on, and the last
    /// one of the stretch.
    fn next_covered(&self, door: Door, from: u16) -> Option<(Slot, Slot)> {
        let covered = self.groups.iter().filter(|group| covers(door, group));
        let next = covered.filter_map(|group| Some((group.served().next_from(from)?, group)));
        let (first, group) = next.min_by_key(|(slot, _)| *slot)?;
        Some((first, group.served().end_of_run(first)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(seq: u32) -> ReplyTo {
        ReplyTo {
            conn: ConnId::default(),
            seq,
            stamp: Stamp::default(),
            slot: Slot::default(),
            is_read: true,
            is_part: true,
        }
    }

    /// Of a request of two parts, one with a list of so many bytes is answered.
    fn begun(gathers: &mut Gathers, seq: u32, bytes: usize) {
        gathers.begin(asked(seq), Spread::Join, true, 3);
        gathers.answer(asked(seq), |replies| replies.array(0));
        let key = (ConnId::default(), seq);
        let gather = gathers.open.get_mut(&key).expect("it is not complete");
        gather.elements = (1, vec![0; bytes]);
        gathers.bytes += bytes;
    }

    /// The next part has one element; what is told in the end, if that was the last.
    fn answer(gathers: &mut Gathers, seq: u32) -> Option<String> {
        gathers.answer(asked(seq), |replies| {
            replies.array(1);
            replies.bulk(b"key");
        });
        let gather = gathers.take_complete().pop()?;
        let mut reply = Vec::new();
        gather.reply(&mut Replies::stored(&mut reply));
        Some(String::from_utf8(reply).expect("text"))
    }

    #[test]
    fn a_list_of_several_groups_is_no_longer_than_that_of_one() {
        let mut gathers = Gathers::default();
        begun(&mut gathers, 1, KEYS_REPLY_BYTES_MAX - 5);
        assert_eq!(answer(&mut gathers, 1), None);
        assert_eq!(gathers.bytes, 0, "what nobody will be told is kept");
        let refused = format!("-{TOO_MANY_KEYS}\r\n");
        assert_eq!(answer(&mut gathers, 1), Some(refused));
        assert!(gathers.is_empty());
    }

    #[test]
    fn lists_that_wait_for_other_parts_hold_only_so_much_together() {
        let mut gathers = Gathers::default();
        let fit = LONG_READS_BYTES_MAX as usize / KEYS_REPLY_BYTES_MAX;
        for seq in 0..fit as u32 {
            begun(&mut gathers, seq, KEYS_REPLY_BYTES_MAX - 1);
        }
        begun(&mut gathers, 99, 0);
        assert_eq!(answer(&mut gathers, 99), None);
        let refused = format!("-{TOO_MANY}\r\n");
        assert_eq!(answer(&mut gathers, 99), Some(refused));
        gathers.closed(ConnId::default());
        assert!(gathers.is_empty());
    }
}
