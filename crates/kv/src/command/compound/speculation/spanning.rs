//! Multi-shard commands in a speculative run. They are split by key, or run on copies of their keys.

use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, ArgsBuf, Replies, Version};

use super::Reader;
use crate::command::compound::remote::by_key;
use crate::command::{apply, find, keys_of, read_contained, resolve_at};
use crate::limits::{COPIED_BYTE_UNITS, COPIED_BYTES_MAX, VALUE_BYTES_MAX};
use crate::spec::{Merge, Spec};
use crate::state::Keyspace;

impl Reader<'_> {
    /// Runs MGET or EXISTS over several shards, key by key.
    pub(super) fn read_each(
        &self,
        merge: Merge,
        spec: &'static Spec,
        args: Args<'_>,
        version: Version,
        replies: &mut Replies<'_>,
    ) {
        let parts = keys_of(spec, args).map(|name| {
            let argv: ArgsBuf = [args.get(0), name].iter().collect();
            self.reply_to(spec, argv.as_args(), version)
        });
        if merge == Merge::Sum {
            return replies.integer(
                parts
                    .filter_map(|part| Elements::new(&part).integer())
                    .sum(),
            );
        }
        replies.array(keys_of(spec, args).count());
        for part in parts {
            match part.strip_prefix(b"*1\r\n") {
                Some(value) => replies.encoded(value),
                None => replies.null(),
            }
            self.blank().check_reply(replies);
        }
    }

    /// Runs XREAD stream by stream. Each stream with entries contributes one row to the reply.
    pub(super) fn read_streams(
        &self,
        spec: &'static Spec,
        args: Args<'_>,
        version: Version,
        replies: &mut Replies<'_>,
    ) {
        let (mut rows, mut count, mut kind) = (Vec::new(), 0, b'*');
        for (_, part) in by_key(spec, args) {
            match &self.reply_to(spec, part.as_args(), version)[..] {
                error @ [b'-', ..] => return replies.encoded(error),
                [first, b'1', b'\r', b'\n', row @ ..] => {
                    rows.extend_from_slice(row);
                    (count, kind) = (count + 1, *first);
                }
                _ => {}
            }
            // Once the reply is full, skip the remaining streams, as a single shard would.
            if rows.len() >= VALUE_BYTES_MAX {
                break;
            }
        }
        match count {
            0 => replies.null_array(),
            _ => replies.encoded(&[&[kind], format!("{count}\r\n").as_bytes(), &rows].concat()),
        }
        self.blank().check_reply(replies);
    }

    /// Runs a command that combines its keys, such as SINTER, on copies of those keys.
    pub(super) fn read_copies(
        &self,
        spec: &'static Spec,
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) {
        let mut copies = self.blank().blank();
        for name in keys_of(spec, args) {
            match self.replica_for(spec, name) {
                _ if copies.is_stored(name) => {}
                Some((replica, slot)) => {
                    self.note_keys(replica, slot, [name].into_iter());
                    self.run_at(replica, slot, |keyspace| {
                        keyspace.meter().on_lookups(1);
                        copies.copy_key_of(keyspace, name);
                    });
                }
                None if self.fetch_copy(name, &mut copies).is_some() => {}
                None => return self.give_up(replies),
            }
        }
        self.run_in(&copies, |copies| {
            read_contained(spec, args, copies, replies);
        });
    }

    pub(super) fn has_copied(&self) -> bool {
        self.copied_bytes.get() > 0
    }

    /// Copies a key from another node into `copies`; `None` if that exceeds a limit or fails. It asks for the
    /// key's size first, so that a key that is too large is never dumped.
    fn fetch_copy(&self, name: &[u8], copies: &mut Keyspace) -> Option<()> {
        let size = self.query(&[b"MEMORY", b"USAGE", name]);
        let Some(bytes) = Elements::new(&size).integer() else {
            return (!size.starts_with(b"-")).then_some(());
        };
        self.copied_bytes.update(|sum| sum + bytes.unsigned_abs());
        (self.copied_bytes.get() <= COPIED_BYTES_MAX).then_some(())?;
        let dumped = self.query(&[b"DUMP", name]);
        let Some(payload) = Elements::new(&dumped).text() else {
            return (!dumped.starts_with(b"-")).then_some(());
        };
        let units = payload.len() as u64 * COPIED_BYTE_UNITS;
        self.blank().has_time_for(units).then_some(())?;
        self.blank().meter().add(units);
        let args: ArgsBuf = [b"RESTORE", name, b"0", payload].iter().collect();
        let spec = find(args.as_args()).ok()?;
        let logged = resolve_at(copies.level(), spec, args.as_args(), Vec::new()).ok()?;
        apply(copies, &logged, &mut Replies::nobody());
        copies.is_stored(name).then_some(())
    }
}
