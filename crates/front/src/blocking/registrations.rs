//! Blocking on several slots during an upgrade, while a primary does not support [probes](super::probes).
//!
//! The front end runs the command first, and then sets a *registration* at each key outside the first key's
//! slot. In an ordered database any two keys may be separated, so it sets one at every further key.
//!
//! A registration (`POST` on a link) is an entry in the wait queue of that key, at its primary, and never
//! runs. The primary pushes its number when the key has an element, even an older one. The front end then
//! retries the whole command, and sets the registration again if that finds nothing.

use std::collections::BTreeMap;

use kvorum_base::ConnId;
use kvorum_base::slot::slot_of;
use kvorum_kv::command::table;
use kvorum_kv::{Spec, keys_of, waits_by_key};
use kvorum_resp::ArgsBuf;

use super::Blocking;
use crate::backend::Via;
use crate::context::Context;
use crate::dispatch::table::{Owner, SubRequest};
use crate::outcome::Outcome;

#[derive(Debug)]
pub(super) struct Registration {
    spec: &'static Spec,
    args: ArgsBuf,
    /// True if this key is always in the same shard as the command's first key.
    is_with_first: bool,
    /// Where this wait queue entry is: in this process, or at which other node.
    pub(super) at: Option<Via>,
    /// True if the client must join this key's wait queue once its command next finds no element.
    is_due: bool,
    is_on_its_way: bool,
}

/// A blocked client's entries in the wait queues of its keys after the first, by the id of each entry.
pub(super) type Registrations = BTreeMap<u64, Registration>;

impl Registration {
    pub(super) fn key(&self) -> &[u8] {
        keys_of(self.spec, self.args.as_args())
            .next()
            .unwrap_or_default()
    }
}

impl Blocking {
    /// Adds a blocked client to the wait queues of its keys after the first, once its command found nothing.
    pub(super) fn register_at_keys(&mut self, cx: &mut Context, tried: &SubRequest) {
        let conn = tried.request_id.conn;
        let Some(wait) = self.clients.get_mut(&conn) else {
            return;
        };
        let are_with_first = || wait.registrations.values().map(|one| one.is_with_first);
        let has_others = are_with_first().any(|is| !is);
        let has_first = wait.at.is_some() || are_with_first().any(|is| is);
        if !(has_others && has_first) && wait.keys().nth(1).is_some() {
            for args in waits_by_key(wait.blocked()) {
                let spec = table::of_request(args.as_args()).expect("a command of the table");
                let key = keys_of(spec, args.as_args()).next().unwrap_or_default();
                let is_with_first = cx.env.ranges.stay_together(key, wait.first_key());
                if !(if is_with_first { has_first } else { has_others }) {
                    self.last_number += 1;
                    self.numbers.insert(self.last_number, conn);
                    let registration = Registration {
                        spec,
                        args,
                        is_with_first,
                        at: None,
                        is_due: true,
                        is_on_its_way: false,
                    };
                    wait.registrations.insert(self.last_number, registration);
                }
            }
        }
        for (number, registration) in &mut wait.registrations {
            if std::mem::take(&mut registration.is_due) {
                registration.is_on_its_way = true;
                let mut call = tried.call(&registration.args).until(cx.env.deadline_tick());
                call.spec = registration.spec;
                let slot = slot_of(registration.key());
                cx.send(&call, slot, Owner::Registration(*number));
            }
        }
    }

    pub(crate) fn registration_answered(
        &mut self,
        cx: &mut Context,
        sub_request: &SubRequest,
        number: u64,
        outcome: &Outcome<'_>,
    ) {
        let conn = sub_request.request_id.conn;
        let at = sub_request.via().filter(|_| outcome.value().is_ok());
        let Some(registration) = self.registration(conn, number) else {
            return cx.dispatcher.leave_queue(&cx.env, at, conn, number);
        };
        registration.is_on_its_way = false;
        let before =
            std::mem::replace(&mut registration.at, at).filter(|before| Some(*before) != at);
        cx.dispatcher.leave_queue(&cx.env, before, conn, number);
        // Retry unless the node gave a final answer. A final error is harmless: it comes only from kvorum's
        // first release, which needs no queue entry per key, since all the keys are then in one shard.
        if !outcome.is_definite() {
            self.registration_woken(cx, conn, number);
        }
    }

    /// Retries a blocked command, because one of its keys other than the first has got an element, or the
    /// client's entry in that key's wait queue was lost.
    pub(super) fn registration_woken(&mut self, cx: &mut Context, conn: ConnId, number: u64) {
        let registration = self.registration(conn, number);
        if let Some(registration) = registration.filter(|registration| !registration.is_on_its_way)
        {
            registration.is_due = true;
            self.go_on(cx, conn);
        }
    }

    fn registration(&mut self, conn: ConnId, number: u64) -> Option<&mut Registration> {
        self.clients.get_mut(&conn)?.registrations.get_mut(&number)
    }
}
