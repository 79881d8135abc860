//! Streams: entries, groups of consumers, and what is pending with each consumer.
//!
//! They have more than words, so they go their own way: made beside their key like any large collection, in
//! the same steps as they came to be, with the ids that they have.

use kvorum_resp::answer::Elements;

use crate::error::Result;
use crate::source::{NO_KEY, Source, WORDS_MAX};
use crate::target::{Put, Target, is_too_long};
use crate::units::now_ms;

/// Entries of one request, and bytes from which on it is sent.
const ENTRIES_AT_ONCE: &[u8] = b"500";
const STEP_BYTES: usize = 1 << 20;
const STEPS_MAX: usize = 1000;

pub(crate) type Words = Vec<Vec<u8>>;

pub(crate) fn words(text: &[&[u8]]) -> Words {
    text.iter().map(|word| word.to_vec()).collect()
}

/// Commands that make a value under a name, sent in steps.
pub(crate) struct Making<'a> {
    target: &'a mut Target,
    pub(crate) name: Vec<u8>,
    steps: Vec<Words>,
    bytes: usize,
    words: usize,
    /// Why the value is not taken, if so.
    refused: Option<String>,
}

impl<'a> Making<'a> {
    pub(crate) async fn begin(target: &'a mut Target, key: &[u8]) -> Result<Self> {
        Ok(Self {
            name: target.begin(key).await?,
            target,
            steps: Vec::new(),
            bytes: 0,
            words: 0,
            refused: None,
        })
    }

    pub(crate) async fn add(&mut self, command: Words) -> Result<()> {
        let views: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        if is_too_long(&views) {
            self.refused
                .get_or_insert_with(|| crate::import::TOO_LONG.into());
        }
        self.bytes += command.iter().map(Vec::len).sum::<usize>();
        self.words += command.len();
        self.steps.push(command);
        if self.bytes > STEP_BYTES || self.words >= WORDS_MAX || self.steps.len() >= STEPS_MAX {
            self.send().await?;
        }
        Ok(())
    }

    async fn send(&mut self) -> Result<()> {
        let steps = std::mem::take(&mut self.steps);
        (self.bytes, self.words) = (0, 0);
        if steps.is_empty() || self.refused.is_some() {
            return Ok(());
        }
        if let Put::Refused(why) = self.target.run(&self.name, &steps).await? {
            self.refused = Some(why);
        }
        Ok(())
    }

    /// Puts the value into the place of its key, unless a part of it was refused.
    pub(crate) async fn finish(mut self, key: &[u8], end: i64, replaces: bool) -> Result<Put> {
        self.send().await?;
        match self.refused {
            Some(why) => self
                .target
                .abandon(&self.name)
                .await
                .map(|()| Put::Refused(why)),
            None => self.target.finish((&self.name, key), end, replaces).await,
        }
    }
}

/// Commands that make a stream without entries.
pub(crate) fn empty_stream(name: &[u8]) -> [Words; 2] {
    [
        words(&[b"XGROUP", b"CREATE", name, b"kvorum", b"0", b"MKSTREAM"]),
        words(&[b"XGROUP", b"DESTROY", name, b"kvorum"]),
    ]
}

/// The command that makes an entry pending.
pub(crate) fn claim(
    [name, group, consumer]: [&[u8]; 3],
    id: &[u8],
    since_ms: i64,
    times: &[u8],
) -> Words {
    let since = since_ms.to_string();
    let mut command = words(&[b"XCLAIM", name, group, consumer, b"0", id]);
    command.extend(words(&[b"TIME", since.as_bytes(), b"RETRYCOUNT", times]));
    command.extend(words(&[b"FORCE", b"JUSTID"]));
    command
}

/// Copies a stream; `None` if it is not there any more.
pub(crate) async fn copy(
    source: &mut Source,
    target: &mut Target,
    key: &[u8],
    replaces: bool,
) -> Result<Option<Put>> {
    let mut making = Making::begin(target, key).await?;
    let name = making.name.clone();
    for command in empty_stream(&name) {
        making.add(command).await?;
    }
    let mut from = b"-".to_vec();
    while let Some((next, entries)) = page(source, key, &from).await? {
        for (id, fields) in entries {
            let mut command = words(&[b"XADD", &name, &id]);
            command.extend(fields);
            making.add(command).await?;
        }
        from = next;
    }
    let info = source.ask(&[b"XINFO", b"STREAM", key]).await?;
    let mut command = words(&[b"XSETID", &name]);
    command.push(text_in(&info, b"last-generated-id").unwrap_or_else(|| b"0-0".to_vec()));
    // Both are told since Redis 7.
    if let (Some(added), Some(deleted)) = (
        text_in(&info, b"entries-added"),
        text_in(&info, b"max-deleted-entry-id"),
    ) {
        command.extend(words(&[b"ENTRIESADDED", &added, b"MAXDELETEDID", &deleted]));
    }
    making.add(command).await?;
    for group in lists(&source.ask(&[b"XINFO", b"GROUPS", key]).await?) {
        copy_group(source, &mut making, key, &group).await?;
    }
    making.send().await?;
    let end = source.end(key).await?;
    if end == NO_KEY && making.refused.is_none() {
        return target.abandon(&name).await.map(|()| None);
    }
    making.finish(key, end, replaces).await.map(Some)
}

async fn copy_group(
    source: &mut Source,
    making: &mut Making<'_>,
    key: &[u8],
    group: &[u8],
) -> Result<()> {
    let name = making.name.clone();
    let group_name = text_in(group, b"name").unwrap_or_default();
    let last = text_in(group, b"last-delivered-id").unwrap_or_default();
    let mut command = words(&[b"XGROUP", b"CREATE", &name, &group_name, &last]);
    if let Some(read) = text_in(group, b"entries-read") {
        command.extend(words(&[b"ENTRIESREAD", &read]));
    }
    making.add(command).await?;
    let consumers = source
        .ask(&[b"XINFO", b"CONSUMERS", key, &group_name])
        .await?;
    for consumer in lists(&consumers) {
        let consumer = text_in(&consumer, b"name").unwrap_or_default();
        let command = words(&[b"XGROUP", b"CREATECONSUMER", &name, &group_name, &consumer]);
        making.add(command).await?;
    }
    let mut from = b"-".to_vec();
    loop {
        let asked = [b"XPENDING", key, &group_name, &from, b"+", ENTRIES_AT_ONCE];
        let pending = lists(&source.ask(&asked).await?);
        let Some(last) = pending
            .last()
            .and_then(|entry| texts(entry).first().cloned())
        else {
            return Ok(());
        };
        for entry in &pending {
            let [id, consumer, idle, times] = &texts(entry)[..] else {
                return Err("the source reports pending entries in an unknown format".into());
            };
            let idle = std::str::from_utf8(idle)
                .ok()
                .and_then(|idle| idle.parse::<i64>().ok());
            let since_ms = now_ms() - idle.unwrap_or(0);
            making
                .add(claim([&name, &group_name, consumer], id, since_ms, times))
                .await?;
        }
        from = behind(&last);
    }
}

/// Whether a stream is the same at the target.
pub(crate) async fn is_same(source: &mut Source, target: &mut Target, key: &[u8]) -> Result<bool> {
    let end = source.end(key).await?;
    if !target.ends(key, end).await? {
        return Ok(false);
    }
    let asked: [&[u8]; 3] = [b"XINFO", b"STREAM", key];
    let (here, there) = (source.ask(&asked).await?, target.read(key, &asked).await?);
    for field in [&b"length"[..], b"last-generated-id", b"groups"] {
        if text_in(&here, field) != text_in(&there, field) {
            return Ok(false);
        }
    }
    let mut from = b"-".to_vec();
    loop {
        let asked = [b"XRANGE", key, &from, b"+", b"COUNT", ENTRIES_AT_ONCE];
        let here = source.ask(&asked).await?;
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
    if text_in(&here, b"entries-added") != text_in(&here, b"length") {
        // Of entries that are gone some may be pending at the source, which nobody can claim.
        return Ok(true);
    }
    for group in lists(&source.ask(&[b"XINFO", b"GROUPS", key]).await?) {
        let name = text_in(&group, b"name").unwrap_or_default();
        let asked: [&[u8]; 3] = [b"XPENDING", key, &name];
        if source.ask(&asked).await? != target.read(key, &asked).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The entries from an id on, and the id behind them; `None` if there is none.
async fn page(
    source: &mut Source,
    key: &[u8],
    from: &[u8],
) -> Result<Option<(Vec<u8>, Vec<(Vec<u8>, Words)>)>> {
    let asked = [b"XRANGE", key, from, b"+", b"COUNT", ENTRIES_AT_ONCE];
    let reply = source.ask(&asked).await?;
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

/// The next id.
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

/// The elements of a list, each as a reply.
pub(crate) fn lists(reply: &[u8]) -> Vec<Vec<u8>> {
    let mut elements = Elements::new(reply);
    let count = elements.array().unwrap_or(0);
    (0..count)
        .map_while(|_| elements.raw().map(<[u8]>::to_vec))
        .collect()
}

/// The elements of a list of texts and numbers, as texts.
pub(crate) fn texts(reply: &[u8]) -> Words {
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

/// What stands behind a name in a list of names and values, if it is a text or a number.
pub(crate) fn text_in(reply: &[u8], name: &[u8]) -> Option<Vec<u8>> {
    let all = lists(reply);
    let mut pairs = all.chunks_exact(2);
    let found = pairs.find(|pair| text_of(&pair[0]).as_deref() == Some(name))?;
    text_of(&found[1])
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
