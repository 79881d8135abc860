//! Reads a view key by key ([`kvorum_kv::page`]), from whichever node has it.

use std::time::Duration;

use kvorum_base::Reader;
use kvorum_client::pager::{NoPage, Pager};
use kvorum_kv::page::{Head, is_at_part, read_fragment, read_head, read_part};
use kvorum_rdb::Part;
use kvorum_resp::answer::Elements;

use super::View;
use super::nodes::Nodes;
use crate::error::{Error, Result, failed};
use crate::target::TIMEOUT;

/// A paged reader of the keys in a shard snapshot, or of those that differ from an earlier snapshot.
pub(crate) struct Pages<'a, 'r> {
    nodes: &'a mut Nodes<'r>,
    view: &'a View,
    earlier: Option<&'a str>,
    pattern: &'a [u8],
    pager: Pager,
    /// The slot ranges that remain to be read. `position` is the cursor within the first.
    runs: &'a [(u16, u16)],
    position: Vec<u8>,
    page: Vec<u8>,
    taken: usize,
}

impl<'a, 'r> Pages<'a, 'r> {
    pub(crate) fn new(
        nodes: &'a mut Nodes<'r>,
        view: &'a View,
        earlier: Option<&'a str>,
        pattern: &'a [u8],
    ) -> Self {
        let mut order = nodes.addresses.clone();
        order.sort_by_key(|address| *address == view.primary);
        Self {
            nodes,
            view,
            earlier,
            pattern,
            pager: Pager {
                nodes: order,
                grace: Duration::ZERO,
                timeout: earlier.map_or(TIMEOUT, |_| Duration::ZERO),
            },
            runs: &view.slots,
            position: Vec::new(),
            page: Vec::new(),
            taken: 0,
        }
    }

    /// Returns the next key. Skips the previous key's value if it was not read.
    pub(crate) fn key(&mut self) -> Result<Option<Head>> {
        self.value(|_| Ok(()))?;
        let mut reader = Reader::new(&self.page[self.taken..]);
        if reader.is_empty() {
            return Ok(None);
        }
        let head = read_head(&mut reader).map_err(|_| Error::Protocol)?;
        self.taken += reader.position();
        Ok(Some(head))
    }

    /// Passes to `take` the value of the key that [`Self::key`] returned last, part by part.
    pub(crate) fn value(&mut self, mut take: impl FnMut(Part<'_>) -> Result<()>) -> Result<()> {
        let mut begun = Vec::new();
        loop {
            while self.taken == self.page.len() && !self.runs.is_empty() {
                self.turn()?;
            }
            let mut reader = Reader::new(&self.page[self.taken..]);
            if !is_at_part(reader.rest()) {
                return Ok(());
            }
            match read_fragment(&mut reader) {
                Some(chunk) => begun.extend_from_slice(chunk),
                None => read_part(&mut reader, |part| match part {
                    Part::Text(last) if !begun.is_empty() => {
                        begun.extend_from_slice(last);
                        take(Part::Text(&begun))
                    }
                    part => take(part),
                })
                .map_err(|_| Error::Protocol)??,
            }
            self.taken += reader.position();
        }
    }

    fn turn(&mut self) -> Result<()> {
        let reply = self.query()?;
        let mut elements = Elements::new(&reply);
        let next = elements
            .array()
            .and_then(|_| elements.raw())
            .ok_or(Error::Protocol)?;
        (self.page, self.taken) = (elements.text().ok_or(Error::Protocol)?.to_vec(), 0);
        match Elements::new(next).text() {
            Some(position) => self.position = position.to_vec(),
            None => (self.runs, self.position) = (&self.runs[1..], Vec::new()),
        }
        Ok(())
    }

    /// Fetches the next page of a shard snapshot. If a node that may hold the snapshot is down, waits for
    /// that node. A read of only the changes since an earlier snapshot does not wait.
    fn query(&mut self) -> Result<Vec<u8>> {
        let ends = <[u16; 2]>::from(self.runs[0]).map(|slot| slot.to_string());
        let mut args = vec![&b"KVORUM.VIEW"[..], b"DUMP", self.view.name.as_bytes()];
        args.extend([
            ends[0].as_bytes(),
            ends[1].as_bytes(),
            &self.position,
            self.pattern,
        ]);
        args.extend(self.earlier.map(str::as_bytes));
        let fetched = self
            .pager
            .fetch(|node| match self.nodes.query(node, &args) {
                Ok(reply) if reply.starts_with(b"-NOVIEW ") => Err(NoPage::NoView),
                reply => reply.map_err(|error| NoPage::Unavailable(error.to_string())),
            });
        match fetched {
            Ok(reply) if reply.starts_with(b"-") => Err(Error::of_reply(&reply)),
            Ok(reply) => Ok(reply),
            Err(NoPage::Unavailable(why)) if self.earlier.is_none() => {
                Err(failed!("no reachable node has the view of a shard: {why}"))
            }
            Err(_) => Err(Error::ViewLost),
        }
    }
}
