//! Remote keys: a large value stays at its lender, and a request's commands on it are sent there.
//!
//! A script reveals its commands only while it runs, so a request proceeds in *round trips*. Each round trip
//! is an ordinary loan with a trial:
//!
//! 1. The lender locks the keys, and tries the commands that the last run wanted. At first there may be none.
//! 2. The home runs the request with those replies in a step. If a command was not tried, the run is rolled
//!    back, and yields the commands for the next round trip.
//! 3. Otherwise the run confirms, for each key, the commands up to the last write that it used. The lender
//!    runs these permanently at the return.
//!
//! The final run depends only on the locks of its own round trip. Earlier round trips are hints, so nothing
//! is lost if another request gets a key in between. Time and seed are the same in all round trips; otherwise
//! the id from an XADD or the member from a SPOP would change the next command each time.
//!
//! | bytes | fields (numbers are varints) |
//! |---|---|
//! | trial | the byte 1, clock, seed; for each key: name block, count, commands as blocks |
//! | results | clock; for each key: name block, count; for each command: its block, reply block, growth |
//! | confirmation | for each key: the number of commands |
//!
//! Commands match the tried ones byte for byte and in order, and the home confirms only those that it used.
//! So a run may continue with guessed replies, and find many commands at once.

use std::collections::BTreeMap;

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Malformed, Reader, UnixMillis};

use super::Wants;
use crate::position::Name;

/// The first byte of an encoded [`RemoteTrial`], which tells it from the other formats of `Wants::trial`.
const MARK: u8 = 1;

/// The reserved key under which a lending shard's map of answers holds the [`RemoteTrial`] results.
pub(crate) const RESULTS: &[u8] = &[255];

/// The timestamp and random seed that are pinned for all reruns of one request. Otherwise a script that
/// builds key names from them would need different keys in each run.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Fixed {
    pub clock: UnixMillis,
    pub seed: u64,
}

/// The commands that a request asks other shards to run tentatively on their keys, to get the replies.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct RemoteTrial {
    /// The timestamp and random seed shared by all runs of the request. The time is zero until the first run.
    pub fixed: Fixed,
    /// The logged commands of each key, in order.
    pub commands: BTreeMap<Name, Vec<Vec<u8>>>,
}

/// A command that the shard which owns its key has run tentatively, with its result.
#[derive(Debug)]
pub(crate) struct TriedCommand {
    pub(crate) command: Vec<u8>,
    /// The encoded reply; empty if the shard reached a work or size limit first.
    pub(crate) reply: Vec<u8>,
    /// The number of bytes by which the command has grown the key's value; negative if it shrank.
    pub(crate) growth: i64,
}

#[derive(Debug)]
pub(crate) struct Results {
    pub(crate) clock: UnixMillis,
    pub(crate) keys: Vec<(Name, Vec<TriedCommand>)>,
}

impl Wants {
    pub fn has_remote_trial(&self) -> bool {
        self.trial.first() == Some(&MARK)
    }
}

impl RemoteTrial {
    /// Decodes the commands that `wants` asks other shards to run tentatively, if it has any.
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

    /// Returns the request for another shard to lock these keys and run the commands, but not send values.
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
