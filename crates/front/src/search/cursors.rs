//! The unread rows of searches with WITHCURSOR. They stay at the front end that ran the query.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::Prng;
use kvorum_kv::search::{Cursor, Definition, Synonyms};
use kvorum_resp::ArgsBuf;
use kvorum_resp::number::parse_integer;

use super::SearchRequest;
use super::definitions::{Done, check_permissions};
use crate::context::Context;
use crate::limits::{CURSORS_BYTES_MAX, CURSORS_MAX};
use crate::request::{Call, RequestId};

const NOT_FOUND: &str = "Cursor not found: it has ended, or belongs to another node";
const TOO_MANY: &str = "ERR too many cursors or unread rows: read or delete some cursors first";
const CHANGED: &str = "ERR the index or alias of this cursor has changed: search again";
const BUSY: &str = "ERR another request is reading this cursor";
const SYNTAX: &str =
    "ERR the syntax is FT.CURSOR READ index cursor [COUNT count], or FT.CURSOR DEL index cursor";

#[derive(Default, Debug)]
pub(super) struct Cursors {
    open: BTreeMap<u64, Open>,
    /// Seeds the random cursor ids, so that an id from another node or an earlier process is not accepted.
    seed: u64,
}

#[derive(Debug)]
struct Open {
    cursor: Cursor,
    /// The index definition, without its synonyms: those would not count against the cursors' memory limit.
    index: Arc<Definition>,
    end_tick: u64,
    /// The arguments of the search that opened this cursor. It is run again to fetch each batch of rows.
    request: ArgsBuf,
    /// The number of FT.CURSOR READs so far. Rows that were fetched for an earlier one are ignored.
    reads: u64,
}

/// An FT.CURSOR READ that waits for the next batch of rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refill {
    id: u64,
    read: u64,
}

impl Cursors {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            open: BTreeMap::new(),
            seed,
        }
    }

    /// Opens a cursor and replies with its first rows. FT.HYBRID opens two, and gets only their ids.
    pub(super) fn open(
        &mut self,
        cx: &mut Context,
        order: &SearchRequest,
        first: Cursor,
        second: Option<Cursor>,
        index: &Arc<Definition>,
    ) -> Done {
        let request_id = order.request_id;
        let sizes = self
            .sizes()
            .chain([first.memory_bytes()])
            .chain(second.iter().map(Cursor::memory_bytes));
        if sizes.clone().count() > CURSORS_MAX || sizes.sum::<usize>() > bytes_max(cx) {
            return Err(TOO_MANY.into());
        }
        let first = self.add(cx, order, first, index);
        match second.map(|cursor| self.add(cx, order, cursor, index)) {
            None => self.read(cx, request_id, first),
            Some(second) => cx.clients.reply(request_id, |replies| {
                replies.map(2);
                for (name, id) in [("SEARCH", first), ("VSIM", second)] {
                    replies.simple(name);
                    replies.integer(id as i64);
                }
            }),
        }
        Ok(())
    }

    /// Gives a search cursor its next batch of rows, and answers the FT.CURSOR READ that waits for them.
    pub(super) fn refill(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        refill: Refill,
        batch: Cursor,
        index: &Definition,
    ) -> Done {
        let open = self.open.get_mut(&refill.id).ok_or(NOT_FOUND)?;
        if open.reads != refill.read {
            return Err(BUSY.into());
        }
        if *open.index != *index {
            return Err(CHANGED.into());
        }
        open.cursor.refill(batch);
        self.read(cx, request_id, refill.id);
        Ok(())
    }

    fn sizes(&self) -> impl Iterator<Item = usize> + Clone {
        self.open
            .values()
            .map(|open| open.cursor.memory_bytes() + open.request.memory_bytes())
    }

    fn add(
        &mut self,
        cx: &Context,
        order: &SearchRequest,
        cursor: Cursor,
        index: &Arc<Definition>,
    ) -> u64 {
        self.seed = Prng::new(self.seed).next_u64();
        // The id must fit the 53 bits of a JavaScript integer.
        let id = 1 + (self.seed >> 12);
        let open = Open {
            end_tick: end_tick(cx, &cursor),
            cursor,
            index: match index.synonyms().encoded() {
                [] => Arc::clone(index),
                _ => Definition::clone(index)
                    .with_synonyms(Synonyms::default())
                    .into(),
            },
            request: order.args.clone(),
            reads: 0,
        };
        self.open.insert(id, open);
        id
    }

    /// Runs FT.CURSOR. Returns the arguments of a search if the cursor must fetch a batch first.
    pub(super) fn run(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
    ) -> Done<Option<(ArgsBuf, Refill)>> {
        let args = call.args;
        let number = |at| u64::try_from(parse_integer(args.get(at))?).ok();
        let (verb, option) = (args.keyword(1), args.keyword(4));
        let (reads, count) = match (verb.as_deref(), option.as_deref(), args.len()) {
            (Some(b"del"), _, 4) => (false, 0),
            (Some(b"read"), _, 4) => (true, 0),
            (Some(b"read"), Some(b"count"), 6) => (true, number(5).ok_or(SYNTAX)? as usize),
            _ => return Err(SYNTAX.into()),
        };
        let has_room = self.sizes().sum::<usize>() < bytes_max(cx) / 2;
        let id = number(3).ok_or(SYNTAX)?;
        let open = self.open.get_mut(&id).ok_or(NOT_FOUND)?;
        check_permissions(
            &cx.clients[call.request_id.conn],
            (call.spec, args),
            open.index.prefixes(),
            false,
        )?;
        if !reads {
            self.open.remove(&id);
            cx.clients.reply(call.request_id, |replies| replies.ok());
            return Ok(None);
        }
        (open.reads, open.end_tick) = (open.reads + 1, end_tick(cx, &open.cursor));
        open.cursor.set_count(count);
        let Some(argv) = open.cursor.resumption(has_room) else {
            self.read(cx, call.request_id, id);
            return Ok(None);
        };
        let mut request = open.request.clone();
        argv.iter().for_each(|arg| request.push(arg));
        let read = open.reads;
        Ok(Some((request, Refill { id, read })))
    }

    fn read(&mut self, cx: &mut Context, request_id: RequestId, id: u64) {
        let open = self.open.get_mut(&id).expect("an open cursor");
        cx.clients
            .reply(request_id, |replies| open.cursor.read(id, replies));
        open.end_tick = end_tick(cx, &open.cursor);
        if open.cursor.is_done() {
            self.open.remove(&id);
        }
    }

    /// Removes the cursors that have been idle for too long. One that waits for a batch is not idle.
    pub(super) fn expire(
        &mut self,
        now_tick: u64,
        refills: &(impl Iterator<Item = Refill> + Clone),
    ) {
        self.open.retain(|id, open| {
            now_tick <= open.end_tick || refills.clone().any(|refill| refill.id == *id)
        });
    }
}

fn end_tick(cx: &Context, cursor: &Cursor) -> u64 {
    cx.env.now_tick + cursor.max_idle_ms().div_ceil(cx.env.config.tick_ms)
}

fn bytes_max(cx: &Context) -> usize {
    CURSORS_BYTES_MAX.min(cx.clients.half_of_headroom())
}
