//! KVORUM.RANGE: the keys of an ordered database in order, part after part.
//!
//! The shard that has the first key answers as far as its ranges go, and says where the next part begins. So
//! key intervals are counted, and a key that changes slot or shard meanwhile comes once. The parts are
//! [validated](crate::validation) to show one moment. As with a sweep, the request waits for its client's
//! earlier ones, and later ones wait for it.

use kvorum_base::Slot;
use kvorum_kv::KEYS_REPLY_BYTES_MAX;
use kvorum_kv::ranges::Query;
use kvorum_kv::validation::is_step;
use kvorum_resp::answer::Elements;
use kvorum_resp::covered::Covered;
use kvorum_resp::{ArgsBuf, Replies};

use super::Fanout;
use crate::context::Context;
use crate::dispatch::table::{Owner, SubRequest};
use crate::event::PortMode;
use crate::outcome::{Outcome, RequestRefusal};
use crate::request::{Call, Ran};
use crate::validation::{Progress, Validation};

const MALFORMED: &[u8] = b"ERR a node does not say how far its part of the range went";
const TOO_LONG: &str =
    "ERR the reply would be too long: ask with a smaller LIMIT, and go on behind the last key";

/// The results so far of a KVORUM.RANGE, which reads keys in order from one shard after another.
#[derive(Debug)]
pub(crate) struct InOrder {
    /// The client's request, to begin anew after a conflict with writes.
    request: ArgsBuf,
    database: u8,
    validation: Option<Validation>,
    /// The number of keys and values so far, and (`found`) their RESP2 encoding.
    count: usize,
    found: Vec<u8>,
}

impl InOrder {
    /// Adds a shard's reply. Returns the query for the remaining keys, `Some(None)` if no keys remain, or
    /// `None` if the reply is malformed.
    fn add<'a>(
        &mut self,
        cx: &mut Context,
        query: Query<'a>,
        reply: &'a [u8],
    ) -> Option<Option<Query<'a>>> {
        let mut part = Elements::new(reply);
        if let Some(validation) = &mut self.validation {
            let covered = Covered::read(reply)?;
            validation.add(cx, &covered)?;
            part = covered.result;
        }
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
    pub(crate) fn read_in_order(&mut self, cx: &mut Context, call: &Call<'_>) -> Ran {
        match Query::parse(call.args.skip(1)) {
            Ok(query) => {
                cx.clients.go_alone(call)?;
                let database = cx.clients[call.request_id.conn].profile.database;
                let reading = InOrder {
                    request: call.args.into(),
                    database,
                    validation: Validation::begin(
                        cx,
                        PortMode::Redis,
                        query.scope(),
                        Owner::InOrder,
                    ),
                    count: 0,
                    found: Vec::new(),
                };
                self.request_part(cx, call, &query, reading);
            }
            Err(refusal) => cx.clients.reply_error(call.request_id, refusal.text()),
        }
        Ok(())
    }

    fn request_part(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        query: &Query<'_>,
        reading: InOrder,
    ) {
        let others = self.in_order.values().map(|other| other.found.len());
        if !cx.clients.may_gather(others.sum()) {
            return cx
                .clients
                .reply_error(call.request_id, RequestRefusal::FULL.text());
        }
        let is_validated = reading.validation.is_some();
        let args = Query {
            is_validated,
            ..*query
        }
        .args(reading.database);
        self.in_order.insert(call.request_id.conn, reading);
        cx.send_generated(call, &args, Slot::default(), Owner::InOrder);
    }

    /// Handles a shard's answer to KVORUM.RANGE: requests the next part, or replies to the client.
    pub(crate) fn range_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        outcome: &Outcome<'_>,
    ) {
        let mut call = sub_request.call(&sub_request.args);
        let reading = self.in_order.remove(&call.request_id.conn);
        let mut reading = reading.expect("the request of a part");
        call.deadline_tick = cx.env.deadline_tick();
        if let Some(validation) = reading.validation.as_mut().filter(|_| is_step(call.spec)) {
            let progress = validation.answered(cx, &call, outcome);
            return self.end_range(cx, &call, reading, progress);
        }
        let query = Query::parse(call.args.skip(3)).expect("the words of a query");
        let added =
            (outcome.value()).and_then(|reply| reading.add(cx, query, reply).ok_or(MALFORMED));
        let progress = match added {
            Err(text) => Progress::Failed(text.to_vec()),
            _ if reading.found.len() > KEYS_REPLY_BYTES_MAX => Progress::Failed(TOO_LONG.into()),
            Ok(Some(left)) => return self.request_part(cx, &call, &left, reading),
            Ok(None) => (reading.validation.as_mut())
                .map_or(Progress::Valid, |one| one.end_attempt(cx, &call)),
        };
        if let (Progress::Failed(_), Some(validation)) = (&progress, &reading.validation) {
            validation.end_pause(cx, &call);
        }
        self.end_range(cx, &call, reading, progress);
    }

    /// Answers or repeats a KVORUM.RANGE whose parts are complete, as its validation has decided.
    fn end_range(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        mut reading: InOrder,
        progress: Progress,
    ) {
        match progress {
            Progress::Waiting => drop(self.in_order.insert(call.request_id.conn, reading)),
            Progress::Valid => {
                (cx.clients).reply(call.request_id, |replies| reading.reply(replies));
            }
            Progress::Failed(text) => cx.clients.reply_error(call.request_id, text),
            Progress::Again => {
                (reading.count, reading.found) = (0, Vec::new());
                let request = reading.request.clone();
                let query = Query::parse(request.as_args().skip(1)).expect("a query that has run");
                self.request_part(cx, call, &query, reading);
            }
        }
    }
}
