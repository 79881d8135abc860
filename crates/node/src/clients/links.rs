//! Links of routers, and requests that are about slots instead of keys.
//!
//! A router sends the requests of many clients over one connection and says so first, by `KVORUM.LINK
//! ROUTER`, with the port of its HTTP interface, so that whoever looks at the cluster finds it. Two things
//! are different on such a link:
//!
//! - *Nothing is held.* Replies leave in the order of requests, so a request that waits for a primary would
//!   make every other client of the router wait. It is refused at once instead, with a prefix that says
//!   that it did not happen, and the router waits for that one alone.
//! - *Reads and writes have no order among each other.* They come from different clients, or from one whose
//!   requests the router itself keeps in order, by sending the later one when the earlier is answered. To
//!   put reads behind the unanswered writes of the link would send nearly all of them through the log.

use std::collections::BTreeMap;

use kvorum_base::{Slot, SlotSet};
use kvorum_kv::Spec;
use kvorum_resp::{Args, ArgsBuf, Outcome};

use super::connections::Client;
use crate::config::Config;
use crate::group::Group;

/// Said on a router's link where another client would be held.
pub(crate) const NO_PRIMARY: &str =
    "TRYAGAIN no primary of this shard is known here; nothing was done";

/// KVORUM.LINK ROUTER [port].
pub(crate) fn link(client: &mut Client, seq: u32, args: Args<'_>) -> Outcome {
    let outcome = linked(client, args);
    client.connection.reply(seq, |replies| match outcome {
        Ok(()) => replies.ok(),
        Err(text) => replies.error(text),
    })
}

fn linked(client: &mut Client, args: Args<'_>) -> Result<(), &'static str> {
    if !args.get(1).eq_ignore_ascii_case(b"router") {
        return Err("ERR the only kind of link is ROUTER");
    }
    if let Some(port) = args.iter().nth(2) {
        let port = std::str::from_utf8(port).ok();
        let port = port.and_then(|port| port.parse().ok());
        client.router_http =
            Some(port.ok_or("ERR the port of a router's HTTP interface is a number")?);
    }
    client.is_router = true;
    Ok(())
}

/// Whether a request is the first line of an HTTP request for the API.
pub(super) fn asks_for_api(args: Args<'_>) -> bool {
    args.len() == 3 && args.get(1).starts_with(b"/api/") && args.get(2) == b"HTTP/1.1"
}

/// The reply to such a request. `kvorum ctl` and `--join` read the port from its end.
pub(super) fn http_port_refusal(config: &Config) -> String {
    let own = config.members.get(&config.node);
    let port = own.map_or(0, |own| own.http_port);
    format!("ERR this port is for Redis clients; HTTP is on port {port}")
}

/// The routers that have links here, by the address of their HTTP interface: the host that the link comes
/// from, since a router could otherwise name anybody's; with how many links each has.
pub(crate) fn routers<'a>(clients: impl Iterator<Item = &'a Client>) -> Vec<(String, u64)> {
    let mut found = BTreeMap::new();
    for client in clients {
        let host = client
            .profile
            .address
            .rsplit_once(':')
            .map(|(host, _)| host);
        if let (Some(host), Some(port)) = (host, client.router_http) {
            *found.entry(format!("{host}:{port}")).or_default() += 1;
        }
    }
    found.into_iter().collect()
}

/// The first slot of a request that names slots: whoever owns it is who answers.
///
/// # Errors
/// The text of the reply, if it does not name them right.
pub(crate) fn first_slot(spec: &Spec, args: Args<'_>) -> Result<Option<Slot>, &'static str> {
    match kvorum_kv::swept_slots(spec, args) {
        None => Ok(None),
        Some(slots) => Ok(slots?.next_from(0)),
    }
}

/// A request that names slots, for those of them that the group serves.
pub(crate) fn narrowed(group: &Group, spec: &Spec, args: Args<'_>) -> Option<ArgsBuf> {
    let named = kvorum_kv::swept_slots(spec, args)?.ok()?;
    let served = group.served();
    let state = group.state.as_ref();
    let at_once = state.and_then(|state| {
        let mut asked = SlotSet::none();
        for slot in named.iter().filter(|slot| served.contains(*slot)) {
            asked.insert(slot);
        }
        kvorum_kv::flushed_at_once(spec, args, &state.keyspace, &asked)
    });
    kvorum_kv::narrow_sweep(spec, args, at_once.as_ref().unwrap_or(served))
}
