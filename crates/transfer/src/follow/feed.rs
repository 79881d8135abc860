//! The input from one source server: its stream, fresh copies of stale keys, and the importer's lag.
//!
//! A fresh copy is read in one transaction with the server's offset, and is inserted into the stream at
//! exactly that offset. So no command on the key is lost or repeated.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use kvorum_base::name::{database_of, key_of};
use kvorum_base::slot::slot_of_key;
use kvorum_resp::answer::Elements;
use kvorum_resp::request::put_args;

use super::batch::Batch;
use super::parser::{Parser, Unit};
use super::position::Position;
use super::psync::Receiver;
use super::upstream::Upstream;
use crate::error::{Error, Result};
use crate::source::Source;
use crate::store::number;
use crate::streams::lists;

/// The maximum number of keys that one request reads from the source in order to copy them again.
const COPIES_MAX: usize = 2048;
/// The largest key that is copied again from the source to repair it. It must fit into one 32 MiB write
/// together with a full transaction of replicated commands.
const COPY_BYTES_MAX: usize = 24 << 20;
/// The rate limit for copying keys again, since a large hash may need a new copy over and over.
const COPY_BYTES_PER_MS: usize = 5000;

/// A key that was read from the source again, as it was at a replication offset.
struct Fresh {
    offset: u64,
    name: Vec<u8>,
    payload: Option<Vec<u8>>,
    expiry: Option<i64>,
}

pub(super) struct Feed {
    pub(super) upstream: Upstream,
    receiver: Receiver,
    parser: Parser,
    /// The connection for commands, unless it has failed.
    source: Option<Source>,
    /// The source's replication id, to which the offsets in `copies` and `samples` refer.
    id: String,
    copies: VecDeque<Fresh>,
    next_copies: Instant,
    /// The source's recent replication offsets that are not applied yet, each with the time it was requested.
    samples: VecDeque<(u64, Instant)>,
    /// All writes that the server executed before this time are applied.
    pub(super) applied_until: Option<Instant>,
    began: Instant,
}

impl Feed {
    pub(super) fn new(upstream: Upstream, receiver: Receiver, offset: u64, database: u64) -> Self {
        let id = receiver.shared().id.clone();
        Self {
            upstream,
            receiver,
            parser: Parser::new(offset, database),
            source: None,
            id,
            copies: VecDeque::new(),
            next_copies: Instant::now(),
            samples: VecDeque::new(),
            applied_until: None,
            began: Instant::now(),
        }
    }

    /// Returns the replication position after the last complete command or MULTI block that was parsed.
    pub(super) fn position(&self) -> Position {
        Position {
            slots: self.upstream.slots.runs().collect(),
            id: self.id.clone(),
            offset: self.parser.offset,
            database: self.parser.database,
        }
    }

    /// Returns the replication offset parsed so far, and the database that the stream has selected there.
    pub(super) fn feed_position(&self) -> (u64, u64) {
        (self.parser.offset, self.parser.database)
    }

    /// Returns the replication stream's next command or MULTI block, unless `batch` is full. If a key was
    /// fetched again from the source at exactly the current offset, first adds its value to `batch`.
    pub(super) fn next(&mut self, batch: &mut Batch) -> Result<Option<Unit>> {
        while !batch.transaction.is_full() {
            let offset = self.parser.offset;
            if let Some(copy) = self.copies.pop_front_if(|copy| copy.offset <= offset) {
                if copy.offset == offset {
                    batch.refresh(copy.name, copy.payload.as_deref(), copy.expiry);
                }
            } else if let Some(unit) = self.parser.unit()? {
                return Ok(Some(unit));
            } else if !self.read()? {
                break;
            }
        }
        Ok(None)
    }

    fn read(&mut self) -> Result<bool> {
        let mut shared = self.receiver.shared();
        if shared.id != self.id {
            // The source has failed over. Discard values fetched from its old primary, which may be ahead.
            self.id.clone_from(&shared.id);
            self.copies.clear();
        }
        shared
            .failure
            .take()
            .map_or_else(|| shared.spool.pop_into(self.parser.input()), Err)
    }

    /// Returns the replication lag, in bytes and in time; `None` while the source does not answer.
    pub(super) fn lag(&self) -> Option<(u64, Duration)> {
        self.source.as_ref()?;
        Some(self.samples.back().map_or((0, Duration::ZERO), |last| {
            (
                last.0 - self.parser.offset,
                self.applied_until.unwrap_or(self.began).elapsed(),
            )
        }))
    }

    /// Fetches the source's current offset, and fresh copies of the keys that may be wrong in the cluster.
    /// The caller must first commit all commands that it has taken from the stream.
    pub(super) async fn poll(&mut self, batch: &mut Batch) -> Result<()> {
        match self.query_server(batch).await {
            Err(error) if !error.is_transient() => return Err(error),
            _ => {}
        }
        while let Some((_, time)) = self
            .samples
            .pop_front_if(|sample| sample.0 <= self.parser.offset)
        {
            self.applied_until = Some(time);
        }
        Ok(())
    }

    async fn query_server(&mut self, batch: &mut Batch) -> Result<()> {
        let mut source = match self.source.take() {
            Some(source) => source,
            None => self.upstream.source().await?,
        };
        let copies = self.maybe_copy(&mut source, batch).await?;
        let (asked, info) = (
            Instant::now(),
            source.query(&[b"INFO", b"replication"]).await?,
        );
        if self.upstream.is_of_cluster() {
            self.upstream.primary_by(&mut source).await?;
        }
        let info = String::from_utf8_lossy(&info);
        let field = |name| info.lines().find_map(|line| line.strip_prefix(name));
        // Ignore the offset if the replication id has changed, or the source is a replica with its link down.
        if field("master_replid:") == Some(&self.id) && field("master_link_status:") != Some("down")
        {
            let offset = field("master_repl_offset:")
                .and_then(|offset| offset.parse().ok())
                .ok_or(Error::Protocol)?;
            while self
                .samples
                .pop_back_if(|sample| sample.0 > offset)
                .is_some()
            {}
            self.samples.push_back((offset, asked));
            self.copies.extend(copies);
            self.source = Some(source);
        }
        Ok(())
    }

    async fn maybe_copy(&mut self, source: &mut Source, batch: &mut Batch) -> Result<Vec<Fresh>> {
        let (mut copies, mut bytes) = (Vec::new(), 0);
        if !self.copies.is_empty() || Instant::now() < self.next_copies {
            return Ok(copies);
        }
        let is_own = |name: &&Vec<u8>| self.upstream.slots.contains(slot_of_key(key_of(name)));
        let names = Vec::from_iter(
            batch
                .tracker
                .stale()
                .iter()
                .filter(is_own)
                .take(COPIES_MAX)
                .cloned(),
        );
        for names in names.chunk_by(|one, next| database_of(one) == database_of(next)) {
            source
                .select(batch.scope.source_of(database_of(&names[0])))
                .await?;
            let mut requests = Vec::new();
            for key in names.iter().map(|name| key_of(name)) {
                put_args(&mut requests, &[b"MULTI"]);
                put_args(&mut requests, &[b"ROLE"]);
                put_args(&mut requests, &[b"DUMP", key]);
                source.put_end(key, &mut requests);
                put_args(&mut requests, &[b"EXEC"]);
            }
            let replies = source.exchange(&requests, 5 * names.len()).await?;
            for (name, replies) in names.iter().zip(replies.as_chunks::<5>().0) {
                bytes += replies[4].len();
                let refusal = replies.iter().find(|reply| reply.starts_with(b"-"));
                match refusal.map(|reply| source.refusal(b"to give a copy of a key", reply)) {
                    Some(error) if error.is_transient() => {}
                    Some(error) => batch.abandon(name, &error.to_string()),
                    None if replies[4].len() > COPY_BYTES_MAX => {
                        batch.abandon(name, "it is too large to be copied again");
                    }
                    None => copies.push(copy_in(source, name, &replies[4]).ok_or(Error::Protocol)?),
                }
            }
        }
        self.next_copies =
            Instant::now() + Duration::from_millis((bytes / COPY_BYTES_PER_MS) as u64);
        Ok(copies)
    }
}

fn copy_in(source: &Source, name: &[u8], reply: &[u8]) -> Option<Fresh> {
    let [role, payload, end] = lists(reply).try_into().ok()?;
    Some(Fresh {
        // The offset is the last number in the reply to ROLE, both of a primary and of a replica.
        offset: lists(&role)
            .iter()
            .rev()
            .find_map(|item| number(item).ok())?,
        name: name.to_vec(),
        payload: Elements::new(&payload).text().map(<[u8]>::to_vec),
        expiry: Some(source.end_of(&end)).filter(|end| *end >= 0),
    })
}
