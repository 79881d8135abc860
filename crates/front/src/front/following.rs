//! Refuses clients' writes while `kvorum ctl import --follow` keeps the cluster equal to a Redis.
//!
//! The importer may load a new snapshot at any time, which would erase an acknowledged write. A row of the
//! catalog turns the refusal on. It outlasts the importer's process, since a resumed import erases too.

use kvorum_kv::catalog::FOLLOWING_ROW;
use kvorum_kv::spec::Flags;
use kvorum_kv::{NodeCommand, Run, Spec};

use super::Front;
use crate::connection::writes::changes_keys;
use crate::outcome::RequestRefusal;

pub(super) const READONLY: &str = "READONLY this cluster follows a Redis, whose data would overwrite the \
    write. End the import with 'kvorum ctl import --follow --finish --from URL', or with 'kvorum ctl import \
    --detach' if the source is gone";

/// Returns true if a command may change keys, functions or search indexes. A backup's commands do not.
pub(super) fn is_write(spec: &Spec) -> bool {
    match spec.run {
        Run::Node(NodeCommand::Function | NodeCommand::Search(_)) => spec.flags.has(Flags::WRITE),
        _ => changes_keys(spec),
    }
}

impl Front {
    /// Turns the refusal of writes on or off, as the catalog says. Returns true if that is a change.
    pub(super) fn follow_import(&mut self) -> bool {
        let is_following = self.cx.env.catalog.rows().contains_key(FOLLOWING_ROW);
        let was_following = std::mem::replace(&mut self.cx.env.is_following, is_following);
        if is_following && !was_following {
            self.stop_admitted_writes();
        }
        is_following != was_following
    }

    /// Stops the writes that were admitted but have not run: held, queued in MULTI, or blocked like BLPOP.
    fn stop_admitted_writes(&mut self) {
        let refusal = RequestRefusal::error(READONLY);
        for conn in (self.cx.clients).select(|client| client.is_read_only(&self.cx.env)) {
            (self.pipelines)
                .refuse_of(&mut self.cx, conn, &refusal, |member| is_write(member.spec));
            (self.cx.clients).refuse_held(conn, &refusal, |spec, _| is_write(spec));
            if let Some(transaction) = self.cx.clients[conn].connection.transaction()
                && (transaction.queued().iter())
                    .any(|args| kvorum_kv::find(args.as_args()).is_ok_and(is_write))
            {
                transaction.refuse();
            }
            if (self.blocking.request_of(conn)).is_some_and(|(spec, _)| is_write(spec)) {
                self.expel(conn);
            }
        }
        self.settle();
    }
}
