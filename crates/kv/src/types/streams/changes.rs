//! The commands that turn one version of a stream into another.
//!
//! An entry can be pending although it was deleted, and XCLAIM takes only entries that exist. That fixes the
//! order:
//!
//! 1. New entries are added, with a *placeholder* for each new id that is only pending.
//! 2. Groups get their consumers and pending entries.
//! 3. Entries and placeholders are trimmed or deleted.
//! 4. The counters of the stream are set, and then those of its groups, which Redis caps at the stream's.
//! 5. The idempotent XADDs of producers are recorded.
//!
//! No command sets the times at which a consumer was last seen and active, or the counters of requests.

use std::collections::BTreeMap;

use kvorum_keyspace::collection::stream::{
    Consumer, Entry, Group, Head, Id, Pending, Request, StreamRef,
};
use kvorum_keyspace::collection::{Comparison, Pair};

use crate::types::changes::{Changes, Flow, Steps, Stop, Versions, digits};

/// How many new ids a stream's diff collects at a time, from its entries and its groups' pending lists.
const IDS_AT_ONCE: usize = 256;
/// If XDEL would leave the wrong `max-deleted-entry-id`, a stream up to this length is rewritten whole
/// instead.
const REWRITTEN_LEN_MAX: u64 = 256;

struct Edit<'a, 'c> {
    old: StreamRef<'a>,
    new: StreamRef<'a>,
    old_head: Head,
    head: Head,
    comparison: Comparison<'a>,
    steps: &'a mut Steps,
    out: &'a mut Changes<'c>,
}

pub(super) fn changes(versions: Versions<'_>, steps: &mut Steps, out: &mut Changes<'_>) -> Flow {
    let Versions { old, new } = versions;
    let comparison = Comparison::new(old.row(), new.row());
    let (old, new) = (old.as_stream(), new.as_stream());
    let (old_head, head) = (old.head(), new.head());
    if head.last < old_head.last || head.deleted < old_head.deleted {
        return Err(Stop::Rewrite);
    }
    let mut edit = Edit {
        old,
        new,
        old_head,
        head,
        comparison,
        steps,
        out,
    };
    edit.add_entries()?;
    for (name, _) in old
        .groups()
        .filter(|(name, group)| same_group(new, name, *group).is_none())
    {
        edit.command("XGROUP DESTROY", &[name])?;
    }
    new.groups()
        .try_for_each(|(name, group)| edit.change_group(name, group))?;
    edit.remove_entries()?;
    edit.set_counters()?;
    edit.record_requests()
}

/// Looks up a consumer group in `other`, the older or newer snapshot of the stream being diffed. Returns
/// `None` if the group is absent there, or was destroyed and created again in between.
fn same_group(other: StreamRef<'_>, name: &[u8], group: Group) -> Option<Group> {
    other
        .group(name)
        .filter(|found| found.number == group.number)
}

fn text(id: Id) -> Vec<u8> {
    format!("{}-{}", id.ms, id.sequence).into_bytes()
}

impl<'a> Edit<'a, '_> {
    fn add_entries(&mut self) -> Flow {
        if !self.old.has_head() && self.new.is_empty() {
            self.command("XGROUP CREATE", &[b"kvorum", b"0", b"MKSTREAM"])?;
            self.command("XGROUP DESTROY", &[b"kvorum"])?;
        }
        self.each_new_id(Id::MIN, |out, id, entry| {
            let (id, Some(entry)) = (text(id), entry) else {
                return out.command("XADD", &[&text(id), b"", b""]);
            };
            let fields = entry
                .fields()
                .flat_map(|(name, value)| [name.bytes(), value.bytes()]);
            let fields = Vec::from_iter(fields);
            let args = [&id[..]].into_iter().chain(fields.iter().map(|arg| &**arg));
            out.command("XADD", &Vec::from_iter(args));
        })
    }

    /// Runs a stage of the diff that calls `put` for each new id, in order. An id is new if it is above both
    /// `after` and the old stream's last id, and is now an entry or is pending in a consumer group.
    fn each_new_id(
        &mut self,
        after: Id,
        put: impl Fn(&mut Changes<'_>, Id, Option<Entry<'a>>),
    ) -> Flow {
        let (new, after, last) = (self.new, after.max(self.old_head.last), self.head.last);
        self.steps.run(|(ms, sequence)| {
            while let Some(from) = after
                .max(Id {
                    ms: *ms,
                    sequence: *sequence,
                })
                .next()
            {
                let mut ids = BTreeMap::new();
                for (_, group) in new.groups() {
                    let pending = new.pending(group.number, from, last).take(IDS_AT_ONCE);
                    ids.extend(pending.map(|(id, _)| (id, None)));
                }
                let entries = new.entries(new.indexes(from, last)).take(IDS_AT_ONCE);
                ids.extend(entries.map(|entry| (entry.id, Some(entry))));
                if ids.is_empty() {
                    break;
                }
                for (id, entry) in ids.into_iter().take(IDS_AT_ONCE) {
                    self.out.visit()?;
                    put(self.out, id, entry);
                    (*ms, *sequence) = (id.ms, id.sequence);
                }
            }
            Ok(())
        })
    }

    fn change_group(&mut self, name: &[u8], group: Group) -> Flow {
        let before = same_group(self.old, name, group).map_or(StreamRef::EMPTY, |_| self.old);
        if !before.has_head() {
            self.command("XGROUP CREATE", &[name, &text(group.last)])?;
        }
        let (olds, news) = (
            before.consumer_indexes(group.number),
            self.new.consumer_indexes(group.number),
        );
        // Pending entries refer to their consumer by number. Check whether any number may have passed to
        // another consumer between the two versions.
        let is_renumbered =
            self.comparison
                .pairs(olds.clone(), news.clone(), &mut (0, 0), |pair| {
                    match pair.map(|one| Consumer::of(one).1.number) {
                        Pair::Both(old, new) if old == new => Ok(()),
                        Pair::Added(_) => Ok(()),
                        _ => Err(()),
                    }
                });
        self.change_pending(name, group.number, before, is_renumbered.is_err())?;
        self.release_entries(name, group.number, before)?;
        self.steps.run(|done| {
            self.comparison.pairs(olds, news, done, |pair| {
                self.out.visit()?;
                match pair.map(|one| Consumer::of(one).0) {
                    Pair::Added(consumer) => {
                        self.out.command("XGROUP CREATECONSUMER", &[name, consumer]);
                    }
                    Pair::Removed(consumer) => {
                        self.out.command("XGROUP DELCONSUMER", &[name, consumer]);
                    }
                    Pair::Both(..) => {}
                }
                Ok(())
            })
        })
    }

    fn change_pending(
        &mut self,
        name: &[u8],
        group: u64,
        before: StreamRef<'a>,
        is_renumbered: bool,
    ) -> Flow {
        let (old, new, exhaustive) = (self.old, self.new, self.comparison.exhaustive());
        let comparison = if is_renumbered {
            &exhaustive
        } else {
            &self.comparison
        };
        let owner = |stream: StreamRef<'a>, one: Pending| stream.consumer_name(group, one.consumer);
        let is_same =
            |one, later| one == later && (!is_renumbered || owner(old, one) == owner(new, later));
        let (olds, news) = (before.pending_indexes(group), new.pending_indexes(group));
        self.steps.run(|done| {
            comparison.pairs(olds, news, done, |pair| {
                self.out.visit()?;
                let pair = pair.map(Pending::of);
                let (id, pending) = pair.latest();
                match pair {
                    Pair::Removed(_) => self.out.command("XACK", &[name, &text(id)]),
                    Pair::Both((_, earlier), _) if is_same(earlier, pending) => {}
                    Pair::Both(..) if pending.is_released() => {}
                    _ if old.has_head() && id <= self.old_head.last && old.index(id).is_none() => {
                        return Err(Stop::Rewrite);
                    }
                    _ if pending.is_released() => {}
                    _ => {
                        let [time, count] = [pending.delivered_ms, pending.times].map(digits);
                        let claim = [name, owner(new, pending), b"0", &text(id)];
                        let options = [
                            &b"TIME"[..],
                            &time,
                            b"RETRYCOUNT",
                            &count,
                            b"FORCE",
                            b"JUSTID",
                        ];
                        self.out.command("XCLAIM", &[&claim[..], &options].concat());
                    }
                }
                Ok(())
            })
        })
    }

    /// Writes an XNACK for each entry that the group released after the version `before`, in release order.
    fn release_entries(&mut self, name: &[u8], group: u64, before: StreamRef<'a>) -> Flow {
        if self.new.extension().is_none() {
            return Ok(());
        }
        let (olds, news) = (
            before.released_indexes(group),
            self.new.released_indexes(group),
        );
        self.steps.run(|done| {
            self.comparison.pairs(olds, news, done, |pair| {
                self.out.visit()?;
                match pair.map(Pending::of_released) {
                    Pair::Removed(_) => {}
                    Pair::Both(old, new) if old == new => {}
                    Pair::Added((id, pending)) | Pair::Both(_, (id, pending)) => {
                        let (id, count) = (text(id), digits(pending.times));
                        let args = [
                            name,
                            b"FAIL",
                            b"IDS",
                            b"1",
                            &id,
                            b"RETRYCOUNT",
                            &count,
                            b"FORCE",
                        ];
                        self.out.command("XNACK", &args);
                    }
                }
                Ok(())
            })
        })
    }

    /// Writes the commands that transfer new idempotency records of XADD. Removals need no command: the
    /// receiving server drops expired and surplus records by itself.
    fn record_requests(&mut self) -> Flow {
        let (mut old, new, retention) = (self.old, self.new, self.new.retention());
        if old.extension().or(new.extension()).is_none() {
            return Ok(());
        }
        if old.retention() != retention {
            let [seconds, requests] = [retention.seconds, retention.requests].map(digits);
            self.command(
                "XCFGSET",
                &[b"IDMP-DURATION", &seconds, b"IDMP-MAXSIZE", &requests],
            )?;
            old = StreamRef::EMPTY;
        }
        let first_kept = retention.first_kept(self.out.view.taken.get());
        let is_pushed_out = |request: Request<'_>| {
            let indexes = new.indexes_of_producer(request.producer);
            let is_later =
                |oldest: Request<'_>| (oldest.id, oldest.name) > (request.id, request.name);
            indexes.end - indexes.start == retention.requests
                && new.requests(indexes).next().is_some_and(is_later)
        };
        let (olds, news) = (old.request_indexes(), new.request_indexes());
        self.steps.run(|done| {
            self.comparison.pairs(olds, news, done, |pair| {
                self.out.visit()?;
                match pair.map(Request::of) {
                    Pair::Removed(gone) if gone.id >= first_kept && !is_pushed_out(gone) => {
                        return Err(Stop::Rewrite);
                    }
                    Pair::Added(Request { producer, name, id })
                        if (first_kept..=self.head.last).contains(&id) =>
                    {
                        self.out
                            .command("XIDMPRECORD", &[producer, name, &text(id)]);
                    }
                    _ => {}
                }
                Ok(())
            })
        })
    }

    fn remove_entries(&mut self) -> Flow {
        let (old, new, first) = (self.old, self.new, self.new.first_id());
        if new.is_empty() {
            return match old.is_empty() && self.head.last == self.old_head.last {
                true => Ok(()),
                false => self.command("XTRIM", &[b"MAXLEN", b"0"]),
            };
        }
        let may_have_placeholders = new.groups_len() > 0;
        if old.first_id() < first && (!old.is_empty() || may_have_placeholders) {
            self.command("XTRIM", &[b"MINID", &text(first)])?;
        }
        // Avoid XDEL if the source's `max-deleted-entry-id` is zero, as after trimming with ACKED, which
        // leaves gaps. XDEL would set that id at the receiver, and no XSETID could reset it to zero.
        let keeps_counter = self.head.deleted > Id::MIN;
        let (olds, news) = (
            old.indexes(first, Id::MAX),
            new.indexes(Id::MIN, self.old_head.last),
        );
        self.steps.run(|done| {
            self.comparison.pairs(olds, news, done, |pair| {
                self.out.visit()?;
                match (pair, Entry::read(pair.latest())) {
                    (Pair::Both(one, later), _) if one == later => {}
                    (Pair::Removed(_), Some(gone))
                        if keeps_counter || new.len() > REWRITTEN_LEN_MAX =>
                    {
                        self.out.element("XDEL", &[&text(gone.id)]);
                    }
                    _ => return Err(Stop::Rewrite),
                }
                Ok(())
            })
        })?;
        if !may_have_placeholders {
            return Ok(());
        }
        self.each_new_id(first, |out, id, entry| {
            if entry.is_none() {
                out.element("XDEL", &[&text(id)]);
            }
        })
    }

    fn set_counters(&mut self) -> Flow {
        let counters = |head: Head| [text(head.last), digits(head.added), text(head.deleted)];
        let wanted @ [last, added, deleted] = &counters(self.head);
        if *wanted != counters(self.old_head) || self.old.len() != self.new.len() {
            self.command(
                "XSETID",
                &[last, b"ENTRIESADDED", added, b"MAXDELETEDID", deleted],
            )?;
        }
        for (name, group) in self.new.groups() {
            if self.old.group(name) != Some(group) {
                let read = group.read.map_or(b"-1".to_vec(), digits);
                self.command(
                    "XGROUP SETID",
                    &[name, &text(group.last), b"ENTRIESREAD", &read],
                )?;
            }
        }
        Ok(())
    }

    fn command(&mut self, verb: &str, args: &[&[u8]]) -> Flow {
        self.steps.command(self.out, verb, args)
    }
}
