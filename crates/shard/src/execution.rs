//! Executes one command of an entry, checking slot ownership, locks and the work limit.
//!
//! Nothing here knows a client, so it runs on any thread. The caller passes the results on.

use kvorum_base::Slot;
use kvorum_base::name::database_of;
use kvorum_base::receipt::{Question, ReceiptId};
use kvorum_kv::batch::Marker;
use kvorum_kv::loans::LockedAt;
use kvorum_kv::ranges::moves_boundary;
use kvorum_kv::{
    Command, Keys, KeysOf, Keyspace, Reach, Terms, WARM_KEYS_MAX, standby, warm_bytes,
};

use crate::batch::OpenBatch;
use crate::bugs;
use crate::executed::{Executed, NotServed};
use crate::format::entry::Commands;
use crate::format::eviction::{Victims, is_eviction};
use crate::format::loans::{command_in, is_step};
use crate::format::subscribers::{is_of_patterns, is_subscriber_counts, read_subscriber_counts};
use crate::moves::{Moves, Whereabouts};
use crate::steps::{apply_step, may_meet_lock, run_as_step, run_for_draft};

/// How many bytes of a log entry are prefetched before small commands are decoded. A command's position
/// depends on the previous one's length, so without prefetching the cache misses could not overlap.
const WARM_BYTES: usize = 128 * WARM_KEYS_MAX;

/// The size of the largest command whose keys are prefetched.
const WARMED_BYTES_MAX: usize = 64 << 10;

/// One decoded command of a log entry.
#[derive(Default)]
pub struct Logged<'a> {
    /// The id under which replicas keep the reply, so that the sender can fetch it after a failover.
    pub id: Option<ReceiptId>,
    /// The encoded command, without the prefix that holds `id`.
    pub bytes: &'a [u8],
    /// The client's command in `bytes`; `None` for an internal command.
    pub command: Option<Command<'a>>,
}

/// Executes the commands of one entry. Holds the context that they need beside the keyspace.
pub struct Runner<'a> {
    /// The term and index of the entry.
    pub at: LockedAt,
    /// The state of the shard's slot moves at this point in the log.
    pub moves: &'a Moves,
    /// The most work units for one command. A command that needs more ends as [`Executed::Long`].
    pub timeout_units: u64,
    /// The batch that the next command belongs to, if any.
    pub batch: &'a mut Option<OpenBatch>,
}

impl<'a> Logged<'a> {
    #[inline]
    pub fn decode(&mut self, logged: &'a [u8]) {
        (self.id, self.bytes) = ReceiptId::split(logged);
        match (&mut self.command, command_in(self.bytes)) {
            (Some(command), Some(bytes)) => command.decode_again(bytes),
            (command, bytes) => *command = bytes.map(Command::decode),
        }
    }
}

impl Runner<'_> {
    /// Checks and runs one command. If it [needs no rollback](Executed::Plain), the caller runs it instead.
    #[inline(always)]
    pub fn execute(
        &mut self,
        keyspace: &mut Keyspace,
        logged: &Logged<'_>,
        is_awaited: bool,
    ) -> Executed {
        keyspace.leave_mark();
        let Some(command) = &logged.command else {
            return match Marker::read(logged.bytes) {
                Some(marker) => self.follow(marker, keyspace, logged),
                None => self.execute_internal(keyspace, logged.bytes),
            };
        };
        if self.batch.is_some() {
            return self.execute_member(keyspace, logged.bytes, command, is_awaited);
        }
        if self.is_late(keyspace, logged) {
            return Executed::TooLate;
        }
        if moves_boundary(command.spec()) {
            keyspace.table_mut().set_leaving(self.moves.leaving());
        }
        let terms = match self.terms_of(keyspace, logged.bytes, command, self.moves.has_sealed) {
            Ok(terms) => Terms {
                is_awaited,
                ..terms
            },
            Err(refusal) => return refusal,
        };
        if terms.reach.is_none() && terms.pace.is_none() {
            return Executed::Plain;
        }
        match run_as_step(keyspace, logged.bytes, command, terms, logged.id.is_some()) {
            ran if ran.is_long() => Executed::Long,
            ran => Executed::Ran(ran),
        }
    }

    #[inline]
    fn is_late(&self, keyspace: &Keyspace, logged: &Logged<'_>) -> bool {
        logged.id.is_some_and(|id| id.term != self.at.0)
            && !keyspace.has_planted(bugs::WRITE_OUTLIVES_TERM)
    }

    /// Returns the terms under which a command runs if nobody awaits it, or why it must not run here.
    #[inline(always)]
    fn terms_of(
        &self,
        keyspace: &Keyspace,
        logged: &[u8],
        command: &Command<'_>,
        checks_slots: bool,
    ) -> Result<Terms, Executed> {
        if keyspace.is_closed() && standby::is_refused(command.spec(), command.keys().next()) {
            return Err(Executed::Closed);
        }
        let reach = if is_step(logged) {
            Reach::Cluster
        } else {
            Reach::Shard
        };
        if (checks_slots || keyspace.ranges().ordered() != 0)
            && let Some(refusal) = refusal_of(self.moves, keyspace, command, reach)
            && !keyspace.has_planted(bugs::WRITE_AFTER_SEALED)
        {
            return Err(Executed::NotServed(refusal));
        }
        Ok(Terms {
            reach: (reach == Reach::Cluster || may_meet_lock(keyspace, command)).then_some(reach),
            pace: command.pace(keyspace, self.timeout_units),
            is_awaited: false,
        })
    }

    fn execute_member(
        &mut self,
        keyspace: &mut Keyspace,
        logged: &[u8],
        command: &Command<'_>,
        is_awaited: bool,
    ) -> Executed {
        let batch = self.batch.as_ref().expect("an open batch");
        let checks_slots = batch.checks_slots || self.moves.has_sealed;
        let terms = (batch.has_turn(keyspace))
            .then(|| self.terms_of(keyspace, logged, command, checks_slots));
        let batch = self.batch.as_mut().expect("an open batch");
        match terms {
            Some(Ok(terms)) if batch.run(keyspace, command, terms, is_awaited) => {}
            Some(Ok(_)) => return Executed::Long,
            Some(Err(_)) | None => batch.stop(keyspace),
        }
        Executed::InBatch
    }

    fn follow(&mut self, marker: Marker, keyspace: &Keyspace, logged: &Logged<'_>) -> Executed {
        match (marker, &mut *self.batch) {
            (Marker::Begin, None) => {
                let is_late = self.is_late(keyspace, logged);
                *self.batch = Some(OpenBatch::new(keyspace, logged.id, is_late));
            }
            (Marker::Run(members), Some(batch)) => batch.begin_run(members),
            (Marker::Stop, Some(batch)) => batch.stop(keyspace),
            (Marker::Pop, Some(batch)) => batch.expect_pop(),
            (Marker::End, batch @ Some(_)) => {
                let answer = batch.take().and_then(OpenBatch::end);
                return answer.map_or(Executed::TooLate, |answer| Executed::Batch(answer.into()));
            }
            _ => panic!("{marker:?} is out of place in entry {}", self.at.1),
        }
        Executed::InBatch
    }

    /// Runs an internal command, which fetches a stored reply, evicts keys, counts subscribers or lends keys.
    fn execute_internal(&self, keyspace: &mut Keyspace, logged: &[u8]) -> Executed {
        if let Some(question) = Question::decode(logged) {
            Executed::ReceiptQuery(Box::new(question))
        } else if is_eviction(logged) {
            Executed::Evicted(apply_eviction(keyspace, logged))
        } else if is_subscriber_counts(logged) {
            apply_subscriber_counts(keyspace, logged);
            Executed::LoanStep
        } else {
            apply_step(keyspace, logged, self.at, self.timeout_units)
        }
    }

    /// Like [`Self::execute`], but also runs a command that needs no rollback. Buffers the reply if a client
    /// awaits it, or if replicas must keep it for a query after a failover.
    #[inline]
    pub(crate) fn execute_to_draft(
        &mut self,
        keyspace: &mut Keyspace,
        logged: &Logged<'_>,
        is_awaited: bool,
    ) -> Executed {
        let has_id = logged.id.is_some();
        match (self.execute(keyspace, logged, is_awaited), &logged.command) {
            (Executed::Plain, Some(command)) => {
                Executed::Ran(run_for_draft(keyspace, command, &[], is_awaited, has_id))
            }
            (executed, _) => executed,
        }
    }
}

/// Calls `each` with the commands in order, until it returns false. Prefetches their keys into the CPU cache
/// a few commands ahead.
#[inline]
pub fn each_logged(
    mut commands: Commands<'_>,
    keyspace: &mut Keyspace,
    mut each: impl FnMut(&mut Keyspace, &Logged<'_>) -> bool,
) {
    let mut group = Vec::with_capacity(WARM_KEYS_MAX);
    while !commands.rest().is_empty() {
        decode_group(&mut commands, &mut group);
        let mut warm = 0;
        for (at, logged) in group.iter().enumerate() {
            if at == warm {
                warm += warm_keys(keyspace, &group[at..]);
            }
            if !each(keyspace, logged) {
                return;
            }
        }
    }
}

#[inline]
fn decode_group<'a>(commands: &mut Commands<'a>, group: &mut Vec<Logged<'a>>) {
    let (rest, mut len) = (commands.rest(), 0);
    warm_bytes(&rest[..rest.len().min(WARM_BYTES)]);
    for logged in commands.take(WARM_KEYS_MAX) {
        if group.len() == len {
            group.push(Logged::default());
        }
        group[len].decode(logged);
        len += 1;
    }
    group.truncate(len);
}

/// Prefetches the first commands' keys into the CPU cache, and returns how many commands that covers. Skips a
/// burst, which does its own prefetching, and large commands, whose keys are slow to list.
#[inline]
fn warm_keys(keyspace: &Keyspace, group: &[Logged<'_>]) -> usize {
    let table = keyspace.table();
    let count = table.warm(group, |logged| match &logged.command {
        Some(command) if logged.bytes.len() <= WARMED_BYTES_MAX && !command.is_burst() => {
            command.keys()
        }
        _ => KeysOf::default(),
    });
    table.warm_slots();
    count
}

/// Returns a refusal if this shard does not serve the command's slots. Only this check at apply is decisive:
/// a slot may have moved away since the command was proposed, and a write acknowledged then would be lost.
#[inline]
fn refusal_of(
    moves: &Moves,
    keyspace: &Keyspace,
    command: &Command<'_>,
    reach: Reach,
) -> Option<NotServed> {
    let gone = match reach {
        Reach::Shard => command.slot_not_served(keyspace),
        // A cross-shard command may use other shards' keys. But an exactly-once session keeps its state in
        // the slot of the command's first key, so this shard must own that slot.
        Reach::Cluster if !matches!(command.spec().keys, Keys::Wrapped { .. }) => None,
        Reach::Cluster => command
            .keys()
            .next()
            .map(|name| keyspace.slot_of(name))
            .filter(|slot| !keyspace.served().contains(*slot)),
    };
    if let Some(slot) = gone {
        // Name no new owner if the database is range-partitioned: there, a key's range decides its shard.
        let is_ordered = command
            .keys()
            .any(|name| keyspace.ranges().is_ordered(database_of(name)));
        let whose = moves
            .whereabouts(slot)
            .filter(|_| !is_ordered)
            .map(|(_, whose)| whose);
        return Some(NotServed { slot, whose });
    }
    // A command on all keys, such as FLUSHALL, would miss the keys of slots that are being handed over.
    let misses = command.keys().next().is_none() && command.changes_all() && moves.is_sealing();
    misses.then_some(NotServed {
        slot: Slot::default(),
        whose: Some(Whereabouts::Moving),
    })
}

fn apply_subscriber_counts(keyspace: &mut Keyspace, logged: &[u8]) {
    let counts =
        read_subscriber_counts(logged).unwrap_or_else(|error| panic!("logged counts: {error}"));
    if is_of_patterns(logged) {
        let patterns = counts
            .iter()
            .map(|(name, count)| (name.to_vec(), count.reached));
        return keyspace.set_patterns(patterns.collect());
    }
    for (channel, count) in counts {
        keyspace.set_subscribers(channel, count);
    }
}

/// Applies an eviction command. Returns the number of keys removed.
fn apply_eviction(keyspace: &mut Keyspace, logged: &[u8]) -> u64 {
    let victims = Victims::read(logged).unwrap_or_else(|error| panic!("logged victims: {error}"));
    if keyspace.catalog().version() > victims.catalog_version || keyspace.is_standby() {
        return 0;
    }
    let evict = |keys: &[(&[u8], u64)]| {
        keyspace.table().warm(keys, |(name, _)| [*name]);
        keys.iter()
            .filter(|(name, version)| keyspace.evict(name, *version))
            .count() as u64
    };
    victims.keys.chunks(WARM_KEYS_MAX).map(evict).sum()
}

#[cfg(test)]
mod tests {
    use kvorum_kv::catalog::{CLOSED_ROW, Rows};
    use kvorum_resp::ArgsBuf;

    use super::*;
    use crate::format::loans::{LoanStep, put_step};

    #[test]
    fn a_member_that_finds_keys_is_a_step() {
        let mut step = Vec::new();
        put_step(&mut step, &LoanStep::Run(None, Vec::new(), b""));
        assert_eq!(step, kvorum_kv::batch::FINDS_KEYS);
    }

    #[test]
    fn a_write_that_was_admitted_before_the_shard_closed_is_refused_in_the_log() {
        let is_refused = |level, line: &str| {
            let (mut keyspace, mut bytes) = (Keyspace::new([0; 16]), Vec::new());
            keyspace.raise_level(level);
            keyspace.revise_catalog(&Rows::from([(CLOSED_ROW.into(), "1".into())]));
            let args: ArgsBuf = line.split(' ').collect();
            let spec = kvorum_kv::find(args.as_args()).unwrap();
            kvorum_kv::resolve(spec, args.as_args(), &mut bytes).unwrap();
            let mut logged = Logged::default();
            logged.decode(&bytes);
            let mut runner = Runner {
                batch: &mut None,
                at: LockedAt::default(),
                moves: &Moves::default(),
                timeout_units: u64::MAX,
            };
            matches!(
                runner.execute(&mut keyspace, &logged, false),
                Executed::Closed
            )
        };
        for line in [
            "SET a 1",
            "EVAL return 0",
            "FLUSHALL",
            "KVORUM.SLOTS FLUSH 0 9",
            "KVORUM.EXEC 0 1 2 DEL a",
        ] {
            assert!(is_refused(4, line) && !is_refused(3, line), "{line}");
        }
        let own = format!("KVORUM.EXEC 1 {}}} 0 1 2 DEL a", standby::OWN_PREFIX);
        assert!(!is_refused(4, &own) && !is_refused(4, "KVORUM.VIEW DROP v"));
    }
}
