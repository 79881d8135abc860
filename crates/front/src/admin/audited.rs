//! Which requests get a line in the [audit log](crate::audit), and which of their arguments it shows.

use kvorum_base::name::{database_of, key_of};
use kvorum_kv::catalog::{HISTORY_ROW, LAST_BACKUP_ROW};
use kvorum_kv::spec::Script;
use kvorum_kv::{Keys, NodeCommand, Spec};
use kvorum_resp::Args;

use crate::audit::AuditLine;
use crate::connection::client::Client;
use crate::connection::writes::{each_command, flushed_database, may_match, written_names};
use crate::context::Context;
use crate::request::{Call, RequestId};
use crate::scripts::flush_in;
use crate::settings::is_changeable;

/// Begins the lines of a request that has just arrived, if it needs any.
#[inline]
pub(crate) fn begin(cx: &mut Context, request_id: RequestId, spec: &'static Spec, args: Args<'_>) {
    let may_administer = matches!(
        spec.keys,
        Keys::None | Keys::Wrapped { .. } | Keys::Transaction
    );
    if may_administer || !cx.env.audited_keys.is_empty() && spec.is_write() {
        examine(cx, request_id, spec, args);
    }
}

#[inline(never)]
fn examine(cx: &mut Context, request_id: RequestId, spec: &'static Spec, args: Args<'_>) {
    let (client, patterns) = (&mut cx.clients[request_id.conn], &cx.env.audited_keys);
    if client.is_link() {
        // The front end at the other end logs its clients.
        return;
    }
    let is_exec = spec.is(NodeCommand::Exec) && client.connection.transaction().is_some();
    let mut lines = match is_exec {
        true => std::mem::take(&mut client.queued_lines),
        false => Vec::new(),
    };
    let is_audited = |name: &[u8]| {
        patterns
            .iter()
            .any(|pattern| may_match(pattern, key_of(name)))
    };
    each_command(spec, args, |spec, args| {
        if let Some(names) = administered(spec, args) {
            lines.push(AuditLine {
                database: flushed_database(spec, args),
                ..line_of(client, spec, &names)
            });
        } else if !patterns.is_empty()
            && let names @ [first, ..] = &written_names(spec, args, is_audited)[..]
        {
            let keys = Vec::from_iter(names.iter().map(|name| key_of(name)));
            lines.push(AuditLine {
                database: Some(database_of(first)),
                is_of_keys: true,
                ..line_of(client, spec, &keys)
            });
        }
    });
    let is_transaction = is_exec || spec.keys == Keys::Transaction;
    (cx.clients.audit).begin(request_id.key(), lines, is_transaction);
}

/// Begins a line for each script of a request whose text names a flush. Only apply knows what it calls.
#[cold]
pub(crate) fn begin_scripts(cx: &mut Context, call: &Call<'_>) {
    let (client, mut lines) = (&cx.clients[call.request_id.conn], Vec::new());
    each_command(call.spec, call.args, |spec, args| {
        if spec.script == Some(Script::Text) && spec.is_write() && !client.is_link() {
            let flush = args.iter().nth(1).and_then(flush_in);
            lines.extend(flush.map(|flush| line_of(client, spec, &[flush])));
        }
    });
    (cx.clients.audit).begin(call.request_id.key(), lines, false);
}

fn line_of(client: &Client, spec: &Spec, names: &[&[u8]]) -> AuditLine {
    let user = match client.link_key {
        Some(_) => AuditLine::SECRET,
        None if client.connection.is_authenticated() => &client.profile.user[..],
        None => AuditLine::NO_LOGIN,
    };
    let command = spec.name.replace('|', " ");
    AuditLine::new(user, &client.profile.address, &command, names)
}

/// Returns the names in an administrative or destructive command; `None` for any other command.
fn administered<'a>(spec: &Spec, args: Args<'a>) -> Option<Vec<&'a [u8]>> {
    let from = |at: usize| args.iter().skip(at);
    let has = |word: &[u8]| from(1).take(2).any(|arg| arg.eq_ignore_ascii_case(word));
    Some(match spec.name {
        "flushall" | "flushdb" | "kvorum.flush" | "kvorum.slots|flush" => Vec::new(),
        "acl|load" | "acl|save" | "config|resetstat" | "config|rewrite" => Vec::new(),
        "slowlog|reset" | "latency|reset" | "monitor" | "cluster|failover" => Vec::new(),
        "script|flush" | "function|load" | "function|flush" | "function|restore" => Vec::new(),
        "kvorum.catalog|change" | "kvorum.catalog|install" => Vec::new(),
        "client|kill" | "client|pause" | "client|unpause" | "client|unblock" => from(2).collect(),
        "acl|deluser" | "function|delete" => from(2).collect(),
        "kvorum.ranges|order" | "kvorum.ranges|split" | "kvorum.ranges|join" => from(2).collect(),
        "ft.dropindex" | "ft.aliasadd" | "ft.aliasupdate" | "ft.aliasdel" => from(1).collect(),
        "ft.create" | "ft.alter" | "ft.synupdate" => from(1).take(1).collect(),
        "ft.dictadd" | "ft.dictdel" => from(1).take(1).collect(),
        "acl|log" if has(b"reset") => from(2).take(1).collect(),
        // From now on the connection is a link, whose requests get no lines.
        "kvorum.link" if has(b"router") => from(1).take(1).collect(),
        // If the caller has left an argument out, a password stands in the place of a name.
        "acl|setuser" => (from(2).take(1))
            .filter(|name| !matches!(name, [b'>' | b'<' | b'#' | b'!', ..]))
            .collect(),
        "config|set" => from(2)
            .step_by(2)
            .filter(|name| is_changeable(name))
            .collect(),
        "kvorum.catalog|put" => {
            let rows = from(2)
                .step_by(3)
                .filter(|row| ![LAST_BACKUP_ROW, HISTORY_ROW].contains(row));
            let names = Vec::from_iter(rows.map(|row| row.get(1..).unwrap_or_default()));
            return Some(names).filter(|names| !names.is_empty());
        }
        _ => return None,
    })
}
