//! A one-Redis client's FLUSHALL or FLUSHDB, which is one transaction over all shards (`KVORUM.FLUSH`).

use kvorum_base::Slot;
use kvorum_base::name::{by_sign, sign_of};
use kvorum_kv::Feature;
use kvorum_kv::spec::AllKeys;
use kvorum_resp::ArgsBuf;
use kvorum_resp::answer::Elements;

use crate::bugs;
use crate::context::{Context, spec_of};
use crate::dispatch::table::{Owner, SubRequest};
use crate::event::PortMode;
use crate::outcome::Outcome;
use crate::request::Call;

/// Returns true if a flush is one transaction: for a one-Redis client, once an upgrade is finished.
pub(super) fn is_atomic(cx: &Context, call: &Call<'_>) -> bool {
    call.mode == PortMode::Redis
        && Feature::AtomicOverShards.is_on_at(cx.env.expected_level)
        && !cx.env.config.planted.has(bugs::FLUSH_BY_SHARD)
}

pub(super) fn send(cx: &mut Context, call: &Call<'_>) {
    let version = cx.env.catalog.version().to_string();
    let mut args: ArgsBuf = ["KVORUM.FLUSH", &version].iter().collect();
    if call.spec.all_keys == Some(AllKeys::FlushDatabase) {
        args.push(&sign_of(
            by_sign(call.args.get(call.args.len() - 1)).unwrap_or(0),
        ));
    }
    cx.send_generated(call, &args, Slot::default(), Owner::Flush);
}

/// Answers the client. If the shard has search indexes that this front end has not dropped, queues the flush
/// to run again instead, and returns the shard's catalog, which the caller must adopt.
pub(crate) fn answered<'a>(
    cx: &mut Context,
    request: &SubRequest,
    outcome: &'a Outcome<'_>,
) -> Option<&'a [u8]> {
    let reply = outcome.value().ok().filter(|reply| reply.starts_with(b"$"));
    let Some(catalog) = reply.and_then(|reply| Elements::new(reply).text()) else {
        cx.clients.conclude(request.request_id, outcome);
        return None;
    };
    // Only database 0 has indexes, and FLUSHDB of that one needs no argument.
    let has_database = request.args.as_args().len() > 2;
    let again: ArgsBuf = [if has_database { "FLUSHDB" } else { "FLUSHALL" }]
        .iter()
        .collect();
    cx.run_again(&request.call(&again).with(spec_of(&again), &again));
    Some(catalog)
}
