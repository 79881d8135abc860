//! KVORUM.RANGE: the keys of an ordered database in order, part after part.
//!
//! The shard that has the first key answers as far as its ranges go, and says where the next part begins. So
//! intervals of keys are counted, and a key that walks or moves meanwhile comes once. Each part is of one
//! moment. Like a sweep, the request waits for its client's earlier ones, and the later ones wait for it.

use kvorum_base::Slot;
use kvorum_kv::KEYS_REPLY_BYTES_MAX;
use kvorum_kv::ranges::Query;
use kvorum_resp::Replies;
use kvorum_resp::answer::Elements;

use super::Fanout;
use crate::context::Context;
use crate::outcome::{Outcome, Rejection};
use crate::request::{Call, Ran};
use crate::router::table::{Owner, SubRequest};

const MALFORMED: &[u8] = b"ERR a node does not say how far its part of the range went";
const TOO_LONG: &str =
    "ERR the reply would be too long: ask with a smaller LIMIT, and go on behind the last key";

/// What the parts of a request have brought.
#[derive(Debug, Default)]
pub(crate) struct InOrder {
    database: u8,
    /// Keys and values, as version 2 of the protocol has them.
    count: usize,
    found: Vec<u8>,
}

impl InOrder {
    /// Adds a part; gives what is left to ask for. `None` if it is malformed.
    fn add<'a>(&mut self, query: Query<'a>, reply: &'a [u8]) -> Option<Option<Query<'a>>> {
        let mut part = Elements::new(reply);
        part.array().filter(|len| *len == 2)?;
        let reached = Elements::new(part.raw()?).text();
        let count = part.array()?;
        self.count += count;
        self.found.extend_from_slice(part.rest());
        let keys = (count >> usize::from(query.has_values)) as u64;
        let left = reached.map(|reached| query.behind(keys, reached));
        Some(left.filter(|left| left.limit > 0))
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        replies.array(self.count);
        let mut found = Elements::new(&self.found);
        while let Some(element) = found.raw() {
            replies.bulk_or_null(Elements::new(element).text());
        }
    }
}

impl Fanout {
    /// Takes in a request of KVORUM.RANGE.
    pub(crate) fn read_in_order(&mut self, cx: &mut Context, call: &Call<'_>) -> Ran {
        match Query::parse(call.args.skip(1)) {
            Ok(query) => {
                cx.clients.go_alone(call)?;
                let database = cx.clients[call.asked.conn].profile.database;
                let reading = InOrder {
                    database,
                    ..InOrder::default()
                };
                self.ask_for_part(cx, call, &query, reading);
            }
            Err(refusal) => cx.clients.reply_error(call.asked, refusal.text()),
        }
        Ok(())
    }

    fn ask_for_part(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        query: &Query<'_>,
        reading: InOrder,
    ) {
        let others = self.in_order.values().map(|other| other.found.len());
        if !cx.clients.may_gather(others.sum()) {
            return cx.clients.reply_error(call.asked, Rejection::FULL.text());
        }
        let words = query.words(reading.database);
        self.in_order.insert(call.asked.conn, reading);
        cx.ask(call, &words, Slot::default(), Owner::InOrder);
    }

    /// A shard has answered for a part.
    pub(crate) fn range_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        outcome: &Outcome<'_>,
    ) {
        let mut call = sub_request.call(&sub_request.args);
        let reading = self.in_order.remove(&call.asked.conn);
        let mut reading = reading.expect("the request of a part");
        let query = Query::parse(call.args.skip(3)).expect("the words of a query");
        match (outcome.value()).and_then(|reply| reading.add(query, reply).ok_or(MALFORMED)) {
            Err(text) => cx.clients.reply_error(call.asked, text),
            _ if reading.found.len() > KEYS_REPLY_BYTES_MAX => {
                cx.clients.reply_error(call.asked, TOO_LONG);
            }
            Ok(None) => cx
                .clients
                .reply(call.asked, |replies| reading.reply(replies)),
            Ok(Some(left)) => {
                call.deadline_tick = cx.env.deadline_tick();
                self.ask_for_part(cx, &call, &left, reading);
            }
        }
    }
}
