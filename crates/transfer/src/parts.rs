//! Reads a value of any size out of a store, as the parts that an RDB file has.
//!
//! Clients may write meanwhile. The parts then need not be of one moment, but they always make a value that
//! Redis loads: no member comes twice, and no group of a stream is ahead of the stream.

use kvorum_client::Request;
use kvorum_rdb::{Counters, Id, Part};
use kvorum_resp::answer::Elements;

use crate::error::{Error, Result};
use crate::fields;
use crate::filters::{Chunks, SCANDUMP};
use crate::plain::{PlainType, elements_of};
use crate::source::{NO_END, NO_KEY, PART_BYTES, PART_ELEMENTS_MAX, walked};
use crate::store::{Store, number, parsed};
use crate::streams::{Pending, has_requests, lists, retention_in, text_in, texts, visit_requests};
use crate::units::now_ms;

const PENDING_AT_ONCE: &[u8] = b"1000";

pub(crate) type Visit<'a> = &'a mut dyn FnMut(Part<'_>) -> Result<()>;

/// A key whose value is too large for one request.
#[derive(Clone, Copy)]
pub(crate) struct LargeKey<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) kind: kvorum_rdb::Kind,
    /// The approximate size of the value.
    pub(crate) bytes: u64,
}

/// Reads a large value in parts, and passes them to `visit`. Returns true if a client changed it meanwhile.
pub(crate) fn read(store: &mut impl Store, large: LargeKey<'_>, visit: Visit<'_>) -> Result<bool> {
    let LargeKey { key, kind, bytes } = large;
    let mut reading = Reading {
        store,
        key,
        bytes,
        version: Vec::new(),
    };
    reading.version = reading.query(&[b"KVORUM.VERSIONS", key])?;
    match PlainType::of_file(kind) {
        Some(kind) if kind.is_string() => visit(Part::Text(&reading.string()?))?,
        Some(kind) => reading.collection(kind, visit)?,
        None if kind == kvorum_rdb::Kind::Bloom => {
            let mut chunks = Chunks::default();
            while let Some(cursor) = chunks.cursor() {
                visit(chunks.take(&reading.query(&[SCANDUMP, key, &cursor])?)?)?;
            }
        }
        None => reading.stream(visit)?,
    }
    reading.has_changed()
}

/// Passes a reply's elements to `visit`, each hash field with its expiry time. Skips fields that are gone.
pub(crate) fn visit_elements(
    kind: PlainType,
    args: &[&[u8]],
    expiries: &[i64],
    visit: Visit<'_>,
) -> Result<()> {
    let expiries = expiries.iter().copied().chain(std::iter::repeat(NO_END));
    let elements = args.chunks_exact(kind.width()).zip(expiries);
    elements
        .filter(|(_, end)| *end != NO_KEY)
        .try_for_each(|(args, end)| {
            let part = kind.part(args, (end != NO_END).then_some(end));
            visit(part.ok_or(Error::Protocol)?)
        })
}

struct Reading<'a, S> {
    store: &'a mut S,
    key: &'a [u8],
    bytes: u64,
    /// The key's version before the first part was read.
    version: Vec<u8>,
}

impl<S: Store> Reading<'_, S> {
    fn query(&mut self, args: &[&[u8]]) -> Result<Vec<u8>> {
        self.store.query(Request::new(self.key, args))
    }

    fn string(&mut self) -> Result<Vec<u8>> {
        let mut text = Vec::new();
        loop {
            let [first, last] =
                [text.len(), text.len() + PART_BYTES as usize - 1].map(|end| end.to_string());
            let reply = self.query(&[b"GETRANGE", self.key, first.as_bytes(), last.as_bytes()])?;
            match Elements::new(&reply).text().ok_or(Error::Protocol)? {
                [] => return Ok(text),
                chunk => text.extend_from_slice(chunk),
            }
        }
    }

    fn has_changed(&mut self) -> Result<bool> {
        Ok(self.query(&[b"KVORUM.VERSIONS", self.key])? != self.version)
    }

    /// Returns how many of a collection's `len` elements to request at a time.
    fn at_once(&self, len: u64) -> usize {
        (PART_BYTES * len / self.bytes.max(1)).clamp(1, PART_ELEMENTS_MAX) as usize
    }

    fn collection(&mut self, kind: PlainType, visit: Visit<'_>) -> Result<()> {
        let key = self.key;
        let ask_len = || Request::with(key, |out| kind.put_len(key, out));
        let len = number(&self.store.query(ask_len())?)?;
        let (count, mut cursor, mut index) = (self.at_once(len), Some(b"0".to_vec()), 0);
        while let Some(at) = cursor {
            let ask_part = || Request::with(key, |out| kind.put_walk(key, &at, index, count, out));
            let mut reply = self.store.query(ask_part())?;
            let is_last = !kind.is_indexed() && matches!(walked(&reply), Some((None, _)));
            if is_last && index > 0 && self.has_changed()? {
                reply = self.last_part(kind, &[ask_len(), ask_part()])?;
            }
            let (next, part) = match kind.is_indexed() {
                true => ((index + count < len as usize).then_some(at), &reply[..]),
                false => walked(&reply).ok_or(Error::Protocol)?,
            };
            let args = elements_of(part).unwrap_or_default();
            let expiries = self.field_expiries(kind, &args)?;
            visit_elements(kind, &args, &expiries, visit)?;
            index += args.len();
            cursor = next.filter(|_| !kind.is_indexed() || !args.is_empty());
        }
        if index == 0 {
            Err(Error::Replaced)
        } else {
            Ok(())
        }
    }

    fn field_expiries(&mut self, kind: PlainType, args: &[&[u8]]) -> Result<Vec<i64>> {
        if !kind.has_expiries() || args.is_empty() {
            return Ok(Vec::new());
        }
        let request = Request::with(self.key, |out| {
            fields::put_expiry_query(self.key, args, out);
        });
        let reply = self
            .store
            .exchange(&[request])?
            .pop()
            .ok_or(Error::Protocol)?;
        self.store.field_expiries_in(&reply)
    }

    /// Reads a collection's last HSCAN, SSCAN or ZSCAN page, atomically with the collection's length. Fails
    /// if the page has all elements: Redis ignores the cursor once a collection has shrunk enough, and so
    /// repeats elements.
    fn last_part(&mut self, kind: PlainType, requests: &[Request; 2]) -> Result<Vec<u8>> {
        let commands = requests.each_ref().map(Request::args);
        let both = lists(&self.store.query(Request::step(self.key, &[], &commands))?);
        let [len, reply]: [Vec<u8>; 2] = both.try_into().map_err(|_| Error::Protocol)?;
        let told = walked(&reply)
            .and_then(|(_, part)| elements_of(part))
            .map_or(0, |args| args.len());
        match number(&len)? as usize * kind.width() == told {
            true => Err(Error::Replaced),
            false => Ok(reply),
        }
    }

    fn stream(&mut self, visit: Visit<'_>) -> Result<()> {
        if let Some(read) = self.store.read_stream(self.key, visit) {
            return read;
        }
        let groups = lists(&self.query(&[b"XINFO", b"GROUPS", self.key])?);
        let info = self.query(&[b"XINFO", b"STREAM", self.key])?;
        let counters = Counters {
            last: id_in(&info, b"last-generated-id")?,
            deleted: id_in(&info, b"max-deleted-entry-id")?,
            added: number_in(&info, b"entries-added").ok_or(Error::Protocol)?,
        };
        let count = self
            .at_once(number_in(&info, b"length").ok_or(Error::Protocol)?)
            .to_string();
        self.range(
            &[b"XRANGE", self.key],
            &[b"COUNT", count.as_bytes()],
            counters.last,
            |id, entry| {
                let args = lists(entry).pop().ok_or(Error::Protocol)?;
                visit(Part::Entry(id, &elements_of(&args).ok_or(Error::Protocol)?))
            },
        )?;
        visit(Part::Counters(counters))?;
        groups
            .iter()
            .try_for_each(|group| self.group(group, counters, visit))?;
        retention_in(&info).map_or(Ok(()), &mut *visit)?;
        if has_requests(&info) && !visit_requests(&self.query(&[b"DUMP", self.key])?, visit)? {
            return Err(Error::Replaced);
        }
        Ok(())
    }

    fn group(&mut self, group: &[u8], counters: Counters, visit: Visit<'_>) -> Result<()> {
        let name = text_in(group, b"name").ok_or(Error::Protocol)?;
        let read = number_in(group, b"entries-read").filter(|read| *read <= counters.added);
        visit(Part::Group(
            &name,
            id_in(group, b"last-delivered-id")?,
            read,
        ))?;
        for consumer in lists(&self.query(&[b"XINFO", b"CONSUMERS", self.key, &name])?) {
            let seen_ms = now_ms() - number_in(&consumer, b"idle").unwrap_or(0) as i64;
            visit(Part::Consumer(
                &text_in(&consumer, b"name").ok_or(Error::Protocol)?,
                seen_ms,
            ))?;
        }
        self.range(
            &[b"XPENDING", self.key, &name],
            &[PENDING_AT_ONCE],
            counters.last,
            |_, entry| visit(Pending::of(entry)?.part()),
        )
    }

    /// Pages through a stream up to the id `last`. Each request is `before`, a range of ids, then `behind`.
    fn range(
        &mut self,
        before: &[&[u8]],
        behind: &[&[u8]],
        last: Id,
        mut take: impl FnMut(Id, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut seen = Id::default();
        while seen < last {
            let (from, to) = (format!("({seen}"), last.to_string());
            let entries =
                lists(&self.query(&[before, &[from.as_bytes(), to.as_bytes()], behind].concat())?);
            if entries.is_empty() {
                break;
            }
            for entry in entries {
                seen = texts(&entry)
                    .first()
                    .and_then(|id| Id::parse(id))
                    .ok_or(Error::Protocol)?;
                take(seen, &entry)?;
            }
        }
        Ok(())
    }
}

pub(crate) fn id_in(reply: &[u8], name: &[u8]) -> Result<Id> {
    text_in(reply, name)
        .and_then(|id| Id::parse(&id))
        .ok_or(Error::Protocol)
}

pub(crate) fn number_in(reply: &[u8], name: &[u8]) -> Option<u64> {
    parsed(&text_in(reply, name)?)
}
