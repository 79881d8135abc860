//! WAIT and WAITAOF at a one-Redis port: how many replicas have all writes so far on their disks.
//!
//! As in Redis, a replica counts only if it also has the earlier writes of other clients. So the answer is
//! the lowest count over all shards. They are asked one after the other, until their slots cover all slots.
//!
//! No request blocks at a primary. Its first answer names the index to wait for, and the front end polls it
//! with growing backoff until enough disks have that index.

use kvorum_base::{Slot, SlotSet};
use kvorum_resp::answer::Elements;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::Fanout;
use crate::backend::remote::wire::read_slots;
use crate::context::Context;
use crate::dispatch::table::{Owner, SubRequest};
use crate::limits::BROADCAST_TICKS_MAX;
use crate::outcome::Outcome;
use crate::request::{Call, Ran};

#[derive(Debug)]
pub(super) struct Copies {
    is_of_aof: bool,
    /// The number of replicas that WAIT asks for. `least` is the lowest count that any shard has reported.
    wanted: u64,
    least: u64,
    timeout_ms: u64,
    since_tick: u64,
    left: SlotSet,
}

impl Copies {
    fn of(args: Args<'_>, since_tick: u64) -> Result<Self, &'static str> {
        let is_of_aof = args.len() == 4;
        if is_of_aof {
            match (parse_integer(args.get(1)), parse_integer(args.get(2))) {
                (Some(0 | 1), Some(0..)) => {}
                (None, _) => return Err("ERR value is not an integer or out of range"),
                (Some(0 | 1), _) => return Err("ERR value is out of range, must be positive"),
                _ => return Err("ERR value is out of range, value must between 0 and 1"),
            }
        }
        let (wanted, timeout_ms) = kvorum_kv::wait_numbers(args.skip(is_of_aof.into()))?;
        Ok(Self {
            is_of_aof,
            wanted,
            least: u64::MAX,
            timeout_ms,
            since_tick,
            left: SlotSet::all(),
        })
    }

    fn write_reply(&self, replies: &mut Replies<'_>) {
        if self.is_of_aof {
            replies.array(2);
            replies.integer(1);
        }
        replies.integer(self.least as i64);
    }
}

/// Parses a shard's answer: its slots, its group, a log index, and how many followers have that on disk.
fn parse(reply: &[u8]) -> Option<(SlotSet, [i64; 2], u64)> {
    let mut elements = Elements::new(reply);
    elements.array()?;
    let slots = read_slots(&mut elements)?;
    let place = [elements.integer()?, elements.integer()?];
    let disks = u64::try_from(elements.integer()?).ok()?;
    Some((slots, place, disks.saturating_sub(1)))
}

/// Asks a slot's primary how many replicas have a given entry on disk. If `waits` > 0, it backs off first.
fn query(cx: &mut Context, call: &Call<'_>, slot: Slot, place: [i64; 2], waits: u32) {
    let [group, index] = place;
    let args: ArgsBuf = format!("KVORUM.LINK COPIES {slot} {group} {index}")
        .split(' ')
        .collect();
    let spec = kvorum_kv::find(args.as_args()).expect("a command of the table");
    let call = Call { spec, ..*call }.until(cx.env.now_tick + BROADCAST_TICKS_MAX);
    let mut request = SubRequest::new(&call, args, slot, Owner::Copies);
    request.waits = waits;
    cx.send_request(request);
}

impl Fanout {
    pub(crate) fn count_copies(&mut self, cx: &mut Context, call: &Call<'_>) -> Ran {
        match Copies::of(call.args, cx.env.now_tick) {
            Ok(copies) => {
                cx.clients.go_alone(call)?;
                self.copies.insert(call.request_id.conn, copies);
                query(cx, call, Slot::default(), [0; 2], 0);
            }
            Err(text) => cx.clients.reply_error(call.request_id, text),
        }
        Ok(())
    }

    pub(crate) fn copies_answered(
        &mut self,
        cx: &mut Context,
        request: &SubRequest,
        outcome: &Outcome<'_>,
    ) {
        let (call, conn) = (request.call(&request.args), request.request_id.conn);
        let (Some(mut copies), Some(client)) = (self.copies.remove(&conn), cx.clients.get(conn))
        else {
            return;
        };
        let (slots, place, count) = match outcome.value().ok().and_then(parse) {
            Some(answer) => answer,
            None if outcome.is_definite() => {
                return cx.clients.conclude(call.request_id, outcome);
            }
            None => (SlotSet::all(), [0; 2], 0),
        };
        let waited_ms = cx.env.ms_since(copies.since_tick);
        let is_over = (1..waited_ms).contains(&copies.timeout_ms)
            || client.has_ended
            || client.connection.is_closing();
        if count < copies.wanted && !is_over {
            // Send the second poll without backoff, since a healthy replica lags by less than a round trip.
            let is_first = call.args.get(3) == b"0" && outcome.is_definite();
            let waits = request.waits.max((!is_first).into());
            query(cx, &call, request.slot, place, waits);
        } else {
            copies.least = copies.least.min(count);
            copies.left.remove_all(&slots);
            match copies.left.next_from(0) {
                Some(slot) => query(cx, &call, slot, [0; 2], 0),
                None => {
                    return cx
                        .clients
                        .reply(call.request_id, |replies| copies.write_reply(replies));
                }
            }
        }
        self.copies.insert(conn, copies);
    }
}
