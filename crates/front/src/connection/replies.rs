//! How replies and pushes get into connections, and are counted.

use kvorum_base::ConnId;
use kvorum_kv::permissions::IN_SCRIPT;
use kvorum_resp::limits::REPLY_LACKS_MEMORY;
use kvorum_resp::{Args, OutBuf, Outcome as ReplyKind, Replies, Version, replay};

use super::Clients;
use super::client::Client;
use crate::audit::AuditOutcome;
use crate::backend::remote::wire;
use crate::backend::remote::wire::Tag;
use crate::limits::{LINK_OUTPUT_BYTES_PAUSE, SHORT_REPLY_BYTES, SMALL_READ_BYTES, UNREAD_REPLIES};
use crate::outcome::Outcome;
use crate::request::{Origin, ReplyTo, RequestId};
use crate::statistics::Stamp;

#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) request_id: RequestId,
    pub(crate) kind: ReplyKind,
    /// For ACL LOG: the error text, if the request's script was denied a permission.
    pub(crate) denial: Option<Box<[u8]>>,
    /// The encoded reply, if it has not been sent: see [`Clients::withheld`].
    pub(crate) withheld: Option<Vec<u8>>,
}

impl Clients {
    /// Answers a request and counts it. `write` is called even if the client is gone.
    #[inline]
    pub(crate) fn reply(&mut self, request_id: RequestId, write: impl FnOnce(&mut Replies<'_>)) {
        if self.undeclared.lists_reads(request_id)
            || self.withheld.contains(&request_id.key()) && self.get(request_id.conn).is_some()
        {
            return self.reply_indirectly(request_id, Box::new(write));
        }
        let (mut denial, mut code, mut failure) = (None, None, None);
        let must_be_small = self.refuses_large_reply(request_id);
        let room = self.room_for(request_id);
        let (kind, members) = self.write_reply(request_id, |replies| {
            replies.limit(room);
            let start = must_be_small.then(|| replies.start());
            write(replies);
            if let Some(start) = start
                && replies.size() > SMALL_READ_BYTES
            {
                replies.replace_by_error(start, UNREAD_REPLIES);
            }
            if let Some(text) = replies.failure() {
                denial = text.strip_prefix(IN_SCRIPT).map(Box::from);
                code = replies.own_code().map(str::to_owned);
                failure = Some(AuditOutcome::of_error(text));
            }
        });
        self.audit.end(request_id.key(), kind, failure);
        if self.tracked.clients() > 0 {
            self.release_replies(request_id.conn);
        }
        if let Some(code) = code {
            self.statistics.note_code(&code, 1);
        }
        match members.filter(|_| kind == ReplyKind::Value) {
            Some(members) => members
                .iter()
                .for_each(|stamp| self.statistics.answered(*stamp, kind)),
            None => self.statistics.answered(request_id.stamp, kind),
        }
        self.answered.push_back(Answered {
            request_id,
            kind,
            denial,
            withheld: None,
        });
    }

    /// Answers a request whose reply cannot go straight into its connection: its scripts list their reads, or
    /// it is [withheld](Self::withheld).
    #[cold]
    fn reply_indirectly(
        &mut self,
        request_id: RequestId,
        write: Box<dyn FnOnce(&mut Replies<'_>) + '_>,
    ) {
        let version = self[request_id.conn].connection.version(request_id.seq);
        let mut out = OutBuf::new();
        let mut replies = Replies::client(&mut out, version);
        // The reply is copied twice on its way into the connection.
        replies.limit(self.room_for(request_id) / 3);
        write(&mut replies);
        // A transaction whose reply is cut has run all the same, so its messages are published.
        let kind = replies.outcome();
        let mut reply = match replies.is_cut() {
            true => format!("-{REPLY_LACKS_MEMORY}\r\n").into_bytes(),
            false => out.to_vec(),
        };
        drop(out);
        if let Some(since) = self.undeclared.end(request_id) {
            reply = self.track_listed_reads(request_id, since, &reply);
        }
        if self.withheld.remove(&request_id.key()) && kind == ReplyKind::Value {
            self.answered.push_back(Answered {
                request_id,
                kind,
                denial: None,
                withheld: Some(reply),
            });
        } else {
            self.reply_encoded(request_id, &reply);
        }
    }

    pub(crate) fn reply_encoded(&mut self, request_id: RequestId, reply: &[u8]) {
        self.reply(request_id, |replies| {
            Outcome::Done(reply).write_reply(replies);
        });
    }

    /// Writes a reply into its connection, and returns the reply's kind. If it answers another front end's
    /// batch, also returns the name and arrival time of each command in that batch.
    #[inline]
    fn write_reply(
        &mut self,
        RequestId { conn, seq, .. }: RequestId,
        write: impl FnOnce(&mut Replies<'_>),
    ) -> (ReplyKind, Option<Vec<Stamp>>) {
        let Some(client) = self.touch(conn).filter(|client| !client.is_overfull()) else {
            let mut nobody = Replies::nobody();
            write(&mut nobody);
            return (nobody.outcome(), None);
        };
        let connection = &mut client.connection;
        let (before, held_before) = (connection.output_bytes(), connection.held_bytes());
        let kind = match client.tracker {
            None => connection.reply(seq, write),
            Some(_) => connection.reply_stepwise(seq, write),
        };
        let written = (kind, client.bursts.remove(&seq));
        client.tries.remove(&seq);
        let bytes = connection.output_bytes().saturating_sub(before);
        let held = connection.held_bytes();
        if client.awaits == Some(seq) {
            (client.awaits, client.profile.is_blocked) = (None, false);
            if let (Some(database), ReplyKind::Value) = (client.database_after_exec.take(), kind) {
                client.profile.database = database;
            }
            if let Some(late) = client.late.take().filter(|late| !late.is_empty()) {
                connection.push(|replies| replies.encoded(&late.to_vec()));
            }
        }
        if !client.backlog.is_empty() || !client.held.is_empty() {
            self.resumed.insert(conn);
        }
        self.reply_bytes += bytes as u64;
        if bytes > SMALL_READ_BYTES {
            self.allowance.readers.insert(conn);
        }
        self.note_output(conn, held, held.saturating_sub(held_before));
        if self.fills_headroom(held_before)
            && held > held_before + SHORT_REPLY_BYTES
            && !self.is_link(conn)
        {
            self[conn].is_deaf = true;
        }
        written
    }

    #[inline]
    pub(crate) fn next_answered(&mut self) -> Option<Answered> {
        self.answered.pop_front()
    }

    pub(crate) fn conclude(&mut self, request_id: RequestId, outcome: &Outcome<'_>) {
        if !matches!(outcome, Outcome::Done(_))
            && self.get(request_id.conn).is_some_and(Client::is_tagged)
        {
            self.push_on_link(request_id.conn, wire::OUTCOME, |replies| {
                replies.bulk(&Tag::encode(outcome));
            });
        }
        if matches!(outcome, Outcome::Unknown(_))
            && let Some(tracker) = self
                .get_mut(request_id.conn)
                .and_then(|client| client.tracker.as_mut())
        {
            tracker.has_stray_write = true;
        }
        self.reply(request_id, self.outcome_writer(outcome));
    }

    /// Returns a function that writes `outcome` as a reply. It avoids copying a long reply from another node.
    #[inline]
    pub(crate) fn outcome_writer<'a>(
        &self,
        outcome: &'a Outcome<'a>,
    ) -> impl FnOnce(&mut Replies<'_>) + use<'a> {
        let passing = &self.memory.passing;
        let is_passing =
            matches!(outcome, Outcome::Done(reply) if std::ptr::eq(*reply, &**passing));
        let whole = is_passing.then(|| passing.clone());
        move |replies| match whole {
            Some(reply) => replies.adopt(&reply, reply.len()),
            None => outcome.write_reply(replies),
        }
    }

    pub(crate) fn reply_error(&mut self, request_id: RequestId, text: impl AsRef<[u8]>) {
        self.reply(request_id, |replies| replies.error_bytes(text.as_ref()));
    }

    pub(crate) fn reply_stored(&mut self, request_id: RequestId, stored: &[u8]) {
        self.reply(request_id, |replies| replay(stored, replies));
    }

    pub(crate) fn reply_ok(&mut self, request_id: RequestId, result: Result<(), &str>) {
        self.reply(request_id, |replies| replies.ok_or_error(result));
    }

    /// Refuses a request before it runs. This also aborts a transaction that is being queued.
    pub(crate) fn refuse(&mut self, request_id: RequestId, args: Args<'_>, text: &[u8]) {
        self.undeclared.end(request_id);
        let failure = Some(AuditOutcome::of_error(text));
        (self.audit).end(request_id.key(), ReplyKind::Nothing, failure);
        let client = &mut self[request_id.conn];
        if client.awaits == Some(request_id.seq) && client.database_after_exec.take().is_some() {
            client.awaits = None;
        }
        let mut text = text.to_vec();
        if args.get(0).eq_ignore_ascii_case(b"exec") {
            client.discard_transaction();
            let why = text.strip_prefix(b"ERR ").unwrap_or(&text);
            text = [b"EXECABORT Transaction discarded because of: ", why].concat();
        } else if let Some(transaction) = client.connection.transaction() {
            transaction.refuse();
        }
        (client.connection).reply(request_id.seq, |replies| replies.error_bytes(&text));
        self.statistics.refused(request_id.stamp, args, &text);
    }

    /// Sends another front end a push of type `arg`. It is RESP3 even on a RESP2 link, to differ from
    /// replies.
    pub(crate) fn push_on_link(
        &mut self,
        conn: ConnId,
        arg: &[u8],
        value: impl FnOnce(&mut Replies<'_>),
    ) {
        if let Some(link) = self.touch(conn) {
            link.connection.push_in(Some(Version::Resp3), |replies| {
                replies.push(2);
                replies.bulk(arg);
                value(replies);
            });
        }
    }

    /// Returns true if `to` is another front end that has so much unsent output that further replies must
    /// wait. Otherwise its connection would reach the limit and be closed, which affects all clients that
    /// share it.
    #[inline]
    pub(crate) fn is_choked(&self, to: ReplyTo) -> bool {
        matches!(to.origin, Origin::OrderedLink | Origin::NumberedLink)
            && (self.get(to.conn))
                .is_some_and(|link| link.connection.output_bytes() > LINK_OUTPUT_BYTES_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_kv::limits::HEADROOM_BYTES_MIN;

    use super::*;
    use crate::connection::profile::Profile;

    #[test]
    fn a_withheld_reply_is_limited_and_its_transaction_counts_as_run() {
        for lists_reads in [false, true] {
            let mut clients = Clients::default();
            let request_id = RequestId {
                conn: clients.open(Profile::default(), 0).profile.conn,
                ..RequestId::by_nobody(0)
            };
            clients.memory.headroom = Some(HEADROOM_BYTES_MIN as usize);
            clients.withheld.insert(request_id.key());
            if lists_reads {
                clients.undeclared.begin(request_id);
            }
            clients.reply(request_id, |replies| {
                let count = HEADROOM_BYTES_MIN as usize / 1000;
                replies.array(count);
                (0..count).for_each(|_| replies.bulk(&[0; 1000]));
            });
            let answered = clients.next_answered().expect("an answer");
            let reply = answered.withheld.expect("a withheld reply");
            assert_eq!(answered.kind, ReplyKind::Value);
            assert!(reply[1..].starts_with(REPLY_LACKS_MEMORY.as_bytes()));
        }
    }
}
