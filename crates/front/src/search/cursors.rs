//! The unread rows of searches with WITHCURSOR. They stay at the front end that ran the query.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::Prng;
use kvorum_kv::search::{Cursor, Definition};
use kvorum_resp::number::parse_integer;

use super::definitions::{Done, check_rights};
use crate::context::Context;
use crate::limits::{CURSORS_BYTES_MAX, CURSORS_MAX};
use crate::request::{Asked, Call};

const NOT_FOUND: &str = "Cursor not found: it has ended, or belongs to another node";
const TOO_MANY: &str = "ERR too many cursors or unread rows: read or delete some cursors first";
const SYNTAX: &str =
    "ERR the syntax is FT.CURSOR READ index cursor [COUNT count], or FT.CURSOR DEL index cursor";

#[derive(Default, Debug)]
pub(super) struct Cursors {
    open: BTreeMap<u64, Open>,
    /// Ids are random, so that one of another node or an earlier process finds nothing.
    seed: u64,
}

#[derive(Debug)]
struct Open {
    cursor: Cursor,
    index: Arc<Definition>,
    end_tick: u64,
}

impl Cursors {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            open: BTreeMap::new(),
            seed,
        }
    }

    /// Replies with the first rows of one cursor, or with the ids of the two cursors of FT.HYBRID.
    pub(super) fn open(
        &mut self,
        cx: &mut Context,
        asked: Asked,
        (first, second): (Cursor, Option<Cursor>),
        index: &Arc<Definition>,
    ) -> Done {
        let all = self
            .open
            .values()
            .map(|open| &open.cursor)
            .chain([&first])
            .chain(&second);
        if all.clone().count() > CURSORS_MAX
            || all.map(Cursor::memory_bytes).sum::<usize>() > CURSORS_BYTES_MAX
        {
            return Err(TOO_MANY.into());
        }
        let first = self.add(cx, first, index);
        match second.map(|cursor| self.add(cx, cursor, index)) {
            None => self.read(cx, asked, first, None),
            Some(second) => cx.clients.reply(asked, |replies| {
                replies.map(2);
                for (name, id) in [("SEARCH", first), ("VSIM", second)] {
                    replies.simple(name);
                    replies.integer(id as i64);
                }
            }),
        }
        Ok(())
    }

    fn add(&mut self, cx: &Context, cursor: Cursor, index: &Arc<Definition>) -> u64 {
        self.seed = Prng::new(self.seed).next_u64();
        // JavaScript has 53 bits for it.
        let id = 1 + (self.seed >> 12);
        let open = Open {
            end_tick: end_tick(cx, &cursor),
            cursor,
            index: Arc::clone(index),
        };
        self.open.insert(id, open);
        id
    }

    /// FT.CURSOR.
    pub(super) fn run(&mut self, cx: &mut Context, call: &Call<'_>) -> Done {
        let (args, number) = (call.args, |at| {
            u64::try_from(parse_integer(call.args.get(at))?).ok()
        });
        let (reads, count) = match (
            args.keyword(1).as_deref(),
            args.keyword(4).as_deref(),
            args.len(),
        ) {
            (Some(verb), _, 4) if verb.eq_ignore_ascii_case(b"DEL") => (false, None),
            (Some(verb), ..) if !verb.eq_ignore_ascii_case(b"READ") => return Err(SYNTAX.into()),
            (.., 4) => (true, None),
            (_, Some(option), 6) if option.eq_ignore_ascii_case(b"COUNT") => {
                (true, Some(number(5).ok_or(SYNTAX)? as usize))
            }
            _ => return Err(SYNTAX.into()),
        };
        let id = number(3).ok_or(SYNTAX)?;
        let index = &self.open.get(&id).ok_or(NOT_FOUND)?.index;
        check_rights(
            &cx.clients[call.asked.conn],
            (call.spec, args),
            index,
            false,
        )?;
        if reads {
            self.read(cx, call.asked, id, count);
        } else {
            self.open.remove(&id);
            cx.clients.reply(call.asked, |replies| replies.ok());
        }
        Ok(())
    }

    fn read(&mut self, cx: &mut Context, asked: Asked, id: u64, count: Option<usize>) {
        let open = self.open.get_mut(&id).expect("an open cursor");
        cx.clients
            .reply(asked, |replies| open.cursor.read(count, id, replies));
        open.end_tick = end_tick(cx, &open.cursor);
        if open.cursor.is_done() {
            self.open.remove(&id);
        }
    }

    pub(super) fn expire(&mut self, now_tick: u64) {
        self.open.retain(|_, open| now_tick <= open.end_tick);
    }
}

fn end_tick(cx: &Context, cursor: &Cursor) -> u64 {
    cx.env.now_tick + cursor.max_idle_ms().div_ceil(cx.env.config.tick_ms)
}
