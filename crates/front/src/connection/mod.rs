//! The connections of clients. They know nothing of shards.
//!
//! - [`client`], [`profile`]: a connection's state; [`handshake`], [`command`]: commands that change it;
//! - [`backlog`], [`held`]: input and requests that wait; [`replies`]: the way back;
//! - [`allowance`]: the memory of large reads; [`large`]: the size and number of large requests;
//! - [`place`]: which thread serves a client; [`writes`]: what its requests may change;
//! - [`permission`]: which requests a client may send; [`transaction`]: its MULTI and WATCH;
//! - [`tracking`], [`tracked`]: the keys that clients have cached; [`tracking_commands`],
//!   [`tracking_options`]: CLIENT TRACKING.

pub(crate) mod allowance;
mod backlog;
pub(crate) mod client;
pub(crate) mod command;
pub(crate) mod handshake;
pub(crate) mod headroom;
pub(crate) mod held;
pub(crate) mod large;
pub(crate) mod pause;
pub(crate) mod permission;
pub(crate) mod place;
pub(crate) mod profile;
pub(crate) mod replies;
pub(crate) mod stamps;
mod tracked;
pub(crate) mod tracking;
mod tracking_commands;
mod tracking_options;
pub(crate) mod transaction;
mod undeclared;
pub(crate) mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};

use kvorum_base::ConnId;
use kvorum_kv::Spec;
use kvorum_resp::{Args, Replies, Version};

use crate::audit::{Audit, AuditLine};
use crate::event::{Effect, PortMode};
use crate::limits::{ALL_HELD_BYTES_MAX, HOLDER_BYTES_MIN, OUTPUT_BYTES_PAUSE};
use crate::request::RequestId;
use crate::settings::output_limits::OutputLimits;
use crate::statistics::Statistics;
use client::Client;
use pause::Pause;
use profile::Profile;
use replies::Answered;

/// All client connections. Connection indexes are reused, but an outdated `ConnId` finds no client.
#[derive(Default, Debug)]
pub(crate) struct Clients {
    pub(crate) stamps: stamps::SlotStamps,
    table: Vec<Option<Box<Client>>>,
    /// The number of open connections, and (`opened`) of all connections since the start.
    pub(crate) count: u64,
    pub(crate) opened: u64,
    /// The number of clients that were closed because they did not read the messages pushed to them.
    pub(crate) deaf: u64,
    /// The number of clients that were closed for too much unsent output, including subscribers.
    pub(crate) overfull: u64,
    /// The clients whose requests may have been answered since the last check for the slow log.
    flushed: Vec<ConnId>,
    /// The clients to check for output, backpressure or closing when this loop iteration ends, each once.
    touched: Vec<ConnId>,
    /// The clients that were under backpressure or had unparsed input after a loop iteration in this tick.
    slowed: BTreeSet<ConnId>,
    /// The clients with requests that cannot run yet. `retries_held` is true if those should be retried now.
    pub(crate) holding: BTreeSet<ConnId>,
    pub(crate) retries_held: bool,
    /// The clients that got a reply, and have further requests or input that waited for it.
    pub(crate) resumed: BTreeSet<ConnId>,
    /// The connections that come from other routers and nodes.
    pub(crate) links: BTreeSet<ConnId>,
    pub(crate) allowance: allowance::Allowance,
    pub(crate) memory: headroom::ReplyMemory,
    permits: large::Permits,
    pub(crate) pause: Pause,
    pub(crate) output_limits: OutputLimits,
    pub(crate) tracked: tracking::Tracked,
    undeclared: undeclared::Undeclared,
    /// The answered requests of which the other parts of the front end have not been notified yet.
    answered: VecDeque<Answered>,
    /// The transactions whose replies must wait until the other nodes have confirmed their messages.
    pub(crate) withheld: BTreeSet<(ConnId, u32)>,
    /// The sum of [`Client::rationed_input_bytes`], as of the last loop iteration.
    pub(crate) backlog_bytes: usize,
    /// The bytes of all replies so far.
    pub(crate) reply_bytes: u64,
    pub(crate) statistics: Statistics,
    pub(crate) audit: Audit,
    /// What the clients of this process's other threads take of its limits.
    pub(crate) elsewhere: place::Usage,
}

impl Clients {
    pub(crate) fn open(&mut self, mut profile: Profile, ids_above: u64) -> &mut Client {
        self.opened += 1;
        profile.serial = ids_above + self.opened;
        self.insert(Box::new(Client {
            profile,
            ..Client::default()
        }))
    }

    fn insert(&mut self, client: Box<Client>) -> &mut Client {
        let at = client.profile.conn.index as usize;
        if self.table.len() <= at {
            self.table.resize_with(at + 1, || None);
        }
        assert!(self.table[at].is_none(), "{at} was opened twice");
        self.count += 1;
        self.table[at].insert(client)
    }

    pub(crate) fn close(&mut self, conn: ConnId) -> Option<Box<Client>> {
        self.get(conn)?;
        self.end_tracking(conn);
        self.undeclared.closed(conn);
        self.audit.closed(conn);
        self.links.remove(&conn);
        self.set_link_headroom(conn, None);
        let mut client = self.take_out(conn)?;
        self.overfull += u64::from(client.is_overfull());
        // Log unanswered requests too: the slowest ones are those that their clients abandon.
        self.statistics.log_slow(
            &mut client.pending,
            (&client.profile.address, &client.profile.name),
            |_| true,
        );
        Some(client)
    }

    /// Records a request for the slow log and the hot-key statistics. Requests from other front ends are
    /// skipped, since the sender records them. `named` is `args` with the database number added to each key.
    #[inline]
    pub(crate) fn observe(
        &mut self,
        request_id: RequestId,
        spec: &Spec,
        args: Args<'_>,
        named: Args<'_>,
    ) {
        if let Some(client) = &mut self.table[request_id.conn.index as usize]
            && !(client.is_link() || client.is_internal)
        {
            self.statistics
                .keep(&mut client.pending, request_id.seq, spec, args);
            self.statistics.hot.note(spec, named);
        }
    }

    pub(crate) fn note_refused_login(&mut self, conn: ConnId, user: &[u8]) {
        let line = AuditLine::refused_login(user, &self[conn].profile.address);
        self.audit.ended.push(line);
    }

    /// Keeps a client's unanswered requests out of the slow log, since they have waited behind a blocked one.
    pub(crate) fn forget_arrivals(&mut self, conn: ConnId) {
        if let Some(client) = self.get_mut(conn) {
            client.pending = Default::default();
        }
    }

    /// Checks the requests whose replies were just written, and adds the slow ones to the slow log.
    pub(crate) fn log_slow(&mut self) {
        for conn in self.flushed.drain(..) {
            if let Some(client) = self.table[conn.index as usize].as_deref_mut() {
                let (is_link, profile) = (client.is_link(), &client.profile);
                let is_over = |seq| is_link || client.connection.is_answered(seq);
                self.statistics.log_slow(
                    &mut client.pending,
                    (&profile.address, &profile.name),
                    is_over,
                );
            }
        }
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

    /// Returns a client, and schedules it to be flushed at the end of this event-loop iteration.
    #[inline]
    pub(crate) fn touch(&mut self, conn: ConnId) -> Option<&mut Client> {
        if !std::mem::replace(&mut self.get_mut(conn)?.is_touched, true) {
            self.touched.push(conn);
        }
        self.get_mut(conn)
    }

    /// Makes a client the first to be flushed at the end of this event-loop iteration.
    pub(crate) fn flush_first(&mut self, conn: ConnId) {
        if let Some(at) = self.touched.iter().rposition(|touched| *touched == conn) {
            self.touched[..=at].rotate_right(1);
        }
    }

    pub(crate) fn is_link(&self, conn: ConnId) -> bool {
        self.get(conn).is_some_and(Client::is_link)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Client> {
        self.table.iter().filter_map(Option::as_deref)
    }

    /// Returns the connections for CLIENT LIST. At the port that acts as a standalone Redis, the list omits
    /// the connections from routers and other nodes.
    pub(crate) fn seen_at(&self, mode: PortMode) -> impl Iterator<Item = &Profile> {
        let is_seen = move |client: &&Client| {
            (mode != PortMode::Redis || !client.is_front_end())
                && !(client.is_killed && client.as_placeholder().is_some())
        };
        self.iter().filter(is_seen).map(|client| &client.profile)
    }

    /// Pushes an unsolicited message to a client. A client with too much unread output is closed instead.
    pub(crate) fn notice(&mut self, conn: ConnId, write: impl FnOnce(&mut Replies<'_>)) {
        self.stamps.stamp_message();
        self.notice_unstamped(conn, write);
    }

    /// Like [`Self::notice`], but it does not force a new ReadIndex round on later reads from local replicas.
    /// That is safe for a MONITOR line, since seeing one does not imply that its command has taken effect.
    pub(crate) fn notice_unstamped(&mut self, conn: ConnId, write: impl FnOnce(&mut Replies<'_>)) {
        let (limits, is_full) = (self.output_limits, self.reply_room() == 0);
        let Some(client) = self.touch(conn).filter(|client| !client.is_deaf) else {
            return;
        };
        let held = client.connection.held_bytes();
        if !client.has_room_for_push(&limits)
            || is_full && held > HOLDER_BYTES_MIN && !client.is_link()
        {
            client.is_deaf = true;
            self.deaf += 1;
        } else if let Some(late) = &mut client.late {
            write(&mut Replies::client(late, Version::Resp3));
        } else {
            client.connection.push(write);
            let after = client.connection.held_bytes();
            self.note_output(conn, after, after.saturating_sub(held));
        }
    }

    /// Ends a loop iteration: emits the effects that write to, close, pause or resume the affected clients.
    pub(crate) fn flush(&mut self, effects: &mut Vec<Effect>) {
        self.recount_output();
        effects.extend(self.audit.ended.drain(..).map(Box::new).map(Effect::Audit));
        let normal = self.output_limits.normal;
        let (mut touched, mut backlog_change) = (std::mem::take(&mut self.touched), 0);
        for conn in touched.drain(..) {
            let Some(client) = self.get_mut(conn) else {
                continue;
            };
            client.is_touched = false;
            backlog_change += client.backlog.end_turn(client.rationed_input_bytes());
            client.is_deaf |= normal.is_over_hard(client.connection.output_bytes())
                && client.has_output_limit()
                && !client.profile.is_listening();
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
            let has_pending = !client.pending.is_empty();
            if client.is_paused || client.backlog.is_choked || !client.backlog.is_empty() {
                self.slowed.insert(conn);
            }
            if has_pending {
                self.flushed.push(conn);
            }
        }
        self.touched = touched;
        self.backlog_bytes = self.backlog_bytes.strict_add_signed(backlog_change);
    }

    /// Marks the clients that do not read their replies, and retries all waiting requests and buffered input.
    pub(crate) fn tick(&mut self) {
        // Update the slow log here too, in case the I/O loop sends no `Event::Moment`, which usually does it.
        self.log_slow();
        self.forget_done_readers();
        self.statistics.hot.tick();
        self.send_delayed_invalidations();
        self.retries_held |= !self.holding.is_empty();
        let slowed = std::mem::take(&mut self.slowed);
        let backlogs = slowed
            .iter()
            .filter_map(|conn| Some(self.get(*conn)?.backlog.bytes()));
        let has_room = backlogs.sum::<usize>() < ALL_HELD_BYTES_MAX.min(self.reply_room());
        for conn in &slowed {
            if let Some(client) = self.touch(*conn) {
                let is_stuck = client.connection.output().len() >= OUTPUT_BYTES_PAUSE;
                client.backlog.is_choked = is_stuck
                    && has_room
                    && !client.is_link()
                    && client.connection.is_authenticated();
            }
        }
        self.resumed.extend(slowed);
    }

    /// Once a second: closes the clients whose output has been above their soft limit for too long.
    pub(crate) fn check_soft_limits(&mut self) {
        let (limits, mut overdue) = (self.output_limits, Vec::new());
        for client in self
            .table
            .iter_mut()
            .flatten()
            .filter(|client| client.has_output_limit())
        {
            let limit = if client.profile.is_listening() {
                limits.pubsub
            } else {
                limits.normal
            };
            client.checks_over_soft_limit =
                match limit.is_over_soft(client.connection.output_bytes()) {
                    true => client.checks_over_soft_limit + 1,
                    false => 0,
                };
            if client.checks_over_soft_limit > limit.soft_seconds {
                client.is_deaf = true;
                overdue.push(client.profile.conn);
            }
        }
        for conn in overdue {
            self.touch(conn);
        }
    }

    /// Returns the connections from routers that are new enough to understand pushes.
    pub(crate) fn routers(&self) -> Vec<ConnId> {
        let routers = self
            .links
            .iter()
            .map(|conn| &self[*conn])
            .filter(|client| client.router_http.is_some() && client.incarnation.is_some());
        routers.map(|client| client.profile.conn).collect()
    }

    /// Returns the HTTP address of each router with links here, and its number of links. The host comes from
    /// the link's socket, since otherwise a router could claim any host.
    pub(crate) fn router_addresses(&self) -> Vec<(String, u64)> {
        let mut found = BTreeMap::new();
        for client in self.iter() {
            if let Some(port) = client.router_http
                && let Some((host, _)) = client.profile.address.rsplit_once(':')
            {
                *found.entry(format!("{host}:{port}")).or_default() += 1;
            }
        }
        found.into_iter().collect()
    }

    /// Describes the routers and nodes whose links have authenticated with another key than `key`.
    pub(crate) fn links_without_key(&self, key: Option<[u8; 32]>) -> Vec<String> {
        let is_other = |proved| Some(proved) != key;
        let links = self
            .iter()
            .filter(|link| link.is_link() && link.link_key.is_some_and(is_other));
        let names = links.map(|link| {
            let address = &link.profile.address;
            let host = address
                .rsplit_once(':')
                .map_or(&**address, |(host, _)| host);
            match link.router_http {
                Some(port) => format!("the router at {host}:{port}"),
                None => format!("a node at {host}"),
            }
        });
        names.collect()
    }

    pub(crate) fn select(&self, is_meant: impl Fn(&Client) -> bool) -> Vec<ConnId> {
        let meant = self.iter().filter(|client| is_meant(client));
        meant.map(|client| client.profile.conn).collect()
    }

    pub(crate) fn check(&self) {
        for client in self.iter() {
            let conn = client.profile.conn;
            let is_known = client.held.is_empty() || self.holding.contains(&conn);
            assert!(is_known, "{conn} is forgotten");
            client.connection.check();
        }
    }
}

/// Panics if the client is closed. While its request runs it is open, since closing is a separate event.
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
