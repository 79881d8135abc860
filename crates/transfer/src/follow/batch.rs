//! Turns commands of the replication stream into the next transaction, and reports each to the tracker.

use std::collections::BTreeSet;

use kvorum_base::name::{key_of, name_of, parts_of};
use kvorum_kv::limits::KEY_BYTES_MAX;
use kvorum_rdb::{Kind, Part, open_payload, read_value};
use kvorum_resp::ArgsBuf;

use super::field_expiry::FieldExpiries;
use super::scope::Scope;
use super::stale::Tracker;
use crate::error::{Error, Result, failed};
use crate::file::known_database;
use crate::logged::{self, is};
use crate::progress::notice;
use crate::report::{Named, name_in};
use crate::store::parsed;
use crate::streams::{Argv, args_from};
use crate::target::is_too_long;
use crate::transaction::{Boundary, Transaction};

/// At most this many keys that cannot be copied get a warning. The comparison at the end names all.
const NAMED_MAX: usize = 100;

/// Replication progress: the index of a source server, and its new offset and selected database.
pub(super) type Advance = (usize, (u64, u64));

#[derive(Default)]
pub(super) struct Batch {
    pub(super) scope: Scope,
    /// True if the last command of the stream has concerned a followed key.
    is_concerned: bool,
    pub(super) transaction: Transaction,
    /// The points at which the transaction may be split. One follows each command or MULTI block of the
    /// source, and each key that was copied again.
    pub(super) cuts: Vec<(Boundary, Option<Advance>)>,
    pub(super) tracker: Tracker,
    /// FUNCTION and FT.* commands, which cannot be part of a transaction. They are idempotent, and run just
    /// before the batch's transaction.
    pub(super) definitions: Vec<Argv>,
    /// For each command that has keys: the index of its reply, its keys, and whether it is a repair, which
    /// overwrites a key with a value just read from the source.
    commands: Vec<(usize, Argv, bool)>,
    /// The keys that may differ from the source, and that the importer has given up copying again.
    abandoned: BTreeSet<Vec<u8>>,
    /// True if a key that cannot be copied again is abandoned. Otherwise it is `unrepaired`.
    may_abandon: bool,
    /// The keys that stop the import, each with its reason.
    pub(super) unrepaired: Named,
}

impl Batch {
    pub(super) fn new(scope: Scope, tracker: Tracker, may_abandon: bool) -> Self {
        Self {
            scope,
            tracker,
            may_abandon,
            ..Self::default()
        }
    }

    /// Adds a command of the stream. `is_of_cluster` is true if its server is one primary of a Redis Cluster.
    /// Returns false if the command concerns no followed key.
    pub(super) fn add(
        &mut self,
        database: u64,
        command: &[&[u8]],
        is_of_cluster: bool,
    ) -> Result<bool> {
        self.is_concerned = self.scope.is_whole();
        match crate::indexes::replicated(command) {
            Some(command) if self.scope.is_whole() => self.define_index(command),
            Some(_) => {}
            None => {
                let database = self.scope.target_of(database).and_then(known_database);
                self.add_write(database, command, is_of_cluster)?;
            }
        }
        Ok(self.is_concerned)
    }

    fn define_index(&mut self, command: Argv) {
        // Drop any leftover index of this name first. A FLUSHALL drops the source's indexes, but its replay
        // inside a transaction leaves the cluster's in place.
        if let [verb, name, ..] = &command[..]
            && verb == b"FT.CREATE"
        {
            self.definitions.push(args_from(&[b"FT.DROPINDEX", name]));
        }
        self.definitions.push(command);
    }

    /// Adds any other command. `database` is that of the cluster, if the command's database is followed.
    fn add_write(
        &mut self,
        database: Option<u8>,
        command: &[&[u8]],
        is_of_cluster: bool,
    ) -> Result<()> {
        let is_whole = self.scope.is_whole();
        let name = || command[0].escape_ascii();
        let reload = || Err(Error::NeedsSnapshot(format!("the source ran {}", name())));
        match (command, database) {
            ([b"EVAL" | b"EVALSHA" | b"FCALL", ..], _) => {
                return Err(failed!(
                    "the source replicates scripts instead of their effects: upgrade it, or import without --follow"
                ));
            }
            ([b"SWAPDB" | b"SFLUSH" | b"TRIMSLOTS" | b"CLUSTER", ..], _) => return reload(),
            ([b"FLUSHALL" | b"FLUSHDB", ..], _) if is_of_cluster => return reload(),
            // The cluster's other keys must stay.
            ([b"FLUSHALL", ..], _) | ([b"FLUSHDB", ..], Some(_)) if !is_whole => return reload(),
            ([b"FLUSHALL", ..], _) | ([b"FLUSHDB", ..], Some(0)) => {
                self.transaction.add(0, &command[..1]);
                self.tracker.forget_stored();
            }
            ([b"FLUSHDB", ..], Some(database)) => {
                self.transaction.add(database, &command[..1]);
            }
            // An unknown command without arguments may change any key.
            ([_], Some(_)) => return reload(),
            // This changes no value. The final comparison names the keys that it protects.
            ([b"BLESS", ..], _) => {}
            ([b"FUNCTION", ..], _) if !is_whole => {}
            ([b"FUNCTION", verb, rest @ ..], _) => self.definitions.push(match rest {
                [.., source] if is(verb, &["LOAD"]) => {
                    args_from(&[b"FUNCTION", verb, b"REPLACE", source])
                }
                [payload, policy @ ..]
                    if is(verb, &["RESTORE"]) && !policy.iter().any(|arg| is(arg, &["FLUSH"])) =>
                {
                    args_from(&[b"FUNCTION", verb, payload, b"REPLACE"])
                }
                _ => args_from(command),
            }),
            // The database is not followed, or is above 15. Then the final comparison will report the key.
            // If the command moves or copies a key into another database, fetch the new key from the source.
            (_, None) => self.distrust(&Vec::from_iter(self.destination_of(command))),
            _ if !command[1..].iter().any(|arg| self.scope.has_key(arg)) => {}
            _ if is_too_long(command) => {
                return Err(Error::NeedsSnapshot(format!(
                    "an argument of {} exceeds kvorum's limit",
                    name()
                )));
            }
            (_, Some(database)) => match logged::sets_of(command) {
                Some(sets) => sets.iter().for_each(|set| self.write(database, set)),
                None => self.write(database, command),
            },
        }
        Ok(())
    }

    /// Replaces a possibly wrong key with the source's DUMP `payload`. Deletes the key if that is `None`.
    pub(super) fn refresh(&mut self, name: Vec<u8>, payload: Option<&[u8]>, expiry: Option<i64>) {
        if let Some(Err(why)) = payload.map(check_type) {
            return self.abandon(&name, &why.to_string());
        }
        let ((database, key), end) = (parts_of(&name), expiry.unwrap_or(0).to_string());
        let at = match payload {
            Some(payload) => self.transaction.add(
                database,
                &[
                    b"RESTORE",
                    key,
                    end.as_bytes(),
                    payload,
                    b"REPLACE",
                    b"ABSTTL",
                ],
            ),
            None => self.transaction.add(database, &[b"DEL", key]),
        };
        self.tracker.overwrite(&name, expiry);
        self.tracker
            .add_field_expiries(&name, payload.and_then(FieldExpiries::of_payload));
        self.commands.push((at, vec![name], true));
        self.allow_cut(None);
    }

    pub(super) fn allow_cut(&mut self, advance: Option<Advance>) {
        self.cuts.push((self.transaction.end(), advance));
    }

    /// Gives up repairing a key that may differ from the source. Unless that is allowed, the key stays stale,
    /// so that the next importer tries again.
    pub(super) fn abandon(&mut self, name: &[u8], why: &str) {
        let (database, key) = parts_of(name);
        let key = name_in(database.into(), key);
        if !self.may_abandon {
            self.tracker.mark_stale(name);
            return self.unrepaired.add(format!("{key}: {why}"));
        }
        self.tracker.overwrite(name, None);
        if self.abandoned.insert(name.to_vec()) && self.abandoned.len() <= NAMED_MAX {
            notice(&format!(
                "warning: the key {key} may differ from the source: {why}"
            ));
        }
    }

    /// Handles the commands that failed in the transaction just committed, and resets the batch for the next
    /// one. `now_ms` is a time after that commit.
    pub(super) fn settle(&mut self, failures: Vec<(usize, String)>, now_ms: i64) {
        self.tracker.settle(now_ms);
        self.transaction = Transaction::default();
        self.cuts.clear();
        let commands = std::mem::take(&mut self.commands);
        for (index, why) in failures {
            match commands
                .binary_search_by_key(&index, |command| command.0)
                .map(|at| &commands[at])
            {
                Ok((_, names, true)) => self.abandon(&names[0], &why),
                Ok((_, names, false)) => self.distrust(names),
                Err(_) => notice(&format!("warning: a command has failed: {why}")),
            }
        }
    }

    fn write(&mut self, database: u8, logged: &[&[u8]]) {
        match logged::translate(logged, 0) {
            Ok(requests) => (requests.iter()).for_each(|request| self.queue(database, request)),
            Err(_) => self.skip(database, logged),
        }
    }

    /// Leaves out a command that kvorum does not understand, and copies every key that it may change again.
    fn skip(&mut self, database: u8, command: &[&[u8]]) {
        let keys = logged::lacked(command).map_or(&command[1..], |lacked| lacked.keys);
        let keys = keys.iter().filter(|key| key.len() <= KEY_BYTES_MAX);
        let names = keys.map(|key| name_of(database, key).into_owned());
        self.distrust(&Vec::from_iter(names.chain(self.destination_of(command))));
    }

    fn queue(&mut self, database: u8, request: &ArgsBuf) {
        let (args, name) = (request.as_args(), |key: &[u8]| {
            name_of(database, key).into_owned()
        });
        let command = Vec::from_iter(args.iter());
        let Some(spec) = kvorum_kv::find(args)
            .ok()
            .filter(|spec| spec.is_of_shards() && spec.may_be_queued())
        else {
            return self.skip(database, &command);
        };
        let mut names = Vec::from_iter(kvorum_kv::keys_of(spec, args).map(name));
        names.extend(self.destination_of(&command));
        // A command that uses other keys, or numbers the databases as the source does, must not run here.
        if !names.iter().all(|name| self.scope.has_key(key_of(name)))
            || self.scope.pair.is_some() && destination(&command).is_some()
        {
            let written = (names.into_iter().enumerate()).filter(|(at, _)| !spec.is_source(*at));
            return self.distrust(&Vec::from_iter(written.map(|(_, name)| name)));
        }
        self.is_concerned = true;
        self.track(&command, &names);
        if names.iter().any(|name| self.abandoned.contains(name)) {
            self.distrust(&names);
        }
        // Forget the field TTLs of keys that cannot be repaired, or each expiry would start another repair.
        for name in names.iter().filter(|name| self.abandoned.contains(*name)) {
            self.tracker.forget_field_expiries(name);
        }
        self.commands
            .push((self.transaction.add(database, &command), names, false));
    }

    fn track(&mut self, command: &[&[u8]], names: &[Vec<u8>]) {
        let tracker = &mut self.tracker;
        match *command {
            [b"DEL" | b"UNLINK", ..] | [b"SET", _, _] => {
                return names.iter().for_each(|name| tracker.overwrite(name, None));
            }
            [b"SET", _, _, b"PXAT", end] => {
                return tracker.overwrite(&names[0], parsed(end));
            }
            [b"RESTORE", _, end, payload, ..] => {
                tracker.overwrite(&names[0], parsed(end).filter(|end| *end != 0));
                return tracker.add_field_expiries(&names[0], FieldExpiries::of_payload(payload));
            }
            [b"HDEL", ..] => tracker.expose(names, false),
            // These commands overwrite fields without reading them. So a field that expires too early in the
            // cluster matters only if the key itself has a TTL: emptying the hash would lose that TTL.
            [b"HSET" | b"HMSET", ..] | [b"HSETEX", _, b"PXAT" | b"FIELDS", ..] => {
                tracker.expose(names, tracker.expiry(&names[0]).is_some());
            }
            _ => tracker.expose(names, true),
        }
        match (command, names) {
            ([b"PEXPIREAT", _, end], [name]) => tracker.set_expiry(name, parsed(end)),
            ([b"PERSIST", _], [name]) => tracker.set_expiry(name, None),
            ([b"RENAME" | b"RENAMENX" | b"COPY" | b"MOVE", ..], [from, .., to]) => {
                tracker.set_expiry(to, tracker.expiry(from));
                tracker.add_field_expiries(to, tracker.field_expiries(from));
            }
            ([b"HSETEX", _, b"PXAT", end, ..] | [b"HPEXPIREAT", _, end, ..], [name]) => {
                tracker.add_field_expiries(name, parsed(end).map(FieldExpiries::at));
            }
            // Copy these keys from the source again, since the replayed result may differ: SORT reads other
            // keys, which may have expired, and PFCOUNT caches its count in the value only in Redis.
            ([b"SORT" | b"PFCOUNT", ..], _) => self.distrust(names),
            _ if has_capped_rate(command) => self.distrust(names),
            _ => {}
        }
    }

    fn distrust(&mut self, names: &[Vec<u8>]) {
        for name in names {
            if self.scope.has_key(key_of(name)) && !self.abandoned.contains(name) {
                self.is_concerned = true;
                self.tracker.mark_stale(name);
            }
        }
    }

    fn destination_of(&self, command: &[&[u8]]) -> Option<Vec<u8>> {
        destination(command).and_then(|(database, key)| self.scope.name_of(database, key))
    }
}

/// Fails if a DUMP payload has a type that kvorum lacks.
fn check_type(payload: &[u8]) -> Result<()> {
    let (encoding, value) = open_payload(payload)?;
    match encoding.kind() {
        None | Some(Kind::Set) => read_value(value, &encoding, |part| match part {
            Part::Foreign(name) => Err(failed!("kvorum lacks the type {name}")),
            _ => Ok(()),
        }),
        Some(_) => Ok(()),
    }
}

/// Returns true if a command asks for a Bloom filter with an error rate over 0.25. kvorum lowers such a rate,
/// as newer versions of RedisBloom do, while older ones keep it.
fn has_capped_rate(command: &[&[u8]]) -> bool {
    let rate = match command {
        [b"BF.RESERVE", _, rate, ..] => Some(*rate),
        [b"BF.INSERT", _, options @ ..] => (options.windows(2))
            .take_while(|pair| !is(pair[0], &["ITEMS"]))
            .find(|pair| is(pair[0], &["ERROR"]))
            .map(|pair| pair[1]),
        _ => None,
    };
    rate.and_then(parsed::<f64>).is_some_and(|rate| rate > 0.25)
}

/// Returns the database that MOVE or COPY names explicitly, and the key that it creates there.
fn destination<'a>(command: &[&'a [u8]]) -> Option<(u64, &'a [u8])> {
    let (key, database) = match *command {
        [b"MOVE", key, database, ..] => (key, database),
        [b"COPY", _, key, ref options @ ..] => (
            key,
            options.windows(2).rfind(|pair| is(pair[0], &["DB"]))?[1],
        ),
        _ => return None,
    };
    Some((parsed(database)?, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the keys that must be copied again after these commands have committed at the time 5000.
    fn stale_after(lines: &str) -> String {
        let mut batch = Batch::default();
        for line in lines.split("; ") {
            let command = Vec::from_iter(line.split(' ').map(str::as_bytes));
            batch.add(0, &command, false).expect(line);
        }
        batch.settle(Vec::new(), 5000);
        let names = batch.tracker.stale().iter().map(|name| parts_of(name));
        Vec::from_iter(names.map(|(database, key)| name_in(database.into(), key))).join(", ")
    }

    #[test]
    fn keys_are_stale_that_build_on_an_expired_value() {
        for (lines, wanted) in [
            ("INCR a; PEXPIREAT a 100", ""),
            ("SET a 1 PXAT 9000; INCR a; PERSIST a", ""),
            ("SET a 1 NX PXAT 100; INCR a; PEXPIREAT a 9000", "a"),
            ("SET a 1 PXAT 100; INCR a; MSET a 2 b 2; INCR a", ""),
            ("MSETEX 2 a 1 b 1 PXAT 100; SET b 2 KEEPTTL", "b"),
            (
                "SADD a 1; PEXPIREAT a 100; SUNIONSTORE b a; DEL a; SMOVE b c 1",
                "b, c",
            ),
            ("SET a 1 PXAT 100; MOVE a 2", "a, a (database 2)"),
            ("TS.ADD a 1 1", "a"),
            ("LMOVEM a b LEFT RIGHT; SMOVE b c 1", "a, b, c"),
            ("ZMOVE a b MIN", "a, b"),
            ("BITROAROP AND a b c", "a"),
            ("BLESS SET a NO-EVICT", ""),
            ("MOVE a 2 REPLACE", "2, REPLACE, a, a (database 2)"),
            ("UNHEARD a b c", "a, b, c"),
            ("SET a b PXAT 9000 UNHEARD", "9000, PXAT, UNHEARD, a, b"),
            ("JSON.SET a $ 1", ""),
            ("BF.RESERVE a 0.25 9; BF.RESERVE b 0.3 9", "b"),
            (
                "BF.INSERT a ITEMS ERROR 0.5; BF.INSERT b ERROR 0.5 ITEMS x",
                "b",
            ),
            ("HPEXPIREAT h 100 FIELDS 1 f; HPERSIST h FIELDS 1 f", "h"),
            ("HPEXPIREAT h 9000 FIELDS 1 f; HPERSIST h FIELDS 1 f", ""),
            ("HSETEX h PXAT 100 FIELDS 1 f 1; HSET h g 1; HDEL h f", ""),
            ("HSETEX h PXAT 100 FIELDS 1 f 1; PEXPIREAT h 9000", "h"),
            ("HSETEX h PXAT 100 FIELDS 1 f 1; HINCRBY h f 1", "h"),
            ("HSETEX h PXAT 100 FIELDS 1 f 1; DEL h; HINCRBY h f 1", ""),
        ] {
            assert_eq!(stale_after(lines), wanted, "{lines}");
        }
    }

    #[test]
    fn only_commands_on_followed_keys_are_applied() {
        let scope = Scope {
            pattern: Some("app:*".into()),
            pair: Some((1, 4)),
        };
        // Each case has the source's database, a command, whether it is applied, and the stale key.
        for (database, line, is_applied, stale) in [
            (1, "INCR app:n", true, None),
            (1, "MSET other 1 app:n 2", true, None),
            (1, "SET other app:n", false, None),
            (0, "INCR app:n", false, None),
            (4, "FLUSHDB", false, None),
            (1, "FUNCTION FLUSH", false, None),
            (1, "FT.DROPINDEX app:i", false, None),
            (1, "RENAME other app:n", false, Some("app:n")),
            (1, "SUNIONSTORE other app:n", false, None),
            (1, "COPY app:n other", false, None),
            (1, "SUNIONSTORE app:n other", false, Some("app:n")),
            (1, "SMOVE app:n other m", false, Some("app:n")),
            (1, "DEL other app:n", false, Some("app:n")),
            (1, "MOVE app:n 4", false, Some("app:n")),
            (0, "COPY other app:n DB 1", false, Some("app:n")),
            (1, "ZMOVE other app:n MIN", false, Some("app:n")),
        ] {
            let mut batch = Batch::new(scope.clone(), Tracker::default(), false);
            let command = Vec::from_iter(line.split(' ').map(str::as_bytes));
            let is_concerned = batch.add(database, &command, false).expect(line);
            let stale =
                BTreeSet::from_iter(stale.map(|key| name_of(4, key.as_bytes()).into_owned()));
            assert_eq!(is_concerned, is_applied || !stale.is_empty(), "{line}");
            assert_eq!(batch.commands.len(), usize::from(is_applied), "{line}");
            assert_eq!(
                (batch.tracker.stale(), batch.definitions.len()),
                (&stale, 0),
                "{line}"
            );
        }
    }

    #[test]
    fn a_key_stays_stale_if_the_cluster_refuses_its_copy() {
        let (mut batch, name) = (Batch::default(), name_of(0, b"k").into_owned());
        batch.refresh(name.clone(), Some(b"\0\x01v\x51\0\0\0\0\0\0\0\0\0"), None);
        assert!(batch.unrepaired.is_empty());
        let index = batch.commands[0].0;
        batch.settle(vec![(index, "ERR Bad data format".into())], 5000);
        assert_eq!(
            batch.unrepaired.first().expect("a key"),
            "k: ERR Bad data format"
        );
        assert_eq!(batch.tracker.changes(5000), [vec![name], vec![]]);
    }

    #[test]
    fn expired_fields_do_not_make_an_abandoned_hash_stale() {
        let mut batch = Batch::new(Scope::default(), Tracker::default(), true);
        batch.abandon(&name_of(0, b"h"), "it is too large");
        for line in ["HPEXPIREAT h 100 FIELDS 1 f", "HPEXPIREAT h 200 FIELDS 1 g"] {
            let command = Vec::from_iter(line.split(' ').map(str::as_bytes));
            batch.add(0, &command, false).expect(line);
        }
        batch.settle(Vec::new(), 5000);
        assert!(batch.tracker.stale().is_empty());
    }
}
