//! The commands that turn one version of a list into another.
//!
//! At the ends they trim and push. No command removes or inserts by index, so in the middle LSET first writes
//! a *marker*, which LREM or LINSERT then finds. A marker has the view's random name, which no client knew
//! when it wrote the list.

use std::ops::Range;

use kvorum_keyspace::collection::{Row, Splice, splices_within};

use crate::types::changes::{Changes, Flow, Steps, Stop, Versions, digits};

/// The most LINSERTs that a list's diff emits at one index, since each searches the list. For more, it trims
/// the list's head or tail and pushes those elements again.
const INSERTS_MAX: u64 = 64;
/// The most list elements compared per changed range. It is small, since the diff is recomputed for each page
/// of generated commands.
const COMPARED_MAX: usize = 1024;
/// The longest list that is searched for a shift (pushes at one end and pops at the other).
const SHIFTED_LEN_MAX: u64 = 1024;
/// How many alignments of the old and the new list the diff tries, to detect pushes and pops at the ends.
const SHIFT_TRIES: usize = 4;

struct Edit<'a, 'c> {
    old: Row<'a>,
    new: Row<'a>,
    steps: &'a mut Steps,
    out: &'a mut Changes<'c>,
    /// How many elements the diff has so far marked for removal, by overwriting them with a placeholder. The
    /// placeholders are removed only at the end, so until then they shift all later indexes.
    marked: u64,
}

pub(super) fn changes(versions: Versions<'_>, steps: &mut Steps, out: &mut Changes<'_>) -> Flow {
    let Versions { old, new } = versions;
    let (old, new) = (old.row(), new.row());
    let mut all = Vec::from(splices_within(old, new, COMPARED_MAX));
    if !old.is_empty() && all.first().is_some_and(|first| first.removed == old.len()) {
        all = shifted(old, new).ok_or(Stop::Rewrite)?.into();
    }
    let mut edit = Edit {
        old,
        new,
        steps,
        out,
        marked: 0,
    };
    // How many elements the earlier splices have removed and added, to convert new indexes to old ones.
    let mut passed = (0, 0);
    for Splice {
        index,
        removed,
        added,
    } in all
    {
        let (old_index, behind) = (index + passed.0 - passed.1, new.len() - index - added);
        let is_costly =
            added > removed + INSERTS_MAX || removed.abs_diff(added) > behind.min(index);
        if removed == added {
            edit.overwrite(old_index, index..index + added)?;
        } else if is_costly && index < behind && passed == (0, 0) {
            edit.replace_head(index + removed, index + added)?;
        } else if added > removed + INSERTS_MAX || removed.abs_diff(added) > behind {
            edit.replace_tail(old_index, index)?;
            break;
        } else {
            let common = index + removed.min(added);
            edit.overwrite(old_index, index..common)?;
            edit.mark(common..index + removed)?;
            edit.insert(common..index + added)?;
        }
        passed = (passed.0 + removed, passed.1 + added);
    }
    if edit.marked > 0 {
        edit.command("LREM", &[&digits(edit.marked), &edit.marker("removed")])?;
    }
    Ok(())
}

/// Diffs a short list that got pushes at one end and pops at the other. That changes every leaf of the list's
/// tree, so the usual diff would find nothing in common.
fn shifted(old: Row<'_>, new: Row<'_>) -> Option<[Splice; 2]> {
    let overlap = |one: Row<'_>, other: Row<'_>| {
        let first = other.get(0).filter(|_| one.len() <= SHIFTED_LEN_MAX)?;
        let starts = (0..)
            .zip(one.iter())
            .filter(|(_, element)| *element == first);
        starts.take(SHIFT_TRIES).find_map(|(start, _)| {
            let mut pairs = one.range(start, u64::MAX).zip(other.iter());
            let len = (one.len() - start).min(other.len());
            pairs
                .all(|(one, other)| one == other)
                .then_some((start, len))
        })
    };
    let (removed, added, kept) = (overlap(old, new).map(|(start, len)| (start, 0, len)))
        .or_else(|| overlap(new, old).map(|(start, len)| (0, start, len)))?;
    let tail = Splice {
        index: added + kept,
        removed: old.len() - removed - kept,
        added: new.len() - added - kept,
    };
    Some([
        Splice {
            index: 0,
            removed,
            added,
        },
        tail,
    ])
}

impl Edit<'_, '_> {
    fn replace_head(&mut self, removed: u64, added: u64) -> Flow {
        if removed > 0 {
            self.command("LTRIM", &[&digits(removed), b"-1"])?;
        }
        self.steps.run(|(done, _)| {
            while let Some(one) = self.new.get(added.saturating_sub(*done).wrapping_sub(1)) {
                self.out.visit()?;
                self.out.element("LPUSH", &[&one.value.bytes()]);
                *done += 1;
            }
            Ok(())
        })
    }

    fn replace_tail(&mut self, old_index: u64, index: u64) -> Flow {
        if old_index < self.old.len() {
            self.command("LTRIM", &[b"0", &digits(index + self.marked - 1)])?;
        }
        self.each(index..self.new.len(), |out, _, value| {
            out.element("RPUSH", &[value]);
        })
    }

    fn overwrite(&mut self, old_index: u64, indexes: Range<u64>) -> Flow {
        let (old, marked, start) = (self.old, self.marked, indexes.start);
        self.each(indexes, |out, index, value| {
            let before = old.get(old_index + (index - start));
            if before.is_none_or(|before| *before.value.bytes() != *value) {
                out.command("LSET", &[&digits(index + marked), value]);
            }
        })
    }

    fn mark(&mut self, indexes: Range<u64>) -> Flow {
        let (marker, count) = (self.marker("removed"), indexes.end - indexes.start);
        self.steps.run(|(done, _)| {
            while *done < count {
                self.out.visit()?;
                self.out.command(
                    "LSET",
                    &[&digits(indexes.start + self.marked + *done), &marker],
                );
                *done += 1;
            }
            Ok(())
        })?;
        self.marked += count;
        Ok(())
    }

    fn insert(&mut self, indexes: Range<u64>) -> Flow {
        let Some(pivot) = self.new.get(indexes.end).filter(|_| !indexes.is_empty()) else {
            return Ok(());
        };
        let marker = self.marker("pivot");
        self.command("LSET", &[&digits(indexes.start + self.marked), &marker])?;
        self.each(indexes.clone(), |out, _, value| {
            out.command("LINSERT", &[b"BEFORE", &marker, value]);
        })?;
        self.command(
            "LSET",
            &[&digits(indexes.end + self.marked), &pivot.value.bytes()],
        )
    }

    /// Runs a stage of the diff that calls `put` for the new list's elements at `indexes`.
    fn each(&mut self, indexes: Range<u64>, put: impl Fn(&mut Changes<'_>, u64, &[u8])) -> Flow {
        self.steps.run(|(done, _)| {
            for one in self
                .new
                .range(indexes.start.saturating_add(*done), indexes.end)
            {
                self.out.visit()?;
                put(self.out, indexes.start + *done, &one.value.bytes());
                *done += 1;
            }
            Ok(())
        })
    }

    fn command(&mut self, verb: &str, args: &[&[u8]]) -> Flow {
        self.steps.command(self.out, verb, args)
    }

    fn marker(&self, purpose: &str) -> Vec<u8> {
        [b"kvorum:", purpose.as_bytes(), b":", &self.out.view.name].concat()
    }
}
