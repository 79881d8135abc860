//! Where a client is served: on the event loop or on a [front thread](crate::mail), and how it moves.
//!
//! A client that is to move is *leaving*: its input is no longer parsed. It moves once nothing of it is in
//! flight, with its login, its transaction, its unparsed input and its unsent output.

use kvorum_base::ConnId;
use kvorum_resp::Version;

use super::Clients;
use super::client::Client;
use super::profile::UNCOUNTED_OUTPUT_BYTES;
use crate::bugs;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::{LARGE_REQUEST_BYTES, SETTLING_REQUESTS_MAX, SMALL_READ_BYTES};
use crate::request::Cause;

#[derive(Default, Debug)]
pub(crate) enum Place {
    #[default]
    Loop,
    /// This is the loop's placeholder for a client on a thread.
    Placeholder(Placeholder),
    /// The client is on this thread, which has last reported this activity.
    Thread(Activity),
}

#[derive(Debug)]
pub(crate) struct Placeholder {
    pub(crate) thread: usize,
    activity: Activity,
    /// Set if the users have changed since the client left; true if they were the first to be received.
    pub(crate) new_users: Option<bool>,
}

/// The attributes of a client that change while it is on a thread.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Activity {
    /// The tick of the last input, rounded down, so that a busy client is seldom reported.
    active_tick: u64,
    last_command: &'static str,
    database: u8,
    is_watching: bool,
    /// The bytes of unsent replies, or 0 if CLIENT LIST does not count so few.
    output_bytes: usize,
}

/// What clients take of the limits that hold for the whole process.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Usage {
    pub(crate) clients: u64,
    /// The bytes of unanswered requests and of unparsed input.
    pub(crate) request_bytes: usize,
    /// The memory of all long output, and the bytes of the large replies among it.
    pub(crate) held_bytes: usize,
    pub(crate) unread_bytes: usize,
    /// The number and the bytes of the requests in threads' pipeline queues.
    pub(crate) queued: (usize, usize),
}

/// Decides when a client moves to a thread. One that has had to come back waits twice as long each time.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Settling {
    /// The number of requests in a row that a thread could have run.
    count: u16,
    needed: u16,
}

const ACTIVITY_TICKS: u64 = 10;

impl Usage {
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            clients: self.clients + other.clients,
            request_bytes: self.request_bytes + other.request_bytes,
            held_bytes: self.held_bytes + other.held_bytes,
            unread_bytes: self.unread_bytes + other.unread_bytes,
            queued: (
                self.queued.0 + other.queued.0,
                self.queued.1 + other.queued.1,
            ),
        }
    }
}

impl Settling {
    pub(crate) fn note(&mut self, suits_thread: bool) {
        self.count = self.count.saturating_add(1) * u16::from(suits_thread);
    }

    pub(crate) fn note_return(&mut self) {
        self.needed = self
            .needed
            .max(SETTLING_REQUESTS_MAX.min(self.needed.saturating_mul(2) | 1));
    }

    pub(crate) fn stay(&mut self) {
        self.needed = u16::MAX;
    }
}

impl Client {
    pub(crate) fn as_placeholder(&self) -> Option<&Placeholder> {
        match &self.place {
            Place::Placeholder(away) => Some(away),
            Place::Loop | Place::Thread(_) => None,
        }
    }

    #[inline]
    pub(crate) fn is_on_thread(&self) -> bool {
        matches!(self.place, Place::Thread(_))
    }

    /// Returns true if a client of the loop has lately sent only requests that suit a thread, and has no
    /// state that other parts of the loop use.
    pub(crate) fn may_move_out(&mut self) -> bool {
        let is_plain = match self.profile.mode {
            PortMode::Redis => true,
            PortMode::Primary => !(self.is_readonly || self.is_routed),
            PortMode::Replica | PortMode::Sentinel => false,
        };
        self.settling.count > self.settling.needed
            && is_plain
            && !(self.is_link() || self.is_internal || self.incarnation.is_some())
            && self.link_key.is_none()
            && self.tracker.is_none()
            && !(self.profile.is_listening() || self.profile.is_blocked)
            && self.connection.is_authenticated()
            && self.connection.transaction().is_none()
            && self.connection.input_bytes() <= LARGE_REQUEST_BYTES
            && !(self.is_ending() || self.has_ended)
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.connection.is_closing() || self.is_overfull()
    }

    /// Returns true if nothing of this client is in flight.
    pub(crate) fn is_at_rest(&self, env: &Env) -> bool {
        let for_loop = self.held.iter().filter(|held| held.cause == Cause::Loop);
        self.connection.outstanding() as usize == for_loop.count() && self.request_bytes == 0
            || env.config.planted.has(bugs::CLIENT_MOVED_BUSY)
    }

    pub(crate) fn is_watching(&self) -> bool {
        (self.as_placeholder()).map_or(!self.watched.is_empty(), |away| away.activity.is_watching)
    }

    /// Returns the bytes of unsent replies, also for a placeholder.
    pub(crate) fn shown_output_bytes(&self) -> usize {
        (self.as_placeholder()).map_or(self.connection.output_bytes(), |away| {
            away.activity.output_bytes
        })
    }

    pub(crate) fn activity(&self) -> Activity {
        let output_bytes = self.connection.output_bytes();
        Activity {
            active_tick: self.profile.active_tick / ACTIVITY_TICKS * ACTIVITY_TICKS,
            last_command: self.profile.last_command,
            database: self.profile.database,
            is_watching: !self.watched.is_empty(),
            output_bytes: output_bytes * usize::from(output_bytes > UNCOUNTED_OUTPUT_BYTES),
        }
    }

    /// Updates a placeholder.
    pub(crate) fn follow(&mut self, activity: Activity) {
        if let Place::Placeholder(away) = &mut self.place {
            away.activity = activity;
            let profile = &mut self.profile;
            (profile.active_tick, profile.database) = (activity.active_tick, activity.database);
            profile.last_command = activity.last_command;
        }
    }

    pub(crate) fn placeholder(&self, thread: usize) -> Box<Self> {
        let mut placeholder = Box::new(Self {
            profile: self.profile.clone(),
            restricted: self.restricted.clone(),
            user_made_ms: self.user_made_ms,
            is_readonly: self.is_readonly,
            place: Place::Placeholder(Placeholder {
                thread,
                activity: self.activity(),
                new_users: None,
            }),
            ..Self::default()
        });
        placeholder.connection.set_authenticated(true);
        if self.profile.protocol == Version::Resp3.number() {
            placeholder.connection.set_version(0, Version::Resp3);
        }
        placeholder
    }
}

impl Clients {
    /// Removes a client or a placeholder, without closing its connection.
    pub(crate) fn take_out(&mut self, conn: ConnId) -> Option<Box<Client>> {
        self.get(conn)?;
        let mut client = self.table[conn.index as usize].take()?;
        self.count -= 1;
        self.backlog_bytes -= std::mem::take(&mut client.backlog.counted_bytes);
        Some(client)
    }

    /// Adds a client that has moved here, or a placeholder. Its socket is not paused.
    pub(crate) fn put_in(&mut self, mut client: Box<Client>) {
        let (conn, held) = (client.profile.conn, client.connection.held_bytes());
        (client.is_touched, client.is_paused, client.is_leaving) = (false, false, false);
        (client.backlog.is_choked, client.settling.count) = (false, 0);
        if client.connection.output_bytes() > SMALL_READ_BYTES {
            self.allowance.readers.insert(conn);
        }
        if client.as_placeholder().is_none() {
            self.resumed.insert(conn);
        }
        if !client.held.is_empty() {
            self.holding.insert(conn);
        }
        self.insert(client);
        self.note_output(conn, held, held);
    }

    /// Removes and returns the clients that this turn has touched, so that some can move before the flush.
    pub(crate) fn take_touched(&mut self) -> Vec<ConnId> {
        std::mem::take(&mut self.touched)
    }

    pub(crate) fn restore_touched(&mut self, mut touched: Vec<ConnId>) {
        touched.append(&mut self.touched);
        self.touched = touched;
    }

    /// Returns the memory of this front end's own clients. `queued_bytes` is that of their requests.
    pub(crate) fn usage(&self, queued_bytes: usize) -> Usage {
        Usage {
            request_bytes: queued_bytes + self.backlog_bytes,
            held_bytes: self.held_bytes(),
            unread_bytes: self.unread_bytes(),
            ..Usage::default()
        }
    }
}
