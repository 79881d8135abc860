//! Remote keys: a large value stays at its lender, and the commands of any request go there.
//!
//! A script shows its commands only while it runs, so a request goes in *rounds*. Each round is an ordinary
//! loan with a [trial](super::trial):
//!
//! 1. The lender locks the keys, and tries the commands that the last run wanted. At first there may be none.
//! 2. The home runs the request with those replies ([`crate::keyspace::step`]). If a command was not tried, the run is
//!    taken back, and gives the commands for the next round.
//! 3. Otherwise the run confirms, for each key, the commands up to the last write that it used. The lender
//!    runs these for good at the return.
//!
//! The run that counts rests only on the locks of its own round. Earlier rounds are hints, so nothing is lost
//! if another request gets a key in between. Time and seed are the same in all rounds; otherwise the id from
//! an XADD or the member from a SPOP would change the next command each time.
//!
//! | bytes | fields (numbers are varints) |
//! |---|---|
//! | trial | the byte 1, clock, seed; for each key: name block, count, commands as blocks |
//! | results | clock; for each key: name block, count; for each command: its block, reply block, growth |
//! | confirmation | for each key: the number of commands |

use std::collections::BTreeMap;

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Bug, Malformed, Reader, UnixMillis};

use super::{Name, RunTrial, Wants};
use crate::expiry::Due;
use crate::hash;
use crate::keyspace::Keyspace;
use crate::keyspace::step::{Fixed, Pace};
use crate::limits::{FIXED_CLOCK_MS_MAX, LOAN_BYTES_MAX, TRIAL_STOPS_MAX};

/// The first byte of such a trial. Other trials begin with the length of a command, or with zero.
const MARK: u8 = 1;

/// In a parcel the results stand as the answer to this question.
pub(crate) const RESULTS: &[u8] = &[255];

/// The commands that a request wants to have tried on its remote keys.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct RemoteTrial {
    /// The request's time and seed. The time is zero until its first run.
    pub fixed: Fixed,
    /// The logged commands of each key, in order.
    pub commands: BTreeMap<Name, Vec<Vec<u8>>>,
}

/// One command of a trial, with its result.
#[derive(Debug)]
pub(crate) struct TriedCommand {
    pub(crate) command: Vec<u8>,
    /// The stored reply; empty if the trial reached a limit first.
    pub(crate) reply: Vec<u8>,
    /// The change of the key's logical bytes.
    pub(crate) growth: i64,
}

/// The results of a trial.
#[derive(Debug)]
pub(crate) struct Results {
    /// The clock at which the commands ran.
    pub(crate) clock: UnixMillis,
    pub(crate) keys: Vec<(Name, Vec<TriedCommand>)>,
}

impl Wants {
    /// Whether its trial is a [`RemoteTrial`].
    pub fn has_remote_trial(&self) -> bool {
        self.trial.first() == Some(&MARK)
    }
}

impl RemoteTrial {
    /// The trial in a lender's part of a request, or in the wants of a run that was taken back.
    pub fn of(wants: &Wants) -> Option<Self> {
        Self::read(&mut Reader::new(wants.trial.strip_prefix(&[MARK])?)).ok()
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let fixed = Fixed {
            clock: UnixMillis(reader.varint("clock")?),
            seed: reader.varint("seed")?,
        };
        let keys = read_by_key(reader, |reader| Ok(reader.block("command")?.to_vec()))?;
        let commands = keys.into_iter().collect();
        Ok(Self { fixed, commands })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![MARK];
        put_varint(&mut out, self.fixed.clock.get());
        put_varint(&mut out, self.fixed.seed);
        for (name, commands) in &self.commands {
            put_block(&mut out, name);
            put_varint(&mut out, commands.len() as u64);
            for command in commands {
                put_block(&mut out, command);
            }
        }
        out
    }

    /// The request to a lender: the keys without their values, and this trial.
    pub fn wants(&self) -> Wants {
        let keys = self.commands.keys().map(|name| (name.clone(), false));
        Wants {
            keys: keys.collect(),
            trial: self.encode(),
            ..Wants::default()
        }
    }
}

impl Results {
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let clock = UnixMillis(reader.varint("clock")?);
        let keys = read_by_key(reader, |reader| {
            Ok(TriedCommand {
                command: reader.block("command")?.to_vec(),
                reply: reader.block("reply")?.to_vec(),
                growth: reader.varint("growth")? as i64,
            })
        })?;
        Ok(Self { clock, keys })
    }
}

fn read_by_key<T>(
    reader: &mut Reader<'_>,
    read_item: fn(&mut Reader<'_>) -> Result<T, Malformed>,
) -> Result<Vec<(Name, Vec<T>)>, Malformed> {
    let mut keys = Vec::new();
    while !reader.is_empty() {
        let name = reader.block("remote key")?.into();
        let items = (0..reader.varint("commands")?).map(|_| read_item(reader));
        keys.push((name, items.collect::<Result<_, _>>()?));
    }
    Ok(keys)
}

impl Keyspace {
    /// Whether a request's time is fixed, and not too long ago.
    pub(crate) fn is_recent(&self, fixed: UnixMillis) -> bool {
        fixed != UnixMillis::ZERO && self.clock - fixed <= FIXED_CLOCK_MS_MAX
    }

    /// The clock for commands on keys with these deadlines: the request's fixed time, unless that is long ago
    /// or would bring back a key or field that has expired since.
    pub(crate) fn clock_for(
        &self,
        fixed: UnixMillis,
        mut deadlines: impl Iterator<Item = Due>,
    ) -> UnixMillis {
        let revives = deadlines.any(|due| due.may_end_in(fixed..self.clock))
            && !self.planted.has(Bug::FixedClockRevives);
        match revives || !self.is_recent(fixed) {
            true => self.clock,
            false => fixed,
        }
    }

    /// Tries the commands and takes them back. Returns their clock and the encoded [`Results`].
    pub(super) fn try_remote(
        &mut self,
        trial: &RemoteTrial,
        run: RunTrial,
    ) -> (UnixMillis, Vec<u8>) {
        self.advance_clock(trial.fixed.clock);
        let entries = (trial.commands.keys()).filter_map(|name| self.entry(self.locate(name)));
        let clock = self.clock_for(trial.fixed.clock, entries.map(|entry| entry.due()));
        let mut out = Vec::new();
        put_varint(&mut out, clock.get());
        self.begin_undo();
        self.begin_guard(Some(Pace::Trial));
        let mut stops = 0;
        for (name, commands) in &trial.commands {
            if self.is_stopped() && stops < TRIAL_STOPS_MAX {
                stops += 1;
                self.end_guard();
                self.begin_guard(Some(Pace::Trial));
            }
            put_block(&mut out, name);
            put_varint(&mut out, commands.len() as u64);
            let mut goes_on = true;
            for (number, command) in commands.iter().enumerate() {
                let (before, mut reply) = (self.logical_bytes(), Vec::new());
                if goes_on && (out.len() as u64) < LOAN_BYTES_MAX / 2 {
                    reply = self.run_remote(trial, (name, number), clock, run);
                }
                goes_on = !reply.is_empty() && !self.is_stopped();
                put_block(&mut out, command);
                match goes_on {
                    true => out.extend(reply),
                    false => put_block(&mut out, b""),
                }
                put_varint(&mut out, self.logical_bytes().wrapping_sub(before));
            }
        }
        self.end_guard();
        self.end_undo(true);
        (clock, out)
    }

    /// Runs the commands for good that the home has confirmed.
    pub(super) fn run_confirmed(
        &mut self,
        trial: &RemoteTrial,
        (clock, confirmation): (UnixMillis, &[u8]),
        run: RunTrial,
    ) {
        let mut counts = Reader::new(confirmation);
        for (name, commands) in &trial.commands {
            let count = match counts.varint("confirmed commands") {
                Ok(count) if !self.planted.has(Bug::UnusedCommandsRun) => count as usize,
                _ => commands.len(),
            };
            for number in 0..count.min(commands.len()) {
                self.run_remote(trial, (name, number), clock, run);
            }
        }
    }

    /// Runs one command, and returns its reply as a block. Each command has a seed of its own, since the
    /// commands of other keys may be left out at the return.
    fn run_remote(
        &mut self,
        trial: &RemoteTrial,
        (name, number): (&Name, usize),
        clock: UnixMillis,
        run: RunTrial,
    ) -> Vec<u8> {
        let seed = hash::numbers([trial.fixed.seed, hash::bytes(name), number as u64]);
        let mut block = Vec::new();
        put_block(&mut block, &trial.commands[name][number]);
        self.run_as_of(
            (
                clock,
                Fixed {
                    seed,
                    ..trial.fixed
                },
            ),
            &block,
            run,
        )
    }
}
