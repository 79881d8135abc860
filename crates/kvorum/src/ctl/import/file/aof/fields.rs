//! Deadlines of the fields of hashes during a replay.
//!
//! kvorum has none, but the import must know which fields have ended. A deadline is kept in the hash itself,
//! as the value of a *shadow* field, so it follows the key through RENAME, COPY and DEL.

use kvorum_resp::answer::Elements;

use super::changes::is;
use super::replay::{Life, MALFORMED, Replay};
use crate::ctl::import::file::FIELD_ENDS;
use crate::ctl::import::file::builder::text;
use crate::ctl::import::report::{Report, name_in};
use crate::ctl::import::source::now_ms;
use crate::ctl::import::store::{each_page, parsed, scanned};

const SHADOW: &[u8] = b"\xff\0kvorum-import: the deadline of\0";

pub(super) fn shadow_of(field: &[u8]) -> Vec<u8> {
    [SHADOW, field].concat()
}

impl Replay {
    /// Runs a command on a hash. Servers log all ways to set a deadline as HPEXPIREAT or HSETEX.
    pub(super) fn change_hash(&mut self, words: &[&[u8]]) -> Result<(), String> {
        let (key, rest) = (words[1], &words[2..]);
        match words[0] {
            b"HSET" | b"HMSET" => self.set_fields(key, rest, Life::Endless),
            b"HSETEX" => split(rest, 2)
                .and_then(|(options, pairs)| self.set_fields(key, &pairs, Life::of(&options)?)),
            b"HDEL" => self.delete_fields(key, rest),
            b"HGETDEL" => self.delete_fields(key, &split(rest, 1)?.1),
            b"HPERSIST" => split(rest, 1)?
                .1
                .iter()
                .try_for_each(|field| self.set_life(key, field, Life::Endless)),
            b"HPEXPIREAT" => {
                let (options, fields) = split(rest, 1)?;
                fields
                    .iter()
                    .try_for_each(|field| self.maybe_end(key, field, &options))
            }
            _ => self.run(words),
        }
    }

    /// Removes the shadows and the fields that have ended from the selected database. Reports the hashes that
    /// lose deadlines, as keys of `database`.
    pub(super) fn settle_fields(
        &mut self,
        database: u64,
        pattern: &[u8],
        report: &mut Report,
    ) -> Result<(), String> {
        if !self.has_field_ends {
            return Ok(());
        }
        each_page(self, pattern, |replay, keys| {
            for key in keys {
                if replay.settle(&key)? {
                    report.hashes_with_ends += 1;
                    report.leave_out(FIELD_ENDS, name_in(database, &key));
                }
            }
            Ok(())
        })
    }

    /// Tells whether a field had a deadline that is still to come.
    fn settle(&mut self, key: &[u8]) -> Result<bool, String> {
        let (mut cursor, mut has_ends, shadows) = (0, false, shadow_of(b"*"));
        while let Some((next, pairs)) =
            scanned(&self.reply(&[b"HSCAN", key, &text(&cursor), b"MATCH", &shadows]))
        {
            for pair in pairs.chunks_exact(2) {
                self.run(&[b"HDEL", key, &pair[0]])?;
                match parsed(&pair[1]) < Some(now_ms()) {
                    true => self.run(&[b"HDEL", key, &pair[0][SHADOW.len()..]])?,
                    false => has_ends = true,
                }
            }
            if next == 0 {
                break;
            }
            cursor = next;
        }
        Ok(has_ends)
    }

    fn set_fields(&mut self, key: &[u8], pairs: &[&[u8]], life: Life) -> Result<(), String> {
        self.run(&[&[b"HSET", key], pairs].concat())?;
        pairs
            .iter()
            .step_by(2)
            .try_for_each(|field| self.set_life(key, field, life))
    }

    fn delete_fields(&mut self, key: &[u8], fields: &[&[u8]]) -> Result<(), String> {
        self.run(&[&[b"HDEL", key], fields].concat())?;
        fields
            .iter()
            .try_for_each(|field| self.set_life(key, field, Life::Endless))
    }

    /// The command is logged if it changed any of its fields, so its condition is tested for each.
    fn maybe_end(&mut self, key: &[u8], field: &[u8], options: &[&[u8]]) -> Result<(), String> {
        let end: i64 = options
            .first()
            .and_then(|time| parsed(time))
            .ok_or(MALFORMED)?;
        let old = self.reply(&[b"HGET", key, &shadow_of(field)]);
        let old: Option<i64> = Elements::new(&old).text().and_then(parsed);
        let holds = |condition: &&[u8]| match &condition.to_ascii_uppercase()[..] {
            b"NX" => old.is_none(),
            b"XX" => old.is_some(),
            b"GT" => old.is_some_and(|old| end > old),
            b"LT" => old.is_none_or(|old| end < old),
            _ => true,
        };
        match options.iter().all(holds) && self.reply(&[b"HEXISTS", key, field]) == b":1\r\n" {
            true => self.set_life(key, field, Life::Until(end)),
            false => Ok(()),
        }
    }

    fn set_life(&mut self, key: &[u8], field: &[u8], life: Life) -> Result<(), String> {
        match life {
            Life::Until(end) => {
                self.has_field_ends = true;
                self.run(&[b"HSET", key, &shadow_of(field), &text(&end)])
            }
            Life::Endless if self.has_field_ends => self.run(&[b"HDEL", key, &shadow_of(field)]),
            Life::Endless | Life::Kept => Ok(()),
        }
    }
}

type Arguments<'a> = Vec<&'a [u8]>;

/// The options around `FIELDS count ...`, and the fields in it, with `width` words for each.
fn split<'a>(words: &[&'a [u8]], width: usize) -> Result<(Arguments<'a>, Arguments<'a>), String> {
    let at = words
        .iter()
        .position(|word| is(word, &["FIELDS"]))
        .ok_or(MALFORMED)?;
    let count: usize = words
        .get(at + 1)
        .and_then(|count| parsed(count))
        .ok_or(MALFORMED)?;
    let (fields, behind) = words[at + 2..]
        .split_at_checked(count.saturating_mul(width))
        .ok_or(MALFORMED)?;
    Ok(([&words[..at], behind].concat(), fields.to_vec()))
}
