//! Results as keys of the store: each line KEY TAB VALUE of a reduce's output becomes a string, and each row
//! of a table a hash.
//!
//! A file appears by one rename; thousands of keys do not. So only the recorded winner is written, from its
//! finished file, and a fence keeps out any other coordinator that still believes it is in charge:
//!
//! 1. The coordinator of epoch 1 writes a part, and stalls in the middle of it.
//! 2. Another takes over, raises the part's fence to its own number on all slots, and writes the part whole.
//! 3. The first one wakes up. Whatever it still sends is refused where it is applied.
//!
//! When a part is written, its fence is raised once more, to the next number of the same writer. That blocks
//! the writer's own delayed requests, and fails if another has taken over. It must not be raised beyond the
//! numbers of others: a writer that slept after its last write would stop its successor midway, when a key
//! may still have an early value instead of its last. So a coordinator that takes over writes every part
//! anew.
//!
//! Nothing is written until all parts are complete and checked. Then `--existing-keys delete` deletes the old
//! keys, under the fence of part 0. A successor raises that fence before it writes anything, so a late
//! deletion never removes its results.
//!
//! With `--keep-last` a key may come several times, and the last value counts. So writes keep their order:
//! keys are written in batches, each key once in a batch, and the next batch follows when the previous one is
//! done. If a write's outcome is unknown, the fence is raised before it is sent again, or the old request
//! could arrive after a later one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Instant;

use kvorum_base::slot::slot_of_key;

use super::target::{ExistingKeys, Target, each_line};
use super::{PAUSE, SlotMap, Uncovered, cover, look, open};
use crate::error::{Error, Result};
use crate::function::split_pair;
use crate::store::TIMEOUT;
use crate::store::client::{Reply, Store, Try, judge};
use crate::table::output::parse_hash;

/// The maximum number of lines in one batch of writes.
const BATCH_LINES: usize = 2000;
const BATCH_BYTES: usize = 1 << 20;
/// A Lua script that replaces the string key by a Redis hash, but only if its value is the marker `ARGV[1]`.
/// The other arguments are the fields and values of the hash. Without them, the key is only deleted.
const MAKE_HASH: &[u8] = b"\
    if redis.pcall('GET', KEYS[1]) ~= ARGV[1] then return end \
    redis.call('DEL', KEYS[1]) \
    for at = 2, #ARGV, 2 do redis.call('HSET', KEYS[1], ARGV[at], ARGV[at + 1]) end";

/// Writes the reduces' output files as keys, one after the other, on a thread of its own, so that the
/// coordinator keeps serving its workers.
pub(crate) struct Exporter {
    parts: Sender<(u32, PathBuf)>,
}

impl Exporter {
    /// Starts the thread that writes the outputs of `reduces` tasks as keys. `said` gets the result for each
    /// file. It is not called if another coordinator has taken over, which this one learns from the journal.
    pub(crate) fn start(
        target: Target,
        epoch: u32,
        reduces: u32,
        said: impl Fn(u32, Result<()>) + Send + 'static,
    ) -> Self {
        let (parts, wanted): (_, Receiver<(u32, PathBuf)>) = channel();
        std::thread::spawn(move || {
            let (mut writer, mut waiting) = (None, BTreeMap::new());
            for (part, file) in wanted {
                waiting.insert(part, file);
                if writer.is_none() && waiting.len() == reduces as usize {
                    let files = Vec::from_iter(waiting.values().map(PathBuf::as_path));
                    match Writer::prepare(&target, epoch, &files) {
                        Ok(prepared) => writer = Some(prepared),
                        Err(Error::Abandoned) => return,
                        Err(error) => said(part, Err(error)),
                    }
                }
                let Some(writer) = &mut writer else { continue };
                while let Some((part, file)) = waiting.pop_first() {
                    match writer.write(part, &file) {
                        Err(Error::Abandoned) => return,
                        result => said(part, result),
                    }
                }
            }
        });
        Self { parts }
    }

    /// Queues the accepted output file of the reduce `part`, to be written as keys.
    pub(crate) fn write(&self, part: u32, file: PathBuf) {
        // The thread has ended only if another coordinator has taken over.
        let _ = self.parts.send((part, file));
    }
}

/// Writes keys under fencing tokens. Its methods return [`Error::Abandoned`] if another coordinator has taken
/// over.
struct Writer {
    target: Target,
    prefix: Vec<u8>,
    /// The number of the database, unless it is 0.
    database: Option<String>,
    epoch: u32,
    /// How many fencing tokens this writer has used.
    raised: u32,
    store: Store,
    nodes: Vec<String>,
    /// The address of each slot's primary, as far as known.
    homes: BTreeMap<u16, String>,
    /// The part whose fence guards the writes.
    part: u32,
    /// The writes that are not done yet, and their size.
    batch: BTreeMap<Vec<u8>, Content>,
    batch_bytes: usize,
}

enum Content {
    String(Vec<u8>),
    /// The fields and values of a hash. Writing an empty hash deletes the key.
    Hash(Vec<Vec<u8>>),
}

type Request = Vec<Vec<u8>>;

/// The outcome of sending one batch.
enum Sent {
    /// Each write succeeded or was redirected.
    All,
    /// Some writes were refused, and may be retried unchanged.
    Refused(String),
    /// The outcome of some writes is unknown.
    InDoubt,
}

impl Writer {
    /// Checks the job's result files, connects to the cluster, and deletes its old keys if the user asked to.
    fn prepare(target: &Target, epoch: u32, files: &[&Path]) -> Result<Self> {
        target.refuse_repeated_keys(files)?;
        let url = target.url()?;
        let mut store = open(&url.nodes);
        let SlotMap { nodes, homes } = look(&mut store, &url.nodes, TIMEOUT)?;
        let mut this = Self {
            target: target.clone(),
            prefix: url.get("prefix").unwrap_or_default().to_vec(),
            database: (url.database() != 0).then(|| url.database().to_string()),
            epoch,
            raised: 0,
            store,
            nodes,
            homes,
            part: 0,
            batch: BTreeMap::new(),
            batch_bytes: 0,
        };
        if target.conflicts.existing_keys == Some(ExistingKeys::Delete) {
            this.raise()?;
            target.each_existing_key(|key| {
                this.put(key.to_vec(), Content::Hash(Vec::new()), key.len())
            })?;
            this.flush()?;
        }
        Ok(this)
    }

    /// Writes all lines of one reduce task's output file to the cluster as keys.
    fn write(&mut self, part: u32, file: &Path) -> Result<()> {
        self.part = part;
        self.batch.clear();
        self.raise()?;
        each_line(&[file], |line| {
            let (key, content) = if self.target.has_rows {
                let (key, fields) = parse_hash(line)?;
                (key, Content::Hash(fields))
            } else {
                let (key, value) = split_pair(line);
                (key.to_vec(), Content::String(value.to_vec()))
            };
            self.put([&self.prefix[..], &key].concat(), content, line.len())
        })?;
        self.flush()?;
        self.raise()
    }

    /// Returns the current fencing token, which is above all earlier ones of this and former coordinators.
    fn number(&self) -> u64 {
        u64::from(self.epoch) << 24 | u64::from(self.raised)
    }

    /// Returns the name, the expiry time and the token of the current part's fence.
    fn fence(&self) -> [String; 3] {
        let name = format!("mr:{}:{}", self.target.job, self.part);
        [
            name,
            self.target.until_ms.to_string(),
            self.number().to_string(),
        ]
    }

    /// Sets a new token for the current part on all shards, which then refuse its writes with a lower one.
    fn raise(&mut self) -> Result<()> {
        self.raised += 1;
        let args = [
            &["KVORUM.FENCE", "RAISE"].map(str::to_owned)[..],
            &self.fence(),
        ]
        .concat();
        match cover(&mut self.store, &self.nodes, |_| args.clone(), |_, _, _| {}) {
            Err(Uncovered::Refused(_, text)) if fenced(&text).is_some() => Err(Error::Abandoned),
            covered => Ok(covered?),
        }
    }

    /// Adds a write of about `bytes` to the batch, in place of an earlier one of its key. Sends a full batch.
    fn put(&mut self, key: Vec<u8>, content: Content, bytes: usize) -> Result<()> {
        self.batch.insert(key, content);
        self.batch_bytes += bytes;
        if self.batch.len() < BATCH_LINES && self.batch_bytes < BATCH_BYTES {
            return Ok(());
        }
        self.flush()
    }

    /// Sends the keys of the batch to their owners, until all are written.
    fn flush(&mut self) -> Result<()> {
        let mut began = Instant::now();
        self.batch_bytes = 0;
        'batch: while !self.batch.is_empty() {
            let mut by_node: BTreeMap<String, Vec<Vec<u8>>> = BTreeMap::new();
            for key in self.batch.keys() {
                let home = self.homes.get(&slot_of_key(key).get());
                let home = home.unwrap_or(&self.nodes[0]).clone();
                by_node.entry(home).or_default().push(key.clone());
            }
            let (before, mut refusal) = (self.batch.len(), None);
            for (node, keys) in by_node {
                match self.send_to(&node, &keys)? {
                    Sent::All => {}
                    Sent::Refused(text) => refusal = Some(text),
                    Sent::InDoubt => {
                        self.raise()?;
                        began = Instant::now();
                        continue 'batch;
                    }
                }
            }
            if refusal.is_some() || self.batch.len() == before {
                if began.elapsed() > TIMEOUT {
                    let why =
                        refusal.unwrap_or_else(|| "the nodes redirect to each other".to_owned());
                    return Err(Error::new(format!(
                        "the store does not accept the results: {why}"
                    )));
                }
                std::thread::sleep(PAUSE);
            }
        }
        Ok(())
    }

    /// Sends a pipeline to the job's database. Returns the replies, and whether the connection broke.
    fn pipeline(&mut self, node: &str, requests: &[Request]) -> Result<(Vec<Reply>, bool)> {
        // Send SELECT first, since the connection may be new. Wait for its reply: if a pipelined SELECT
        // failed, the writes behind it would go to database 0.
        if let Some(database) = &self.database {
            match self.store.try_at(node, &[b"SELECT", database.as_bytes()]) {
                Try::Reply(Reply::Error(text)) => {
                    return Err(Error::new(format!("{node}: SELECT: {text}")));
                }
                Try::Reply(_) => {}
                Try::Elsewhere(_) | Try::Again(_) => return Ok((Vec::new(), true)),
            }
        }
        let requests: Vec<Vec<&[u8]>> = requests
            .iter()
            .map(|args| args.iter().map(Vec::as_slice).collect())
            .collect();
        let (replies, error) = self.store.pipeline(node, &requests);
        Ok((replies, error.is_some()))
    }

    /// Sends these keys of the batch to one node, and removes the written ones from the batch.
    fn send_to(&mut self, node: &str, keys: &[Vec<u8>]) -> Result<Sent> {
        let fence = self.fence();
        let fence = fence.each_ref().map(String::as_bytes);
        let request = |key: &Vec<u8>| match &self.batch[key] {
            Content::String(value) => set_string(key, value, fence),
            Content::Hash(fields) => set_hash(key, fields, fence),
        };
        let requests: Vec<Request> = keys.iter().map(request).collect();
        let (replies, is_broken) = self.pipeline(node, &requests)?;
        let mut sent = Sent::All;
        for (key, reply) in keys.iter().zip(replies) {
            let Some(text) = first_error(reply) else {
                self.batch.remove(key);
                continue;
            };
            match fenced(&text) {
                Some(other) if other > self.number() => return Err(Error::Abandoned),
                Some(_) => return Err(Error::new("a fence was lowered")),
                None => {}
            }
            let in_doubt = text.starts_with("UNKNOWN");
            match judge(text) {
                Try::Elsewhere(to) => {
                    self.homes.insert(slot_of_key(key).get(), to);
                }
                Try::Again(_) if in_doubt => sent = Sent::InDoubt,
                Try::Again(text) => {
                    self.homes.remove(&slot_of_key(key).get());
                    if !matches!(sent, Sent::InDoubt) {
                        sent = Sent::Refused(text);
                    }
                }
                Try::Reply(reply) => {
                    let key = String::from_utf8_lossy(key);
                    return Err(Error::new(format!("{node}: SET {key}: {reply:?}")));
                }
            }
        }
        if is_broken {
            // The node is unreachable, so forget it as the owner of any slot.
            self.homes.retain(|_, home| home != node);
            self.nodes.rotate_left(1);
            sent = Sent::InDoubt;
        }
        Ok(sent)
    }
}

/// Builds a SET that is guarded by a fencing token. `fence` is its name, its expiry time and its number.
fn set_string(key: &[u8], value: &[u8], fence: [&[u8]; 3]) -> Request {
    [b"KVORUM.FENCEDSET", key, value]
        .into_iter()
        .chain(fence)
        .map(<[u8]>::to_vec)
        .collect()
}

/// Builds a write of a Redis hash that is guarded by a fencing token. Only a SET outside a script can check a
/// token. So a transaction first SETs the key to a marker. If that succeeded, a script then replaces the
/// marker by the hash.
fn set_hash(key: &[u8], fields: &[Vec<u8>], fence: [&[u8]; 3]) -> Request {
    let script = [b"EVAL", MAKE_HASH, b"1", key, fence[0]].map(<[u8]>::to_vec);
    // The arguments `0` and `2` say that the transaction watches no keys and has two commands.
    let mut request: Request = vec!["KVORUM.EXEC".into(), "0".into(), "2".into()];
    for command in [set_string(key, fence[0], fence), [&script, fields].concat()] {
        request.push(command.len().to_string().into());
        request.extend(command);
    }
    request
}

/// Returns the text of an error reply. For a transaction's reply, returns the first error in it.
fn first_error(reply: Reply) -> Option<String> {
    match reply {
        Reply::Error(text) => Some(text),
        Reply::Array(replies) => replies.into_iter().find_map(first_error),
        _ => None,
    }
}

/// Given a `FENCED` error, returns the fencing token that the cluster expects.
fn fenced(text: &str) -> Option<u64> {
    text.strip_prefix("FENCED ")?
        .split(' ')
        .next()?
        .parse()
        .ok()
}
