//! Keys that are read by commands: those of a cluster, or those that the replay of an AOF holds.

use std::ops::RangeInclusive;

use kvorum_base::Slot;
use kvorum_base::name::{name_of, sign_of};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_client::{Request, Runtime};
use kvorum_kv::cursor_of;
use kvorum_resp::answer::Elements;

use crate::error::{Error, Result};
use crate::fields;
use crate::parts::Visit;
use crate::plain::elements_of;
use crate::source::walked;
use crate::streams::{Argv, lists};
use crate::target::Target;

const KEYS_AT_ONCE: &[u8] = b"1000";

/// A store of keys that answers commands, in one database at a time.
pub(crate) trait Store {
    /// Sends the requests, and returns the replies in their order, including error replies.
    fn exchange(&mut self, requests: &[Request]) -> Result<Vec<Vec<u8>>>;

    /// Converts a PEXPIRETIME reply to the real expiry time, undoing any offset that this store adds.
    fn end_of(&self, told: i64) -> i64 {
        told
    }

    /// Passes a stream to the visitor directly from memory. Returns `None` if the store can only be read with
    /// Redis commands. Commands reveal neither the request ids remembered for XADD IDMP, nor the order of the
    /// entries that XNACK released.
    fn read_stream(&mut self, _key: &[u8], _visit: Visit<'_>) -> Option<Result<()>> {
        None
    }

    /// Parses the expiry times of fields in a reply to [`fields::put_expiry_query`].
    fn field_expiries_in(&self, reply: &[u8]) -> Result<Vec<i64>> {
        let expiries = fields::expiries_in(reply)?.into_iter();
        Ok(expiries
            .map(|end| if end < 0 { end } else { self.end_of(end) })
            .collect())
    }

    /// Returns the next cursor, which is 0 at the end, and some keys from `cursor` on. No key comes twice.
    fn scan(&mut self, cursor: u64, pattern: &[u8]) -> Result<(u64, Argv)> {
        scan_all(self, cursor, pattern)
    }

    /// Sends one request, and fails on an error reply.
    fn query(&mut self, request: Request) -> Result<Vec<u8>> {
        let reply = self.exchange(&[request])?.pop().ok_or(Error::Protocol)?;
        match reply.starts_with(b"-") {
            true => Err(Error::of_reply(&reply)),
            false => Ok(reply),
        }
    }
}

pub(crate) struct Cluster<'a> {
    pub(crate) runtime: &'a Runtime,
    pub(crate) target: &'a mut Target,
}

impl Cluster<'_> {
    /// Returns how many keys the selected database has.
    pub(crate) fn count(&mut self) -> Result<u64> {
        if !self.target.is_node {
            return number(&self.query(Request::new(b"", &[b"DBSIZE"]))?);
        }
        let (sign, mut next, mut count) = (sign_of(self.target.database()), Some(0), 0);
        while let Some(first) = next {
            // A shard counts the keys of all requested slots that it owns, even non-adjacent ones. So ask
            // twice: first to learn where its first range of adjacent slots ends, then to count only that
            // range.
            let (last, _) = self.sweep(&[b"COUNT", &sign], first..=SLOT_COUNT - 1, &[])?;
            let (last, keys) = self.sweep(&[b"COUNT", &sign], first..=last, &[])?;
            count += number(&keys)?;
            next = slot_behind(last);
        }
        Ok(count)
    }

    /// Runs a KVORUM.SLOTS subcommand on the shard that owns the first of `slots`. Returns the slot up to
    /// which that shard owns `slots` without a gap, and the subcommand's result.
    fn sweep(
        &mut self,
        before: &[&[u8]],
        slots: RangeInclusive<u16>,
        behind: &[&[u8]],
    ) -> Result<(u16, Vec<u8>)> {
        let (first, last) = slots.into_inner();
        let run = [first, last].map(|slot| slot.to_string().into_bytes());
        let args = [&[&b"KVORUM.SLOTS"[..]], before, &[&run[0], &run[1]], behind].concat();
        let reply = self.query(Request {
            slot: first,
            ..Request::new(b"", &args)
        })?;
        let [runs, answer]: [Vec<u8>; 2] = lists(&reply).try_into().map_err(|_| Error::Protocol)?;
        let last = lists(&runs)
            .first()
            .and_then(|run| lists(run).pop())
            .ok_or(Error::Protocol)?;
        Ok((number(&last)? as u16, answer))
    }
}

impl Store for Cluster<'_> {
    fn exchange(&mut self, requests: &[Request]) -> Result<Vec<Vec<u8>>> {
        self.runtime.block_on(self.target.query(requests))
    }

    /// Scans in slot order, since a SCAN of each node in turn would miss slots that change nodes meanwhile.
    fn scan(&mut self, cursor: u64, pattern: &[u8]) -> Result<(u64, Argv)> {
        if !self.target.is_node {
            return scan_all(self, cursor, pattern);
        }
        let slots = kvorum_kv::slot_of_cursor(cursor).get()..=SLOT_COUNT - 1;
        let (cursor, pattern) = (cursor.to_string(), name_of(self.target.database(), pattern));
        let options = [
            cursor.as_bytes(),
            b"MATCH",
            &pattern,
            b"COUNT",
            KEYS_AT_ONCE,
        ];
        let (last, reply) = self.sweep(&[b"SCAN"], slots, &options)?;
        Ok(match scanned(&reply).ok_or(Error::Protocol)? {
            (0, keys) => (
                slot_behind(last).map_or(0, |slot| cursor_of(Slot(slot))),
                keys,
            ),
            page => page,
        })
    }
}

/// Hands the keys that match to `take`, some at a time.
pub(crate) fn each_page<S: Store>(
    store: &mut S,
    pattern: &[u8],
    mut take: impl FnMut(&mut S, Argv) -> Result<()>,
) -> Result<()> {
    let mut cursor = 0;
    loop {
        let (next, keys) = store.scan(cursor, pattern)?;
        take(store, keys)?;
        if next == 0 {
            return Ok(());
        }
        cursor = next;
    }
}

fn scan_all(store: &mut (impl Store + ?Sized), cursor: u64, pattern: &[u8]) -> Result<(u64, Argv)> {
    let cursor = cursor.to_string();
    let args = [
        b"SCAN",
        cursor.as_bytes(),
        b"MATCH",
        pattern,
        b"COUNT",
        KEYS_AT_ONCE,
    ];
    scanned(&store.query(Request::new(b"", &args))?).ok_or(Error::Protocol)
}

pub(crate) fn scanned(reply: &[u8]) -> Option<(u64, Argv)> {
    let (next, args) = walked(reply)?;
    let args = crate::streams::args_from(&elements_of(args).unwrap_or_default());
    Some((next.map_or(Some(0), |next| parsed(&next))?, args))
}

fn slot_behind(slot: u16) -> Option<u16> {
    (slot < SLOT_COUNT - 1).then(|| slot + 1)
}

pub(crate) fn number(reply: &[u8]) -> Result<u64> {
    let number = Elements::new(reply)
        .integer()
        .and_then(|number| number.try_into().ok());
    number.ok_or_else(|| Error::of_reply(reply))
}

pub(crate) fn parsed<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}
