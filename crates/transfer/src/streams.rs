//! Copies and compares streams: entries, consumer groups, and each consumer's pending entries.
//!
//! A stream is more than a list of elements, so it has its own code. Like any large collection it is built
//! under a temporary name, by the commands that created it, and with its original ids.

use std::cell::RefCell;

use kvorum_rdb::{Counters, Id, Kind, Part, open_payload, read_value};
use kvorum_resp::answer::Elements;

use crate::error::{Error, Result};
use crate::file::builder::Builder;
use crate::parts::{Visit, id_in, number_in};
use crate::source::{ARGS_MAX, Source};
use crate::store::{number, parsed};
use crate::target::{Put, Target, is_too_long};
use crate::units::now_ms;

/// The number of entries that one request reads.
const ENTRIES_AT_ONCE: &[u8] = b"500";
const STEP_BYTES: usize = 1 << 20;
const STEPS_MAX: usize = 1000;
/// The largest stream whose DUMP is requested. The source serves no other client meanwhile.
const DUMPED_BYTES_MAX: u64 = 64 << 20;
const NO_REQUESTS: &str = "its ids of XADD IDMP cannot be read, since it is too large for DUMP or that is \
    refused. Use --follow or an RDB file, or stop its producers until the ids have expired";

pub(crate) type Argv = Vec<Vec<u8>>;

pub(crate) fn args_from(text: &[&[u8]]) -> Argv {
    text.iter().map(|arg| arg.to_vec()).collect()
}

/// A value that is being built under a temporary name, by commands that are sent in batches.
pub(crate) struct Making<'a> {
    target: &'a mut Target,
    pub(crate) name: Vec<u8>,
    steps: Vec<Argv>,
    bytes: usize,
    args: usize,
    /// Why the target has refused the value, if it has.
    refused: Option<String>,
}

impl<'a> Making<'a> {
    pub(crate) async fn begin(target: &'a mut Target, key: &[u8]) -> Result<Self> {
        Ok(Self {
            name: target.begin(key).await?,
            target,
            steps: Vec::new(),
            bytes: 0,
            args: 0,
            refused: None,
        })
    }

    pub(crate) async fn add(&mut self, command: Argv) -> Result<()> {
        let views: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        if is_too_long(&views) {
            self.refused
                .get_or_insert_with(|| crate::import::TOO_LONG.into());
        }
        self.bytes += command.iter().map(Vec::len).sum::<usize>();
        self.args += command.len();
        self.steps.push(command);
        if self.bytes > STEP_BYTES || self.args >= ARGS_MAX || self.steps.len() >= STEPS_MAX {
            self.send().await?;
        }
        Ok(())
    }

    pub(crate) async fn add_all(&mut self, commands: Vec<Argv>) -> Result<()> {
        for command in commands {
            self.add(command).await?;
        }
        Ok(())
    }

    async fn send(&mut self) -> Result<()> {
        let steps = std::mem::take(&mut self.steps);
        (self.bytes, self.args) = (0, 0);
        if steps.is_empty() || self.refused.is_some() {
            return Ok(());
        }
        if let Put::Refused(why) = self.target.run(&self.name, &steps).await? {
            self.refused = Some(why);
        }
        Ok(())
    }

    /// Removes the partial copy of a key that is gone at the source. Returns the target's refusal, if any.
    pub(crate) async fn abandon(self) -> Result<Option<Put>> {
        self.target.abandon(&self.name).await?;
        Ok(self.refused.map(Put::Refused))
    }

    /// Renames the finished value to its key, unless a part of it was refused.
    pub(crate) async fn finish(mut self, key: &[u8], end: i64, replaces: bool) -> Result<Put> {
        self.send().await?;
        match self.refused {
            Some(why) => self
                .target
                .abandon(&self.name)
                .await
                .map(|()| Put::Refused(why)),
            None => self.target.finish(&self.name, key, end, replaces).await,
        }
    }
}

/// Commands that make a stream without entries.
pub(crate) fn empty_stream(name: &[u8]) -> [Argv; 2] {
    [
        args_from(&[b"XGROUP", b"CREATE", name, b"kvorum", b"0", b"MKSTREAM"]),
        args_from(&[b"XGROUP", b"DESTROY", name, b"kvorum"]),
    ]
}

/// Returns the XCLAIM that recreates an unacknowledged stream entry in a consumer's pending list.
pub(crate) fn claim(
    [name, group, consumer]: [&[u8]; 3],
    id: &[u8],
    since_ms: i64,
    times: &[u8],
) -> Argv {
    let since = since_ms.to_string();
    let mut command = args_from(&[b"XCLAIM", name, group, consumer, b"0", id]);
    command.extend(args_from(&[
        b"TIME",
        since.as_bytes(),
        b"RETRYCOUNT",
        times,
    ]));
    command.extend(args_from(&[b"FORCE", b"JUSTID"]));
    command
}

/// Copies a stream. Reads the groups first: a pending but deleted entry needs a placeholder entry.
pub(crate) async fn build(source: &mut Source, making: &mut Making<'_>, key: &[u8]) -> Result<()> {
    let groups = groups(async |args| source.query(args).await, key).await?;
    let pending = groups
        .iter()
        .flat_map(|group| &group.pending)
        .map(|entry| entry.id);
    let (name, commands) = (making.name.clone(), RefCell::new(Vec::new()));
    let mut hold = |command| {
        commands.borrow_mut().push(command);
        Ok(())
    };
    let mut builder = Builder::new(&name, Kind::Stream, pending.collect(), &mut hold)?;
    let (mut from, mut len) = (b"-".to_vec(), 0);
    while let Some((next, entries)) = page(source, key, &from).await? {
        for (id, fields) in entries {
            let fields: Vec<&[u8]> = fields.iter().map(Vec::as_slice).collect();
            builder.put(Part::Entry(Id::parse(&id).ok_or(Error::Protocol)?, &fields))?;
            len += 1;
        }
        making.add_all(commands.take()).await?;
        from = next;
    }
    let info = source.query(&[b"XINFO", b"STREAM", key]).await?;
    builder.put(Part::Counters(Counters {
        last: id_in(&info, b"last-generated-id")?,
        // XINFO STREAM has the next two fields only from Redis 7 on.
        deleted: id_in(&info, b"max-deleted-entry-id").unwrap_or_default(),
        added: number_in(&info, b"entries-added").unwrap_or(len),
    }))?;
    for part in groups.iter().flat_map(Group::parts) {
        builder.put(part)?;
        making.add_all(commands.take()).await?;
    }
    retention_in(&info).map_or(Ok(()), |part| builder.put(part))?;
    if has_requests(&info) {
        let bytes = number(&source.reply_to(&[b"MEMORY", b"USAGE", key]).await?);
        let dump = match bytes {
            Ok(..=DUMPED_BYTES_MAX) => source.reply_to(&[b"DUMP", key]).await?,
            _ => Vec::new(),
        };
        if !visit_requests(&dump, &mut |part| builder.put(part))? {
            making.refused = Some(NO_REQUESTS.into());
        }
    }
    builder.finish()?;
    making.add_all(commands.take()).await?;
    making.send().await
}

/// Parses a stream's XADD IDMP limits (duration and size) from XINFO STREAM; `None` if default or absent.
pub(crate) fn retention_in(info: &[u8]) -> Option<Part<'static>> {
    match (
        number_in(info, b"idmp-duration")?,
        number_in(info, b"idmp-maxsize")?,
    ) {
        kvorum_rdb::RETENTION => None,
        (seconds, requests) => Some(Part::Retention(seconds, requests)),
    }
}

/// Returns true if a reply to XINFO STREAM shows that the stream remembers request ids of `XADD IDMP`.
pub(crate) fn has_requests(info: &[u8]) -> bool {
    number_in(info, b"iids-tracked") > Some(0)
}

/// Passes on the request ids of `XADD IDMP` in a reply to DUMP; no other command reveals them. Returns false
/// if the reply is no payload.
pub(crate) fn visit_requests(dump: &[u8], visit: Visit<'_>) -> Result<bool> {
    let payload = dump.starts_with(b"$").then(|| Elements::new(dump).text());
    let Some(Ok((encoding, value))) = payload.flatten().map(open_payload) else {
        return Ok(false);
    };
    let read = read_value(value, &encoding, |part| match part {
        Part::Request(..) => visit(part),
        _ => Ok(()),
    });
    read.map(|()| true)
}

struct Group {
    name: Vec<u8>,
    last: Id,
    read: Option<u64>,
    consumers: Argv,
    pending: Vec<Pending>,
}

pub(crate) struct Pending {
    id: Id,
    /// The consumer that owns the entry; `None` if it was released by XNACK.
    consumer: Option<Vec<u8>>,
    delivered_ms: i64,
    times: u64,
}

impl Pending {
    /// Parses one entry of an XPENDING reply. An entry that XNACK has released has the idle time -1.
    pub(crate) fn of(entry: &[u8]) -> Result<Self> {
        let [id, consumer, idle, times] = texts(entry).try_into().map_err(|_| Error::Protocol)?;
        let idle: i64 = parsed(&idle).ok_or(Error::Protocol)?;
        let is_released = idle == -1 && consumer.is_empty();
        Ok(Self {
            id: Id::parse(&id).ok_or(Error::Protocol)?,
            consumer: (!is_released).then_some(consumer),
            delivered_ms: if is_released {
                0
            } else {
                (now_ms() - idle).max(0)
            },
            times: parsed(&times).ok_or(Error::Protocol)?,
        })
    }

    pub(crate) fn part(&self) -> Part<'_> {
        Part::Pending {
            id: self.id,
            consumer: self.consumer.as_deref(),
            delivered_ms: self.delivered_ms,
            times: self.times,
        }
    }
}

impl Group {
    fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        let consumers = self.consumers.iter().map(|name| Part::Consumer(name, 0));
        std::iter::once(Part::Group(&self.name, self.last, self.read))
            .chain(consumers)
            .chain(self.pending.iter().map(Pending::part))
    }

    /// Returns the state of a consumer group that both copies must agree on. It omits delivery counts and
    /// times, since Redis does not replicate all repeated deliveries.
    fn essence(&self) -> impl PartialEq {
        let pending = self.pending.iter().map(|entry| (entry.id, &entry.consumer));
        (&self.name, self.last, pending.collect::<Vec<_>>())
    }
}

/// Returns the groups of a stream at the server that `ask` sends commands to.
async fn groups(
    mut ask: impl AsyncFnMut(&[&[u8]]) -> Result<Vec<u8>>,
    key: &[u8],
) -> Result<Vec<Group>> {
    let mut groups = Vec::new();
    for info in lists(&ask(&[b"XINFO", b"GROUPS", key]).await?) {
        let name = text_in(&info, b"name").unwrap_or_default();
        let consumers = lists(&ask(&[b"XINFO", b"CONSUMERS", key, &name]).await?);
        let (mut pending, mut from) = (Vec::new(), Some(b"-".to_vec()));
        while let Some(first) = from.take() {
            for entry in
                lists(&ask(&[b"XPENDING", key, &name, &first, b"+", ENTRIES_AT_ONCE]).await?)
            {
                let entry = Pending::of(&entry)?;
                from = Some(behind(entry.id.to_string().as_bytes()));
                pending.push(entry);
            }
        }
        groups.push(Group {
            name,
            last: id_in(&info, b"last-delivered-id")?,
            read: number_in(&info, b"entries-read"),
            consumers: consumers
                .iter()
                .filter_map(|info| text_in(info, b"name"))
                .collect(),
            pending,
        });
    }
    Ok(groups)
}

pub(crate) async fn compare(source: &mut Source, target: &mut Target, key: &[u8]) -> Result<bool> {
    let asked: [&[u8]; 3] = [b"XINFO", b"STREAM", key];
    let (here, there) = (source.query(&asked).await?, target.read(key, &asked).await?);
    for field in [&b"length"[..], b"last-generated-id", b"groups"] {
        if text_in(&here, field) != text_in(&there, field) {
            return Ok(false);
        }
    }
    let mut from = b"-".to_vec();
    loop {
        let asked = [b"XRANGE", key, &from, b"+", b"COUNT", ENTRIES_AT_ONCE];
        let here = source.query(&asked).await?;
        if here != target.read(key, &asked).await? {
            return Ok(false);
        }
        match lists(&here)
            .last()
            .and_then(|entry| texts(entry).first().cloned())
        {
            Some(last) => from = behind(&last),
            None => break,
        }
    }
    let here = groups(async |args| source.query(args).await, key).await?;
    let there = groups(async |args| target.read(key, args).await, key).await?;
    Ok(here
        .iter()
        .map(Group::essence)
        .eq(there.iter().map(Group::essence)))
}

/// Reads the entries from an id on, and returns the id after them; `None` if there is no entry.
async fn page(
    source: &mut Source,
    key: &[u8],
    from: &[u8],
) -> Result<Option<(Vec<u8>, Vec<(Vec<u8>, Argv)>)>> {
    let asked = [b"XRANGE", key, from, b"+", b"COUNT", ENTRIES_AT_ONCE];
    let reply = source.query(&asked).await?;
    let mut entries = Vec::new();
    for entry in lists(&reply) {
        let mut elements = Elements::new(&entry);
        elements.array();
        let id = elements.text().map(<[u8]>::to_vec);
        let fields = elements.raw().map(texts);
        entries.extend(id.zip(fields));
    }
    let last = entries.last().map(|(id, _)| behind(id));
    Ok(last.map(|next| (next, entries)))
}

/// Returns the stream id that directly follows `id`.
fn behind(id: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(id);
    let (ms, sequence) = text.split_once('-').unwrap_or((&text, "0"));
    let number = |text: &str| text.parse::<u64>().unwrap_or(0);
    match number(sequence).checked_add(1) {
        Some(sequence) => format!("{ms}-{sequence}"),
        None => format!("{}-0", number(ms).saturating_add(1)),
    }
    .into_bytes()
}

/// Splits an array reply into its elements, each still encoded as a reply.
pub(crate) fn lists(reply: &[u8]) -> Vec<Vec<u8>> {
    let mut elements = Elements::new(reply);
    let count = elements.array().unwrap_or(0);
    (0..count)
        .map_while(|_| elements.raw().map(<[u8]>::to_vec))
        .collect()
}

/// Returns the strings and numbers of an array reply, as strings.
pub(crate) fn texts(reply: &[u8]) -> Argv {
    lists(reply)
        .iter()
        .filter_map(|element| text_of(element))
        .collect()
}

fn text_of(element: &[u8]) -> Option<Vec<u8>> {
    let mut elements = Elements::new(element);
    match element.first() {
        Some(b':') => elements
            .integer()
            .map(|number| number.to_string().into_bytes()),
        _ => elements.text().map(<[u8]>::to_vec),
    }
}

/// Returns the value of `name` in a reply of names and values, if it is a string or a number.
pub(crate) fn text_in(reply: &[u8], name: &[u8]) -> Option<Vec<u8>> {
    let all = lists(reply);
    let mut pairs = all.as_chunks().0.iter();
    let [_, value] = pairs.find(|[key, _]| text_of(key).as_deref() == Some(name))?;
    text_of(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_follow_each_other() {
        assert_eq!(behind(b"5-7"), b"5-8");
        assert_eq!(behind(b"5-18446744073709551615"), b"6-0");
    }

    #[test]
    fn a_value_is_found_by_its_name() {
        let reply = b"*6\r\n$1\r\na\r\n:5\r\n$1\r\nb\r\n*1\r\n:1\r\n$1\r\nc\r\n$1\r\nx\r\n";
        assert_eq!(text_in(reply, b"a"), Some(b"5".to_vec()));
        assert_eq!(text_in(reply, b"c"), Some(b"x".to_vec()));
        assert_eq!(text_in(reply, b"d"), None);
    }
}
