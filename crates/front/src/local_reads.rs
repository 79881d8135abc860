//! Reads that a local replica answers immediately, without contacting another node.
//!
//! A linearizable read needs a ReadIndex round with a quorum. `local-reads` allows bounded staleness instead.
//!
//! **Promise.** Such a read sees every write that was acknowledged more than the bound before it. It also
//! sees all writes that were acknowledged, and all values that were read, through this front end.
//!
//! A replica remembers when its last confirmed ReadIndex round *began*. A read needs no round of its own if
//! that one is younger than the bound, is applied, and began after the
//! [stamps](crate::connection::Clients::stamps) of its keys. Any other read takes the usual path. No lease is
//! involved: a wrong clock can only make a read staler.
//!
//! The only voter of a group is a majority, so it answers in this way in any database.
//!
//! | needs its own round | or else |
//! |---|---|
//! | a command that is not [listed](kvorum_kv::Spec::may_read_locally) | a time to live grows |
//! | a command over several shards | MGET shows half a transfer |
//! | a read behind an unanswered request | it overtakes that request |
//! | a read of a client with much unsent output | a pipeline of large values passes the limit of output |
//! | a read between WATCH and EXEC | the transaction depends on a value older than its version |
//! | a tracking client's read | a stale value is cached for ever |
//! | a read that comes over a link | a router writes through one node, and reads at one without the stamp |
//! | a cluster client's read | the same, after a change of primary |

use std::borrow::Cow;

use kvorum_base::Planted;
use kvorum_base::name::{database_of, name_of};
use kvorum_kv::{Spec, WARM_KEYS_MAX, keys_of, slot_of_keys};
use kvorum_resp::Args;
use kvorum_resp::peek::second_args;

use crate::backend::local::{Groups, LocalRead};
use crate::bugs;
use crate::connection::Clients;
use crate::connection::client::Client;
use crate::context::Context;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::OUTPUT_BYTES_PAUSE;
use crate::request::Call;

/// The facts about a client that decide whether a local replica may answer it without a ReadIndex round.
#[derive(Clone, Copy)]
struct Reader {
    is_link: bool,
    is_tracking: bool,
    /// True if this front end routes all the client's requests, and so sees all its writes.
    is_routed: bool,
}

/// Returns true if a local replica may answer this request without a ReadIndex round. See the module docs.
#[inline]
fn qualifies(clients: &Clients, client: &Client, reader: Reader, call: &Call<'_>) -> bool {
    let Call { spec, args, .. } = *call;
    spec.may_read_locally()
        && !call.was_held
        && client.connection.is_next(call.request_id.seq)
        && client.connection.output_bytes() < OUTPUT_BYTES_PAUSE
        && client.watched.is_empty()
        && clients.room_for_large_reads() > 0
        && !reader.is_tracking
        && !reader.is_link
        && (reader.is_routed || args.len() == 2 || slot_of_keys(keys_of(spec, args)).is_ok())
}

impl Reader {
    #[inline]
    fn of(client: &Client) -> Self {
        Self {
            is_link: client.is_link(),
            is_tracking: client.tracker.is_some(),
            is_routed: client.profile.mode == PortMode::Redis,
        }
    }

    /// Applies the test-only bugs that mistake another front end or a tracking client for an ordinary client.
    #[inline]
    fn with_bugs(mut self, planted: Planted) -> Self {
        if planted.has(bugs::LINK_READS_LOCALLY) && self.is_link {
            (self.is_link, self.is_routed) = (false, true);
        }
        self.is_tracking &= !planted.has(bugs::TRACKED_READS_LOCALLY);
        self
    }
}

impl<'a> LocalRead<'a> {
    #[inline]
    pub(crate) fn new(
        env: &'a Env,
        clients: &Clients,
        (spec, args): (&'static Spec, Args<'a>),
        age_ms_max: u32,
        stamp_us: u64,
    ) -> Self {
        Self {
            spec,
            args,
            age_ms_max,
            stamp_us,
            now: (env.now_us.max(env.clocks_us), env.wall),
            ranges: &env.ranges,
            reply_bytes: clients.reply_bytes,
        }
    }
}

#[derive(Default, Debug)]
pub(crate) struct LocalReads {
    /// True if the last request was a read that was answered at once.
    has_answered: bool,
}

impl LocalReads {
    /// Answers a read immediately from a local replica, if that is allowed. Returns true if it did.
    #[inline]
    pub(crate) fn maybe_answer(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        groups: &mut dyn Groups,
    ) -> bool {
        call.spec.is_read()
            && !cx.env.is_thread()
            && (cx.clients.stamps.is_on() || groups.has_sole_voter())
            && self.answer(cx, call, groups)
    }

    fn answer(&mut self, cx: &mut Context, call: &Call<'_>, groups: &mut dyn Groups) -> bool {
        let Context { env, clients, .. } = cx;
        let (request_id, spec, args) = (call.request_id, call.spec, call.args);
        let client = &clients[request_id.conn];
        let reader = Reader::of(client).with_bugs(env.config.planted);
        let qualifies = qualifies(clients, client, reader, call);
        let Some(first) = keys_of(spec, args).next().filter(|_| qualifies) else {
            return false;
        };
        let (age_ms_max, stamp_us) = match env.staleness.ms_of(database_of(first)) {
            ms @ 1.. if reader.is_routed && clients.stamps.is_on() => {
                (ms, clients.stamps.latest(keys_of(spec, args)))
            }
            _ => (0, 0),
        };
        let read = LocalRead::new(env, clients, (spec, args), age_ms_max, stamp_us);
        let Some(keyspace) = groups.state_for(&read) else {
            return false;
        };
        env.counters.local_reads += u64::from(age_ms_max > 0);
        let spent = keyspace.spent();
        clients.reply(request_id, |replies| {
            kvorum_kv::command::read_contained(spec, args, keyspace, replies);
        });
        let units = keyspace.spent() - spent;
        groups.count_read(spec, args, reader.is_routed, units);
        self.has_answered = true;
        true
    }

    #[inline]
    pub(crate) fn take_answered(&mut self) -> bool {
        std::mem::take(&mut self.has_answered)
    }
}

/// Prefetches into the CPU cache the keys of the pipelined requests in `data`, and returns their number.
/// Otherwise the reads would suffer their cache misses one after the other.
pub(crate) fn prefetch_next(data: &[u8], database: u8, groups: &dyn Groups) -> usize {
    let mut names = [const { Cow::<[u8]>::Borrowed(&[]) }; WARM_KEYS_MAX];
    let mut count = 0;
    for (name, key) in names.iter_mut().zip(second_args(data)) {
        (*name, count) = (name_of(database, key), count + 1);
    }
    groups.warm(&names.each_ref().map(|name| &**name)[..count]);
    count
}
