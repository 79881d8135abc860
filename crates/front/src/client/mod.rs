//! One entry for each client connection, the table of them, and how replies get into them.

mod backlog;
pub(crate) mod command;
pub(crate) mod handshake;
pub(crate) mod profile;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use kvorum_base::{ConnId, Slot};
use kvorum_kv::rights::IN_SCRIPT;
use kvorum_resp::{ArgsBuf, Connection, OutBuf, Outcome, Replies, Version};

use crate::catalog::Change;
use crate::held::Held;
use crate::limits::{
    ALL_HELD_BYTES_MAX, CLIENT_REQUEST_BYTES_MAX, CLIENT_REQUESTS_MAX, CONNECTION_REQUESTS_MAX,
    LISTENER_BYTES_MAX, OUTPUT_BYTES_MAX, OUTPUT_BYTES_PAUSE,
};
use crate::monitor::Monitors;
use crate::route::survey::Findings;
use crate::users::user::User;
use crate::{Door, Effect, Front, Order, Origin, Stamp};
use backlog::Backlog;
use profile::Profile;

/// Names a request: its connection, its number there, and what it is counted as.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Asked {
    pub(crate) conn: ConnId,
    pub(crate) seq: u32,
    pub(crate) stamp: Stamp,
}

impl Asked {
    pub(crate) fn key(self) -> (ConnId, u32) {
        (self.conn, self.seq)
    }
}

/// One client, or the link of another front end.
#[derive(Default, Debug)]
pub(crate) struct Client {
    pub(crate) profile: Profile,
    pub(crate) connection: Connection,
    pub(crate) origin: Origin,
    /// Its user, unless that may do everything.
    pub(crate) restricted: Option<Arc<User>>,
    pub(crate) user_made_ms: u64,
    /// Its user's rights have changed since MULTI.
    pub(crate) has_new_rights: bool,
    /// What it has logged in with: the hash of a password, the name in a certificate.
    pub(crate) password_hash: Vec<u8>,
    pub(crate) certified: Option<String>,
    /// Its change of users or settings that the shard manager has, with the request.
    pub(crate) change: Option<Box<(ArgsBuf, Change)>>,
    /// Its request that waits for the file of users.
    pub(crate) at_file: Option<Asked>,
    /// It has asked for a challenge, which no router of the first release does.
    pub(crate) is_challenged: bool,
    /// Of a link that has proved the secret: by which key. It has no user.
    pub(crate) link_key: Option<[u8; 32]>,
    /// Of a router's link: the port of its HTTP interface.
    pub(crate) router_http: Option<u16>,
    /// It has sent READONLY: replicas may answer its reads.
    pub(crate) is_readonly: bool,
    /// It has sent KVORUM.ROUTED.
    pub(crate) is_routed: bool,
    /// What it has chosen in place of the setting `pipeline-order`.
    pub(crate) orders_by_key: Option<bool>,
    /// Of a link: what the members of its unanswered bursts are counted as.
    pub(crate) bursts: BTreeMap<u32, Vec<Stamp>>,
    /// The names of the keys that it watches, with the version that each had.
    pub(crate) watched: Vec<(Vec<u8>, i64)>,
    pub(crate) order: Order,
    /// Its requests that cannot go on yet, in their order. Later ones are not looked at.
    pub(crate) held: VecDeque<Held>,
    /// The request that must be answered before later ones are looked at.
    pub(crate) awaits: Option<u32>,
    /// The slots of its MGETs, MSETs and their like that are on their way, each with the request that has it.
    pub(crate) spanned: BTreeMap<Slot, u32>,
    /// Messages that are to come behind that answer.
    pub(crate) late: Option<Box<OutBuf>>,
    /// What the nodes were asked for its present request.
    pub(crate) findings: Option<Box<Findings>>,
    /// The bytes of its pipeline and its pieces.
    pub(crate) request_bytes: usize,
    pub(crate) backlog: Backlog,
    /// It is closed once all that it has sent is answered.
    pub(crate) has_ended: bool,
    /// It listens, and does not read what it is told.
    is_deaf: bool,
    is_touched: bool,
    is_paused: bool,
}

impl Client {
    pub(crate) fn is_link(&self) -> bool {
        self.origin != Origin::Client
    }

    /// Whether it gets something without asking again.
    pub(crate) fn is_passive(&self, monitors: &Monitors) -> bool {
        let profile = &self.profile;
        self.is_link() || profile.is_listening() || profile.is_blocked || monitors.has(profile.conn)
    }

    /// Whether its next request must wait: for an earlier one, or for room.
    pub(crate) fn must_wait(&self) -> bool {
        !self.held.is_empty()
            || self.awaits.is_some()
            || self.backlog.is_choked
            || self.has_enough_pieces()
    }

    fn has_enough_pieces(&self) -> bool {
        self.profile.door == Door::Redis
            && (self.connection.outstanding() >= CLIENT_REQUESTS_MAX
                || self.request_bytes >= CLIENT_REQUEST_BYTES_MAX)
    }

    /// Whether it has more output than is kept for a client. It is closed at the end of the turn, and gets no
    /// further reply: a hundred kilobytes of requests can ask for gigabytes.
    pub(crate) fn is_overfull(&self) -> bool {
        self.is_deaf || self.connection.output_bytes() > OUTPUT_BYTES_MAX
    }

    /// Whether so many of its requests or replies wait inside that no further input should run.
    pub(crate) fn is_busy(&self) -> bool {
        self.connection.outstanding() >= CONNECTION_REQUESTS_MAX
            || self.has_enough_pieces()
            || self.connection.output_bytes() >= OUTPUT_BYTES_PAUSE
    }

    /// How many bytes of its input are in memory and have not run.
    pub(crate) fn input_bytes(&self) -> usize {
        self.connection.input_bytes() + self.backlog.bytes()
    }

    /// Whether it should not be read.
    fn is_full(&self) -> bool {
        self.backlog.is_full() || self.is_busy() && !self.backlog.is_choked
    }
}

/// All clients. The shell numbers them and uses numbers again; one that is out of date finds no client.
#[derive(Default, Debug)]
pub(crate) struct Clients {
    table: Vec<Option<Box<Client>>>,
    /// How many there are, and how many there have been.
    pub(crate) count: u64,
    pub(crate) opened: u64,
    /// How many were closed since they listened and did not read.
    pub(crate) deaf: u64,
    /// Clients that may have output, be full or be closing; each once.
    touched: Vec<ConnId>,
    /// Clients that were paused, were choked or had a backlog at the end of a turn since the last tick.
    slowed: BTreeSet<ConnId>,
}

impl Clients {
    pub(crate) fn open(&mut self, profile: Profile) -> &mut Client {
        let at = profile.conn.index as usize;
        if self.table.len() <= at {
            self.table.resize_with(at + 1, || None);
        }
        assert!(self.table[at].is_none(), "{at} was opened twice");
        self.count += 1;
        self.opened += 1;
        let client = self.table[at].insert(Box::default());
        client.profile = profile;
        client.profile.serial = self.opened;
        client
    }

    pub(crate) fn close(&mut self, conn: ConnId) -> Option<Box<Client>> {
        self.get(conn)?;
        self.count -= 1;
        self.table[conn.index as usize].take()
    }

    #[inline]
    pub(crate) fn get(&self, conn: ConnId) -> Option<&Client> {
        let client = self.table.get(conn.index as usize)?.as_deref();
        client.filter(|client| client.profile.conn == conn)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, conn: ConnId) -> Option<&mut Client> {
        let client = self.table.get_mut(conn.index as usize)?.as_deref_mut();
        client.filter(|client| client.profile.conn == conn)
    }

    /// A client, which is looked at again at the end of this turn.
    #[inline]
    pub(crate) fn touch(&mut self, conn: ConnId) -> Option<&mut Client> {
        if !std::mem::replace(&mut self.get_mut(conn)?.is_touched, true) {
            self.touched.push(conn);
        }
        self.get_mut(conn)
    }

    pub(crate) fn is_link(&self, conn: ConnId) -> bool {
        self.get(conn).is_some_and(Client::is_link)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Client> {
        self.table.iter().filter_map(Option::as_deref)
    }

    /// The connections that a client at this port sees: one Redis has no links.
    pub(crate) fn seen_at(&self, door: Door) -> impl Iterator<Item = &Profile> {
        let is_seen = move |client: &&Client| door != Door::Redis || !client.is_link();
        self.iter().filter(is_seen).map(|client| &client.profile)
    }

    /// Tells a client something that it has not asked for. One that does not read what it was told before is
    /// closed.
    pub(crate) fn notice(&mut self, conn: ConnId, write: impl FnOnce(&mut Replies<'_>)) {
        let Some(client) = self.touch(conn).filter(|client| !client.is_deaf) else {
            return;
        };
        let late_bytes = client.late.as_ref().map_or(0, |late| late.len());
        if client.connection.output_bytes() + late_bytes > LISTENER_BYTES_MAX {
            client.is_deaf = true;
            self.deaf += 1;
        } else if let Some(late) = &mut client.late {
            write(&mut Replies::client(late, Version::Resp3));
        } else {
            client.connection.push(write);
        }
    }

    /// At the end of a turn: output for each client that has some, and whether to read it.
    pub(crate) fn flush(&mut self, effects: &mut Vec<Effect>) {
        let mut touched = std::mem::take(&mut self.touched);
        for conn in touched.drain(..) {
            let Some(client) = self.get_mut(conn) else {
                continue;
            };
            client.is_touched = false;
            client.backlog.end_turn();
            if client.has_ended && client.held.is_empty() && client.backlog.is_empty() {
                client.connection.close_when_answered();
            }
            if !client.connection.output().is_empty() {
                effects.push(Effect::Output(conn));
            }
            if client.connection.is_finished() || client.is_overfull() {
                effects.push(Effect::Close(conn));
            } else if client.is_full() != client.is_paused {
                client.is_paused = !client.is_paused;
                effects.push(match client.is_paused {
                    true => Effect::Pause(conn),
                    false => Effect::Resume(conn),
                });
            }
            if client.is_paused || client.backlog.is_choked || !client.backlog.is_empty() {
                self.slowed.insert(conn);
            }
        }
        self.touched = touched;
    }

    /// At a tick: notes which clients are choked, and gives those whose input may be able to go on.
    pub(crate) fn look_at_slowed(&mut self) -> BTreeSet<ConnId> {
        let slowed = std::mem::take(&mut self.slowed);
        let backlogs = slowed
            .iter()
            .filter_map(|conn| Some(self.get(*conn)?.backlog.bytes()));
        let has_room = backlogs.sum::<usize>() < ALL_HELD_BYTES_MAX;
        for conn in &slowed {
            if let Some(client) = self.touch(*conn) {
                let is_stuck = client.connection.output().len() >= OUTPUT_BYTES_PAUSE;
                client.backlog.is_choked = is_stuck
                    && has_room
                    && !client.is_link()
                    && client.connection.is_authenticated();
            }
        }
        slowed
    }

    /// The links of the routers that can read pushes.
    pub(crate) fn routers(&self) -> Vec<ConnId> {
        let routers = self
            .iter()
            .filter(|client| client.router_http.is_some() && client.is_challenged);
        routers.map(|client| client.profile.conn).collect()
    }
}

/// For the client whose request is being run: only an event closes a connection.
impl Index<ConnId> for Clients {
    type Output = Client;

    #[inline]
    fn index(&self, conn: ConnId) -> &Client {
        self.get(conn).expect("an open connection")
    }
}

impl IndexMut<ConnId> for Clients {
    #[inline]
    fn index_mut(&mut self, conn: ConnId) -> &mut Client {
        self.get_mut(conn).expect("an open connection")
    }
}

impl Front {
    /// Answers a request and counts it. `write` is called even if the client is gone.
    #[inline]
    pub(crate) fn reply(&mut self, asked: Asked, write: impl FnOnce(&mut Replies<'_>)) {
        let Asked { conn, seq, stamp } = asked;
        let (statistics, mut in_script) = (&mut self.statistics, None);
        let write = |replies: &mut Replies<'_>| {
            write(replies);
            if let Some(text) = replies.failure() {
                in_script = text.strip_prefix(IN_SCRIPT).map(Box::<[u8]>::from);
                if let Some(code) = replies.own_code() {
                    statistics.note_code(code);
                }
            }
        };
        let client = self.clients.touch(conn);
        let outcome = if let Some(client) = client.filter(|client| !client.is_overfull()) {
            let connection = &mut client.connection;
            let before = connection.output_bytes();
            let outcome = connection.reply(seq, write);
            self.told_bytes += connection.output_bytes().saturating_sub(before) as u64;
            if !client.backlog.is_empty() || !client.held.is_empty() {
                self.resumed.insert(conn);
            }
            if let Some(members) = client
                .bursts
                .remove(&seq)
                .filter(|_| outcome == Outcome::Value)
            {
                return members
                    .into_iter()
                    .for_each(|stamp| self.statistics.answered(stamp, outcome));
            }
            if !client.spanned.is_empty() {
                client.spanned.retain(|_, request| *request != seq);
            }
            if client.awaits == Some(seq) {
                client.awaits = None;
                client.profile.is_blocked = false;
                if let Some(late) = client.late.take().filter(|late| !late.is_empty()) {
                    connection.push(|replies| replies.encoded(&late.to_vec()));
                }
            }
            outcome
        } else {
            let mut nobody = Replies::nobody();
            write(&mut nobody);
            nobody.outcome()
        };
        self.statistics.answered(stamp, outcome);
        if let Some(sentence) = in_script {
            self.note_denial_in_script(conn, &sentence);
        }
        if !self.messages.unsent.is_empty() {
            self.publish_unsent(asked, outcome == Outcome::Value);
        }
        self.maybe_end_flight(asked, outcome);
    }

    pub(crate) fn reply_error(&mut self, asked: Asked, text: impl AsRef<[u8]>) {
        self.reply(asked, |replies| replies.error_bytes(text.as_ref()));
    }

    /// Answers with OK, or with this error.
    pub(crate) fn reply_ok(&mut self, asked: Asked, result: Result<(), &str>) {
        match result {
            Ok(()) => self.reply(asked, |replies| replies.ok()),
            Err(text) => self.reply_error(asked, text),
        }
    }
}
