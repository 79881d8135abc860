//! Writes one value as RDB version 10 has it, in the plainest encoding: Redis packs what it loads by itself.
//!
//! A stream of an earlier version than Redis 8.8's loses its XADD IDMP requests, and its released entries go
//! to the consumer with the empty name. Their time of delivery is 0, so any consumer can still claim them.

use std::collections::BTreeMap;
use std::io::{self, Seek, Write};

use crate::module::{self, Module};
use crate::output::Output;
use crate::packed::Listpack;
use crate::writer::Version;
use crate::{Counters, Dialect, Id, Kind, Part, bloom, code};

/// The size at which a node of a stream is closed, as by default in Redis.
const NODE_ENTRIES: i64 = 100;
const NODE_BYTES: usize = 4096;

/// A writer for one value. The value's parts must be put in the order documented for its [`Kind`].
pub struct ValueWriter<'a, W> {
    out: &'a mut Output<W>,
    /// The offset of the placeholder for the count of elements, stream nodes or consumer groups, if any.
    room: Option<u64>,
    count: u64,
    /// The RDB version to write, which decides how the expiry times of hash fields are encoded.
    version: Version,
    /// The XADD IDMP state that follows the groups, for a stream in the format of Redis 8.8.
    producers: Option<Producers>,
    is_simplified: bool,
    /// The id of a stream's first entry.
    first: Option<Id>,
    entries: u64,
    node: Option<Node>,
    group: Option<Group>,
    needs_dialect: bool,
    is_of_module: bool,
    filter: bloom::Writer,
}

struct Node {
    base: Id,
    fields: Vec<Vec<u8>>,
    count: i64,
    entries: Listpack,
}

#[derive(Default)]
struct Group {
    /// For each pending entry of the consumer group, when it was last delivered and how often.
    pending: BTreeMap<Id, (i64, u64)>,
    /// For each consumer, when it was last seen and the ids of its pending entries.
    consumers: BTreeMap<Vec<u8>, (i64, Vec<Id>)>,
    released: Vec<Id>,
}

#[derive(Default)]
struct Producers {
    /// True once the stream's XADD IDMP settings (duration and size limit) are written.
    has_begun: bool,
    /// The last producer, the offset of the placeholder for its request count, and that count.
    last: Option<(Vec<u8>, u64, u64)>,
    counters: (u64, u64),
}

impl<'a, W: Write + Seek> ValueWriter<'a, W> {
    /// Begins a value: writes its type byte, and the key if given. A file has keys, a DUMP payload has none.
    pub(crate) fn new(
        out: &'a mut Output<W>,
        kind: Kind,
        version: Version,
        key: Option<&[u8]>,
    ) -> Self {
        let is_extended = (kind, version) == (Kind::Stream, Version::Redis88);
        let version = match version {
            Version::Redis88 if is_extended => Version::Common,
            Version::Redis88 => Version::Redis74,
            version => version,
        };
        out.bytes(&[match kind {
            Kind::String => code::STRING,
            Kind::List => code::LIST,
            Kind::Set => code::SET,
            Kind::Hash if version == Version::Redis74 => code::HASH_EARLIEST,
            Kind::Hash if version == Version::Valkey9 => code::HASH_EXPIRIES,
            Kind::Hash => code::HASH,
            Kind::SortedSet => code::SORTED,
            Kind::Stream if is_extended => code::STREAM_RELEASED,
            Kind::Stream => code::STREAM_COUNTED,
            Kind::Json | Kind::Bloom => code::MODULE,
        }]);
        if let Some(key) = key {
            out.string(key);
        }
        if version == Version::Redis74 {
            // RDB stores the expiry times of a hash's fields relative to the earliest one. That one is not
            // known yet, so write 1 ms as the base.
            out.bytes(&1_i64.to_le_bytes());
        }
        let module_head: &[u64] = match kind {
            Kind::Json => &[Module::JSON_TEXT.0, module::STRING],
            Kind::Bloom => &[Module::BLOOM.0],
            _ => &[],
        };
        module_head.iter().for_each(|number| out.number(*number));
        Self {
            version,
            producers: is_extended.then(Producers::default),
            is_simplified: false,
            is_of_module: !module_head.is_empty(),
            filter: bloom::Writer::default(),
            room: (kind != Kind::String && module_head.is_empty()).then(|| out.room()),
            out,
            count: 0,
            first: None,
            entries: 0,
            node: None,
            group: None,
            needs_dialect: false,
        }
    }

    /// Writes the next part of the value, such as a list element or a hash field.
    ///
    /// # Errors
    /// If writing fails, or RDB version 10 cannot hold the part.
    pub fn put(&mut self, part: Part<'_>) -> io::Result<()> {
        match (part, &mut self.group) {
            (Part::Text(text), _) => self.counted(text),
            (Part::Field(field, value, end), _)
                if end.is_none() || self.version != Version::Common =>
            {
                self.field(field, value, end);
            }
            (Part::Scored(member, score), _) => {
                self.counted(member);
                self.out.bytes(&score.to_le_bytes());
            }
            (Part::Chunk(cursor, chunk), _) => self.filter.put(cursor, chunk, self.out)?,
            (Part::Entry(id, args), _) => self.entry(id, args),
            (Part::Counters(counters), _) => self.counters(counters)?,
            (Part::Group(name, last, read), _) => {
                self.close_group();
                self.counted(name);
                self.id(last);
                self.out.number(read.unwrap_or(u64::MAX));
                self.group = Some(Group::default());
            }
            (Part::Consumer(name, seen_ms), Some(group)) => {
                group.consumers.entry(name.to_vec()).or_default().0 = seen_ms;
            }
            (
                Part::Pending {
                    id,
                    consumer,
                    delivered_ms,
                    times,
                },
                Some(group),
            ) => {
                group.pending.insert(id, (delivered_ms, times));
                if consumer.is_none() && self.producers.is_some() {
                    group.released.push(id);
                } else {
                    self.is_simplified |= consumer.is_none();
                    let consumer = group.consumers.entry(consumer.unwrap_or_default().to_vec());
                    consumer.or_insert((delivered_ms, Vec::new())).1.push(id);
                }
            }
            (Part::Retention(..) | Part::Request(..), _) if self.producers.is_none() => {
                self.is_simplified = true;
            }
            (Part::Retention(seconds, requests), _) => self.begin_producers(seconds, requests)?,
            (Part::Request(producer, name, id), _) => self.request(producer, name, id)?,
            (Part::RequestCounters(added, duplicates), _) => {
                if let Some(producers) = &mut self.producers {
                    producers.counters = (added, duplicates);
                }
            }
            _ => return Err(io::Error::other("RDB version 10 cannot hold this value")),
        }
        self.out.maybe_flush()
    }

    /// Returns whether the value loads only on servers that use the chosen listpack [`Dialect`].
    pub fn needs_dialect(&self) -> bool {
        self.needs_dialect
    }

    /// Returns whether some of a stream's data was left out, because only Redis 8.8's format can hold it.
    pub fn is_simplified(&self) -> bool {
        self.is_simplified
    }

    pub fn finish(mut self) -> io::Result<()> {
        if self.is_of_module {
            self.out.number(module::END);
        }
        let (seconds, requests) = code::RETENTION;
        self.begin_producers(seconds, requests)?;
        self.close_group();
        if let Some(Producers { last, counters, .. }) = self.producers.take() {
            last.map_or(Ok(()), |(_, room, count)| self.out.fill(room, count))?;
            self.out.number(counters.0);
            self.out.number(counters.1);
        }
        self.close_count()
    }

    /// Ends a Redis 8.8 stream's consumer groups and begins its idempotency (XADD IDMP) state, if not begun.
    fn begin_producers(&mut self, seconds: u64, requests: u64) -> io::Result<()> {
        let Some(producers) = self.producers.as_mut().filter(|all| !all.has_begun) else {
            return Ok(());
        };
        producers.has_begun = true;
        self.close_group();
        self.close_count()?;
        self.out.number(seconds);
        self.out.number(requests);
        self.room = Some(self.out.room());
        Ok(())
    }

    fn request(&mut self, producer: &[u8], name: &[u8], id: Id) -> io::Result<()> {
        let (seconds, requests) = code::RETENTION;
        self.begin_producers(seconds, requests)?;
        let Some(Producers { last, .. }) = &mut self.producers else {
            return Ok(());
        };
        if let Some((_, room, count)) = last.take_if(|last| last.0 != producer) {
            self.out.fill(room, count)?;
        }
        let (.., count) = last.get_or_insert_with(|| {
            self.count += 1;
            self.out.string(producer);
            (producer.to_vec(), self.out.room(), 0)
        });
        *count += 1;
        self.out.string(name);
        self.id(id);
        Ok(())
    }

    fn field(&mut self, field: &[u8], value: &[u8], end: Option<i64>) {
        /// The latest expiry time that Redis accepts: in the year 4199.
        const REDIS_END_MAX: i64 = (1 << 46) - 1;
        if self.version == Version::Redis74 {
            self.out
                .number(end.map_or(0, |end| end.clamp(1, REDIS_END_MAX)) as u64);
        }
        self.counted(field);
        self.out.string(value);
        if self.version == Version::Valkey9 {
            self.out.bytes(&end.unwrap_or(-1).to_le_bytes());
        }
    }

    /// Counts one more element, stream node or consumer group of the value, and writes its first string.
    fn counted(&mut self, name: &[u8]) {
        self.count += 1;
        self.out.string(name);
    }

    fn close_count(&mut self) -> io::Result<()> {
        let count = std::mem::take(&mut self.count);
        self.room.map_or(Ok(()), |room| self.out.fill(room, count))
    }

    fn id(&mut self, id: Id) {
        self.out.number(id.0);
        self.out.number(id.1);
    }

    fn entry(&mut self, id: Id, args: &[&[u8]]) {
        self.first.get_or_insert(id);
        self.entries += 1;
        self.needs_dialect |= args.iter().any(|arg| Dialect::matters_for(arg));
        let fields = args.iter().copied().step_by(2);
        let node = self.node.get_or_insert_with(|| Node {
            base: id,
            fields: fields.clone().map(<[u8]>::to_vec).collect(),
            count: 0,
            entries: Listpack::new(self.out.dialect),
        });
        let (has_same_fields, pairs) = (fields.eq(&node.fields), args.len() as i64 / 2);
        let out = &mut node.entries;
        out.integer(if has_same_fields {
            code::SAME_FIELDS
        } else {
            0
        });
        out.integer(id.0.wrapping_sub(node.base.0) as i64);
        out.integer(id.1.wrapping_sub(node.base.1) as i64);
        if has_same_fields {
            for [_, value] in args.as_chunks().0 {
                out.text(value);
            }
            out.integer(pairs + 3);
        } else {
            out.integer(pairs);
            args.iter().for_each(|arg| out.text(arg));
            out.integer(2 * pairs + 4);
        }
        node.count += 1;
        if node.count == NODE_ENTRIES || out.bytes.len() >= NODE_BYTES {
            self.close_node();
        }
    }

    fn close_node(&mut self) {
        let Some(node) = self.node.take() else { return };
        let mut head = Listpack::new(self.out.dialect);
        for integer in [node.count, 0, node.fields.len() as i64] {
            head.integer(integer);
        }
        node.fields.iter().for_each(|field| head.text(field));
        head.integer(0);
        self.counted(&node.base.to_bytes());
        self.out.string(&head.joined(&node.entries));
    }

    fn counters(&mut self, counters: Counters) -> io::Result<()> {
        self.close_node();
        self.close_count()?;
        self.out.number(self.entries);
        for id in [
            counters.last,
            self.first.unwrap_or_default(),
            counters.deleted,
        ] {
            self.id(id);
        }
        self.out.number(counters.added.max(self.entries));
        self.room = Some(self.out.room());
        Ok(())
    }

    fn close_group(&mut self) {
        let Some(group) = self.group.take() else {
            return;
        };
        self.out.number(group.pending.len() as u64);
        for (id, (delivered_ms, times)) in group.pending {
            self.out.bytes(&id.to_bytes());
            self.out.bytes(&delivered_ms.to_le_bytes());
            self.out.number(times);
        }
        self.out.number(group.consumers.len() as u64);
        for (name, (seen_ms, ids)) in group.consumers {
            self.out.string(&name);
            self.out.bytes(&seen_ms.to_le_bytes());
            if self.producers.is_some() {
                // The consumer's last active time is unknown, so write the time at which it was last seen.
                self.out.bytes(&seen_ms.to_le_bytes());
            }
            self.ids(&ids);
        }
        if self.producers.is_some() {
            self.ids(&group.released);
        }
    }

    fn ids(&mut self, ids: &[Id]) {
        self.out.number(ids.len() as u64);
        ids.iter().for_each(|id| self.out.bytes(&id.to_bytes()));
    }
}
