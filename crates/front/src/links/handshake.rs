//! How a connection becomes a link, and proves the cluster's secret.

use kvorum_resp::number::parse_integer;

use super::{brief, push_hosts, push_led};
use crate::audit::AuditLine;
use crate::context::Context;
use crate::proof::{proof, same_bytes};
use crate::request::{Call, Origin, Ran};

const NO_KIND: &str = "ERR the kinds of link are ROUTER, ORDERED and NUMBERED";
const NO_PORT: &str = "ERR the port of a router's HTTP interface is a number";
const NEEDS_SECRET: &str = "ERR this node takes links only with the cluster's secret (--links-need-secret): \
    start the router with --secret-file";
const WRONG_SECRET: &str = "ERR that is not the secret of this cluster: check --secret-file";

/// Runs a step of the handshake. `step` is the subcommand of KVORUM.LINK, in lower case.
pub(crate) fn handshake(cx: &mut Context, call: &Call<'_>, step: &[u8]) -> Ran {
    let Call {
        request_id, args, ..
    } = *call;
    let (client, keys) = (&cx.clients[request_id.conn], cx.env.config.links);
    let challenge = || proof(&keys.salt, &client.profile.serial.to_le_bytes());
    let arg = args.iter().nth(2).unwrap_or_default();
    let proved = || {
        let mut accepted = [keys.key, keys.other].into_iter().flatten();
        accepted.find(|key| same_bytes(&proof(key, &challenge()), arg))
    };
    match (step, client.is_link()) {
        (b"challenge", _) => {
            let challenge = challenge();
            let client = &mut cx.clients[request_id.conn];
            let incarnation = args
                .iter()
                .nth(3)
                .and_then(|text| str::from_utf8(text).ok()?.parse().ok());
            client.incarnation = incarnation;
            cx.clients
                .reply(request_id, |replies| replies.bulk(&challenge));
        }
        (b"router", _) if keys.need_secret => cx.clients.reply_error(request_id, NEEDS_SECRET),
        (b"router", _) => return open_link(cx, call, Origin::OrderedLink, None),
        (b"ordered" | b"numbered" | b"proof" | b"tool", _) if proved().is_none() => {
            cx.clients
                .note_refused_login(request_id.conn, AuditLine::SECRET);
            cx.clients.reply_error(request_id, WRONG_SECRET);
        }
        (b"ordered", _) => return open_link(cx, call, Origin::OrderedLink, proved()),
        (b"numbered", _) => return open_link(cx, call, Origin::NumberedLink, proved()),
        (b"tool", false) => {
            let key = proved();
            cx.clients[request_id.conn].trust(key);
            cx.clients.reply_ok(request_id, Ok(()));
        }
        (b"proof", true) => {
            cx.clients[request_id.conn].link_key = proved();
            cx.clients.reply_ok(request_id, Ok(()));
        }
        _ => cx.clients.reply_error(request_id, NO_KIND),
    }
    Ok(())
}

fn open_link(cx: &mut Context, call: &Call<'_>, origin: Origin, key: Option<[u8; 32]>) -> Ran {
    let (request_id, conn) = (call.request_id, call.request_id.conn);
    cx.clients.after_earlier(request_id)?;
    let port = call.args.iter().nth(2 + usize::from(key.is_some()));
    let port = port.map(|port| u16::try_from(parse_integer(port)?).ok());
    if port == Some(None) {
        cx.clients.reply_error(request_id, NO_PORT);
        return Ok(());
    }
    if port.is_some() && cx.clients[conn].incarnation.is_some() {
        brief(cx, conn);
    }
    cx.clients.links.insert(conn);
    push_led(cx, conn, true);
    push_hosts(cx, conn);
    let is_tagged = cx.clients[conn].incarnation.is_some() && origin == Origin::NumberedLink;
    cx.clients.reply(request_id, |replies| match is_tagged {
        true => replies.integer(1),
        false => replies.ok(),
    });
    let client = &mut cx.clients[conn];
    if key.is_some() {
        client.trust(key);
    }
    (client.origin, client.router_http) = (origin, port.flatten());

    if origin == Origin::NumberedLink {
        client.connection.number_replies();
    }
    Ok(())
}
