//! Refuses clients' writes to the keys that `kvorum ctl import --follow` keeps equal to those of a Redis.
//!
//! The importer may load a new snapshot at any time, which would erase an acknowledged write. A row of the
//! catalog turns the refusal on. It outlasts the importer's process, since a resumed import erases too.

use kvorum_base::name::{by_sign, parts_of};
use kvorum_kv::catalog::FOLLOWING_ROW;
use kvorum_kv::search::DATABASE;
use kvorum_kv::spec::Flags;
use kvorum_kv::{Keys, NodeCommand, Run, Spec};
use kvorum_resp::{Args, ArgsBuf};

use super::Front;
use crate::admin::changes::changes_indexes;
use crate::connection::client::Client;
use crate::connection::writes::{
    changes_keys, each_command, flushed_database, may_match, written_names,
};
use crate::env::Env;
use crate::outcome::RequestRefusal;

pub(super) const READONLY: &str = "READONLY this cluster follows a Redis, whose data would overwrite the \
    write. End the import with 'kvorum ctl import --follow --finish --from URL', or with 'kvorum ctl import \
    --detach' if the source is gone";

/// Returns true if a running import forbids this request to the client. Its keys have their database.
#[inline]
pub(super) fn refuses(env: &Env, client: &Client, spec: &'static Spec, args: Args<'_>) -> bool {
    (env.followed.as_ref())
        .is_some_and(|row| conflicts(row, spec, args) && client.is_read_only(env))
}

/// Returns true if a request may change what the import with this [`FOLLOWING_ROW`] copies.
#[cold]
fn conflicts(row: &[u8], spec: &'static Spec, args: Args<'_>) -> bool {
    if !is_write(spec) || row == b"*" {
        return is_write(spec);
    }
    let database = row.get(..2).and_then(by_sign);
    let pattern = &row[database.map_or(0, |_| 2)..];
    let has_database = |other: u8| database.is_none_or(|own| own == other);
    let has_key = |name: &[u8]| {
        let (database, key) = parts_of(name);
        has_database(database) && may_match(pattern, key)
    };
    let mut found = false;
    each_command(spec, args, |spec, args| {
        found |= is_write(spec)
            && match spec.run {
                // An import of some keys copies no functions or indexes, but FT.DEL and the like change keys.
                Run::Node(NodeCommand::Search(command)) => {
                    !changes_indexes(command, args) && has_database(DATABASE)
                }
                Run::Node(_) => false,
                _ if spec.keys == Keys::None => {
                    flushed_database(spec, args).is_none_or(has_database)
                }
                _ => !written_names(spec, args, has_key).is_empty(),
            };
    });
    found
}

/// Returns true if a command may change keys, functions or search indexes. A backup's commands do not.
fn is_write(spec: &Spec) -> bool {
    match spec.run {
        Run::Node(NodeCommand::Function | NodeCommand::Search(_)) => spec.flags.has(Flags::WRITE),
        _ => changes_keys(spec),
    }
}

impl Front {
    /// Turns the refusal of writes on or off, as the catalog says. Returns true if that is a change.
    pub(super) fn follow_import(&mut self) -> bool {
        let row = self.cx.env.catalog.rows().get(FOLLOWING_ROW).cloned();
        let has_changed = std::mem::replace(&mut self.cx.env.followed, row.clone()) != row;
        if let Some(row) = row.filter(|_| has_changed) {
            self.stop_admitted_writes(|spec, args| conflicts(&row, spec, args));
        }
        has_changed
    }

    /// Stops the writes that were admitted but have not run: held, queued in MULTI, or blocked like BLPOP.
    fn stop_admitted_writes(&mut self, is_refused: impl Fn(&'static Spec, Args<'_>) -> bool) {
        let refusal = RequestRefusal::error(READONLY);
        for conn in (self.cx.clients).select(|client| client.is_read_only(&self.cx.env)) {
            (self.pipelines).refuse_of(&mut self.cx, conn, &refusal, |member| {
                is_refused(member.spec, member.args.as_args())
            });
            (self.cx.clients).refuse_held(conn, &refusal, &is_refused);
            if let Some(transaction) = self.cx.clients[conn].connection.transaction()
                && (transaction.queued().iter().map(ArgsBuf::as_args))
                    .any(|args| kvorum_kv::find(args).is_ok_and(|spec| is_refused(spec, args)))
            {
                transaction.refuse();
            }
            if (self.blocking.request_of(conn)).is_some_and(|(spec, args)| is_refused(spec, args)) {
                self.expel(conn);
            }
        }
        self.settle();
    }
}
