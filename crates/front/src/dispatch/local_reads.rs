//! Reads that are answered from the socket's bytes, without asking another node.
//!
//! A linearizable read asks a majority. With `local-reads` a database allows bounded staleness instead.
//!
//! **Promise.** Such a read sees every write that was acknowledged more than the bound before it. It also
//! sees all writes that were acknowledged, and all values that were read, through this front end.
//!
//! A replica remembers when its last confirmed round of reads *began*. A read needs no round of its own if
//! that one is younger than the bound, is applied, and began after the
//! [stamps](crate::connection::Clients::stamps) of its keys. Any other read takes the usual way. No lease is
//! involved: a wrong clock can only make a read older.
//!
//! The only voter of a group is a majority, so it answers in this way in any database.
//!
//! | takes a real round | or else |
//! |---|---|
//! | a command that is not [listed](kvorum_kv::Spec::may_read_locally) | a time to live grows |
//! | a command over several shards | MGET shows half a transfer |
//! | a read behind an unanswered request | it overtakes that request |
//! | a read of a client with much unsent output | a pipeline of large values passes the limit of output |
//! | a read between WATCH and EXEC | the transaction rests on a value older than its version |
//! | a tracking client's read | a stale value is cached for ever |
//! | a read that comes over a link | a router writes through one node, and reads at one without the stamp |
//! | a cluster client's read | the same, after a change of primary |

use std::borrow::Cow;

use kvorum_base::name::{database_of, name_of};
use kvorum_kv::{WARM_KEYS_MAX, keys_of, slot_of_keys};
use kvorum_resp::peek::second_words;

use crate::backend::local::{Groups, LocalRead};
use crate::bugs;
use crate::context::Context;
use crate::event::PortMode;
use crate::front::Front;
use crate::limits::OUTPUT_BYTES_PAUSE;
use crate::request::Call;

/// Prefetches the keys of the requests behind a local read, and returns their number. One after the other,
/// the reads of a pipeline would each wait for their cache misses.
pub(super) fn warm_next(data: &[u8], database: u8, groups: &dyn Groups) -> usize {
    let mut names = [const { Cow::<[u8]>::Borrowed(&[]) }; WARM_KEYS_MAX];
    let mut count = 0;
    for (name, key) in names.iter_mut().zip(second_words(data)) {
        (*name, count) = (name_of(database, key), count + 1);
    }
    groups.warm(&names.each_ref().map(|name| &**name)[..count]);
    count
}

impl Front {
    /// Answers a read at once, if it may be. Returns whether it did.
    #[inline]
    pub(super) fn maybe_read_locally(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> bool {
        call.spec.is_read()
            && (self.has_local_reads() || groups.has_sole_voter())
            && self.read_locally(call, groups)
    }

    fn read_locally(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> bool {
        let Context { env, clients, .. } = &mut self.cx;
        let Call {
            asked, spec, args, ..
        } = *call;
        let (client, planted) = (&clients[asked.conn], env.config.planted);
        let is_relaxed_link = planted.has(bugs::LINK_READS_LOCALLY) && client.is_link();
        let is_routed = client.profile.mode == PortMode::Redis || is_relaxed_link;
        let qualifies = spec.may_read_locally()
            && !call.was_held
            && client.connection.is_next(asked.seq)
            && client.connection.output_bytes() < OUTPUT_BYTES_PAUSE
            && client.watched.is_empty()
            && clients.room_for_large_reads() > 0
            && (client.tracker.is_none() || planted.has(bugs::TRACKED_READS_LOCALLY))
            && (!client.is_link() || is_relaxed_link)
            && (is_routed || args.len() == 2 || slot_of_keys(keys_of(spec, args)).is_ok());
        let Some(first) = keys_of(spec, args).next().filter(|_| qualifies) else {
            return false;
        };
        let (age_ms_max, stamp_us) = match env.staleness.ms_of(database_of(first)) {
            ms @ 1.. if is_routed && clients.stamps.is_on() => {
                (ms, clients.stamps.latest(keys_of(spec, args)))
            }
            _ => (0, 0),
        };
        let read = LocalRead {
            spec,
            args,
            age_ms_max,
            stamp_us,
            now: (env.now_us.max(env.arrival.0), env.wall.max(env.arrival.1)),
            ranges: &env.ranges,
            told_bytes: clients.told_bytes,
        };
        let Some(keyspace) = groups.state_for(&read) else {
            return false;
        };
        env.counters.local_reads += u64::from(age_ms_max > 0);
        clients.reply(asked, |replies| {
            kvorum_kv::command::read_contained(spec, args, keyspace, replies);
        });
        self.has_read_locally = true;
        true
    }
}
