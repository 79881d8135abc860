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
//! A key may come several times in a part, and then the last value counts. So writes must not be reordered:
//! keys are written in batches, each key once in a batch, and the next batch follows when the previous one is
//! done. If a write's outcome is unknown, the fence is raised before it is sent again, or the old request
//! could arrive after a later one.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use kvorum_base::slot::slot_of_key;
use kvorum_secret::{random, to_hex};
use serde::{Deserialize, Serialize};

use super::url::Url;
use super::{PAUSE, SlotMap, Uncovered, cover, look, open};
use crate::error::{Error, Result};
use crate::function::split_pair;
use crate::store::client::{Reply, Store, Try, judge};
use crate::store::{BRIEFLY, TIMEOUT};
use crate::table::output::parse_hash;

/// How long a job may write its results. Then its fencing tokens expire, and the cluster refuses its writes.
const TIME: Duration = Duration::from_secs(3 * 24 * 3600);
/// The maximum number of lines in one batch of writes.
const BATCH_LINES: usize = 2000;
const BATCH_BYTES: usize = 1 << 20;
/// A Lua script that replaces the string key by a Redis hash, but only if its value is the marker `ARGV[1]`.
/// The other arguments are the fields and values of the hash.
const MAKE_HASH: &[u8] = b"\
    if redis.pcall('GET', KEYS[1]) ~= ARGV[1] then return end \
    redis.call('DEL', KEYS[1]) \
    for at = 2, #ARGV, 2 do redis.call('HSET', KEYS[1], ARGV[at], ARGV[at + 1]) end";

/// The kvorum cluster into which a job writes its results as keys. Stored in the job's description.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Target {
    /// The output URL as the user gave it: `kv://HOST:PORT/?prefix=PREFIX`.
    url: String,
    /// The unique name prefix of this job's fencing tokens, which block the writes of a replaced coordinator.
    job: String,
    /// When the cluster forgets this job's fencing tokens and refuses its writes, in Unix milliseconds.
    until_ms: u64,
    /// True if the results are table rows, each of which is stored as a Redis hash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_rows: bool,
}

/// The outcome of writing one reduce's output file as keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Written {
    /// Every line of the output file has been written as a key.
    All,
    /// Another coordinator has taken over the writing of this file.
    ByAnother,
}

impl Target {
    /// Parses the `kv://` output URL of a new job, and checks that a node of that cluster answers.
    ///
    /// # Errors
    /// If the URL is wrong, or no node answers there.
    pub(crate) fn new(url: &str, has_rows: bool) -> Result<Self> {
        let nodes = Url::parse(url, &["prefix", "db"])?.nodes;
        look(&mut open(&nodes), &nodes, BRIEFLY)?;
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let until = now.unwrap_or_default() + TIME;
        Ok(Self {
            url: url.to_owned(),
            job: to_hex(&random::<8>()),
            until_ms: until.as_millis() as u64,
            has_rows,
        })
    }
}

/// Writes the reduces' output files as keys, one after the other, on a thread of its own, so that the
/// coordinator keeps serving its workers.
pub(crate) struct Exporter {
    parts: Sender<(u32, PathBuf)>,
}

impl Exporter {
    /// Starts the thread that writes reduce outputs as keys. `said` gets the result for each file. It is not
    /// called if another coordinator has taken over, which this one learns from the job's journal.
    pub(crate) fn start(
        target: Target,
        epoch: u32,
        said: impl Fn(u32, Result<()>) + Send + 'static,
    ) -> Self {
        let (parts, wanted): (_, Receiver<(u32, PathBuf)>) = channel();
        std::thread::spawn(move || {
            let mut writer = None;
            for (part, file) in wanted {
                if writer.is_none() {
                    match Writer::open(target.clone(), epoch) {
                        Ok(opened) => writer = Some(opened),
                        Err(error) => {
                            said(part, Err(error));
                            continue;
                        }
                    }
                }
                let Some(writer) = &mut writer else { continue };
                match writer.write(part, &file) {
                    Ok(Written::All) => said(part, Ok(())),
                    Ok(Written::ByAnother) => {}
                    Err(error) => said(part, Err(error)),
                }
            }
        });
        Self { parts }
    }

    /// Queues the accepted output file of the reduce `part`, to be written as keys.
    pub(crate) fn write(&self, part: u32, file: PathBuf) {
        // Sending cannot fail: the thread ends only when this sender is dropped.
        let _ = self.parts.send((part, file));
    }
}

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
}

/// Keys, each with its value or with the fields and values of its hash.
type Batch = BTreeMap<Vec<u8>, Vec<Vec<u8>>>;

type Request = Vec<Vec<u8>>;

/// The outcome of sending one batch.
enum Sent {
    /// Each write succeeded or was redirected.
    All,
    /// Some writes were refused, and may be retried unchanged.
    Refused(String),
    /// The outcome of some writes is unknown.
    InDoubt,
    /// The writes were refused, because the cluster now expects this other fencing token.
    Fenced(u64),
}

impl Writer {
    fn open(target: Target, epoch: u32) -> Result<Self> {
        let url = Url::parse(&target.url, &["prefix", "db"])?;
        let mut store = open(&url.nodes);
        let SlotMap { nodes, homes } = look(&mut store, &url.nodes, TIMEOUT)?;
        Ok(Self {
            prefix: url.get("prefix").unwrap_or_default().to_vec(),
            database: (url.database() != 0).then(|| url.database().to_string()),
            epoch,
            raised: 0,
            nodes,
            store,
            homes,
            target,
        })
    }

    /// Writes all lines of one reduce task's output file to the cluster as keys.
    fn write(&mut self, part: u32, file: &Path) -> Result<Written> {
        let mut number = self.next_number();
        if !self.raise(part, number)? {
            return Ok(Written::ByAnother);
        }
        let what = || Error::io(format!("read {}", file.display()));
        let mut lines = BufReader::with_capacity(BATCH_BYTES, File::open(file).map_err(what())?);
        loop {
            let mut batch = self.next_batch(&mut lines).map_err(what())?;
            if batch.is_empty() {
                break;
            }
            while !batch.is_empty() {
                match self.send(part, number, &mut batch)? {
                    Sent::All | Sent::Refused(_) => {}
                    Sent::InDoubt => {
                        number = self.next_number();
                        if !self.raise(part, number)? {
                            return Ok(Written::ByAnother);
                        }
                    }
                    Sent::Fenced(other) if other > number => return Ok(Written::ByAnother),
                    Sent::Fenced(_) => return Err(Error::new("a fence was lowered")),
                }
            }
        }
        number = self.next_number();
        Ok(match self.raise(part, number)? {
            true => Written::All,
            false => Written::ByAnother,
        })
    }

    /// Returns a fencing token above all that this coordinator, or an earlier one, has used.
    fn next_number(&mut self) -> u64 {
        self.raised += 1;
        u64::from(self.epoch) << 24 | u64::from(self.raised)
    }

    fn fence(&self, part: u32) -> String {
        format!("mr:{}:{part}", self.target.job)
    }

    /// Sets the fencing token of the output file `part` to `number` on all shards, which then refuse that
    /// file's writes with a lower token. Returns false if another writer has set a higher token.
    fn raise(&mut self, part: u32, number: u64) -> Result<bool> {
        let args = [
            "KVORUM.FENCE".to_owned(),
            "RAISE".to_owned(),
            self.fence(part),
            self.target.until_ms.to_string(),
            number.to_string(),
        ];
        match cover(
            &mut self.store,
            &self.nodes,
            |_| args.to_vec(),
            |_, _, _| {},
        ) {
            Ok(_) => Ok(true),
            Err(Uncovered::Refused(_, text)) if fenced(&text).is_some() => Ok(false),
            Err(why) => Err(why.into()),
        }
    }

    /// Returns the next lines, as keys and values. Of several values of a key the last one counts.
    fn next_batch(&self, lines: &mut impl BufRead) -> std::io::Result<Batch> {
        let (mut batch, mut bytes, mut line) = (Batch::new(), 0, Vec::new());
        while batch.len() < BATCH_LINES && bytes < BATCH_BYTES {
            line.clear();
            if lines.read_until(b'\n', &mut line)? == 0 {
                break;
            }
            bytes += line.len();
            let line = line.strip_suffix(b"\n").unwrap_or(&line);
            let (key, content) = if self.target.has_rows {
                parse_hash(line).map_err(std::io::Error::other)?
            } else {
                let (key, value) = split_pair(line);
                (key.to_vec(), vec![value.to_vec()])
            };
            batch.insert([&self.prefix[..], &key].concat(), content);
        }
        Ok(batch)
    }

    /// Sends the remaining keys of a batch to their owners, until all are written or the caller must act.
    /// Removes the written keys from `batch`.
    fn send(&mut self, part: u32, number: u64, batch: &mut Batch) -> Result<Sent> {
        let began = Instant::now();
        while !batch.is_empty() {
            let mut by_node: BTreeMap<String, Vec<Vec<u8>>> = BTreeMap::new();
            for key in batch.keys() {
                let home = self.homes.get(&slot_of_key(key).get());
                let home = home.unwrap_or(&self.nodes[0]).clone();
                by_node.entry(home).or_default().push(key.clone());
            }
            let (before, mut refusal) = (batch.len(), None);
            for (node, keys) in by_node {
                match self.send_to(&node, &keys, part, number, batch)? {
                    Sent::All => {}
                    Sent::Refused(text) => refusal = Some(text),
                    other => return Ok(other),
                }
            }
            if refusal.is_some() || batch.len() == before {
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
        Ok(Sent::All)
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

    fn send_to(
        &mut self,
        node: &str,
        keys: &[Vec<u8>],
        part: u32,
        number: u64,
        batch: &mut Batch,
    ) -> Result<Sent> {
        let fence = self.fence(part);
        let numbers = [self.target.until_ms, number].map(|number| number.to_string());
        let fence = [&fence, &numbers[0], &numbers[1]].map(String::as_bytes);
        let request = |key: &Vec<u8>| match self.target.has_rows {
            true => set_hash(key, &batch[key], fence),
            false => set_string(key, &batch[key][0], fence),
        };
        let requests: Vec<Request> = keys.iter().map(request).collect();
        let (replies, is_broken) = self.pipeline(node, &requests)?;
        let mut sent = Sent::All;
        for (key, reply) in keys.iter().zip(replies) {
            let Some(text) = first_error(reply) else {
                batch.remove(key);
                continue;
            };
            if let Some(other) = fenced(&text) {
                return Ok(Sent::Fenced(other));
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
