//! One connection: its state, and which user it is.
//!
//! *Protected mode*: while `default` needs no password, no client of another host becomes that user. Its
//! connection stays open, since it may still name another user or prove the cluster's secret.

use core::net::SocketAddr;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kvorum_base::texts::KeptTexts;
use kvorum_kv::catalog::{RESTORER, STANDBY_WRITER};
use kvorum_kv::{NodeCommand, Run, Spec};
use kvorum_resp::{Connection, OutBuf};

use super::backlog::Backlog;
use super::held::Held;
use super::place::{Place, Settling};
use super::profile::Profile;
use super::tracking::Tracker;
use crate::audit::AuditLine;
use crate::backend::local::PendingRequests;
use crate::event::PortMode;
use crate::limits::{
    CLIENT_REQUEST_BYTES_MAX, CLIENT_REQUESTS_MAX, CONNECTION_REQUESTS_MAX, LISTENER_BYTES_MAX,
    OUTPUT_BYTES_MAX, OUTPUT_BYTES_PAUSE,
};
use crate::receipt::ReceiptId;
use crate::request::{Origin, RequestId};
use crate::settings::output_limits::OutputLimits;
use crate::statistics::Stamp;
use crate::statistics::pending::Pending;
use crate::users::DEFAULT;
use crate::users::user::User;

pub(crate) const PROTECTED: &str = "DENIED kvorum is in protected mode: the user 'default' has no password, \
    so only clients on the loopback interface may use it. Start this process with --password, or set one \
    from there with ACL SETUSER default >PASSWORD";

/// The state of one incoming connection: from a client, or from another router or node.
#[derive(Default, Debug)]
pub(crate) struct Client {
    pub(crate) profile: Profile,
    pub(crate) connection: Connection,
    pub(crate) origin: Origin,
    /// The client's ACL user; `None` if that user has all permissions.
    pub(crate) restricted: Option<Arc<User>>,
    pub(crate) user_made_ms: u64,
    /// True if the user's permissions have changed since MULTI.
    pub(super) has_new_permissions: bool,
    /// The hash of the password that the client logged in with. `certified` is its TLS certificate's name.
    pub(crate) password_hash: Vec<u8>,
    pub(crate) certified: Option<String>,

    /// The ACL LOAD or SAVE that waits for the I/O loop to read or write the ACL file.
    pub(crate) at_file: Option<RequestId>,
    /// If the peer is another front end: its process id, [`crate::Config::incarnation`].
    pub(crate) incarnation: Option<u64>,
    /// For a router's link: when the first command was relayed to it since its last input.
    pub(crate) asked_tick: u64,
    /// The key with which the connection has proved the cluster's secret. It then has no user.
    pub(crate) link_key: Option<[u8; 32]>,
    /// If the connection comes from a router: the port of that router's HTTP interface.
    pub(crate) router_http: Option<u16>,
    /// True for the dashboard's own connection, whose requests stay out of the slow log and the hot keys.
    pub(crate) is_internal: bool,
    /// True after READONLY: replicas may answer the client's reads.
    pub(crate) is_readonly: bool,
    /// The sequence number of the request that follows the client's last CLUSTER NODES.
    pub(crate) after_map: Option<u32>,
    /// True after KVORUM.ROUTED, by which a tool asks the node to route its requests.
    pub(crate) is_routed: bool,
    /// True if the client's pipeline need only be ordered per key (KVORUM.ORDER). Overrides `pipeline-order`.
    pub(crate) orders_by_key: Option<bool>,
    /// If the peer is a front end: the name and arrival time of its batched commands, for command statistics.
    pub(crate) bursts: BTreeMap<u32, Vec<Stamp>>,
    /// If the peer is a front end: the request id of each unanswered pop, under which replicas store its
    /// reply. The id is kept since a pop first runs as a read, and is only logged if it finds an element.
    pub(crate) tries: BTreeMap<u32, ReceiptId>,
    /// For another front end: the script texts that it has sent here, which its later requests may omit.
    pub(crate) texts: Option<Box<KeptTexts>>,
    pub(crate) watched: Vec<(Vec<u8>, i64)>,
    /// The database of the last SELECT in the client's open transaction.
    pub(super) queued_database: Option<u8>,
    /// The audit log's lines for the commands of that transaction.
    pub(crate) queued_lines: Vec<AuditLine>,
    /// The database that becomes selected if the EXEC that the client [awaits](Self::awaits) runs.
    pub(crate) database_after_exec: Option<u8>,
    pub(crate) order: PendingRequests,
    pub(crate) tracker: Option<Box<Tracker>>,
    /// The sequence number of the last request that `CLIENT PAUSE WRITE` would hold.
    pub(super) last_write: Option<u32>,
    /// The requests that cannot run yet, in order. Later input is not parsed meanwhile.
    pub(crate) held: VecDeque<Held>,
    /// The sequence number of a request that must be answered before later input is parsed.
    pub(crate) awaits: Option<u32>,

    /// Pub/sub messages that are held back until the client has the reply to the request in `awaits`.
    pub(crate) late: Option<Box<OutBuf>>,

    /// The number of the client's subscriptions whose confirmations wait for the other nodes.
    pub(crate) withheld_count: u32,
    /// The number of the client's PUBLISH requests whose replies wait for the other nodes.
    pub(crate) unconfirmed_count: u32,

    /// The bytes of the client's queued commands and sub-requests.
    pub(crate) request_bytes: usize,
    /// The small quota of bytes for this client's unanswered requests, if those of all clients together
    /// exceeded [`crate::Config::buffer_bytes`].
    pub(crate) ration_bytes: Option<usize>,
    /// True if the client's unfinished request is large, and waits for a [permit](super::large).
    pub(super) awaits_permit: bool,
    pub(crate) backlog: Backlog,
    pub(super) pending: Pending,
    /// True if the client sends no more. It is closed once all its requests are answered.
    pub(crate) has_ended: bool,
    /// True if the client itself has ended its input, and not this process, as at a shutdown.
    pub(crate) is_half_closed: bool,
    /// True if the server is closing the connection, as for CLIENT KILL.
    pub(crate) is_killed: bool,
    /// True if the client has more unread output than `client-output-buffer-limit` allows.
    pub(crate) is_deaf: bool,
    /// The number of consecutive checks, one a second, that found the output above the soft limit.
    pub(super) checks_over_soft_limit: usize,
    pub(crate) is_touched: bool,
    pub(super) is_paused: bool,
    pub(crate) place: Place,
    pub(crate) settling: Settling,
    /// True if the client moves to another thread as soon as its requests are answered.
    pub(crate) is_leaving: bool,
}

impl Client {
    pub(crate) fn is_link(&self) -> bool {
        self.origin != Origin::Client
    }

    /// Returns true if the client has proved the cluster's secret, or its user has `~* +@all`. Anyone can
    /// claim to be a tool or a front end, so such claims count only together with this check.
    pub(super) fn is_admin(&self) -> bool {
        self.connection.is_authenticated()
            && (self.restricted.as_ref()).is_none_or(|user| user.permissions.is_admin())
    }

    /// Returns true if the client is the tool that restores a backup or feeds a standby.
    pub(super) fn is_copy_tool(&self) -> bool {
        let names = [RESTORER, STANDBY_WRITER].map(str::as_bytes);
        names.contains(&&self.profile.name[..]) && self.is_admin()
    }

    /// Returns true if the connection comes from another router or node, even one still in its handshake.
    pub(crate) fn is_front_end(&self) -> bool {
        self.is_link() || self.incarnation.is_some() && self.is_admin()
    }

    /// Returns true if this is another front end that wants each reply marked as done, refused or unknown.
    pub(super) fn is_tagged(&self) -> bool {
        self.origin == Origin::NumberedLink && self.incarnation.is_some()
    }

    /// Returns true if the client gets data without sending further requests: another front end, a
    /// subscriber, or a client that is blocked on keys.
    pub(crate) fn is_passive(&self) -> bool {
        let profile = &self.profile;
        self.is_link() || profile.is_listening() || profile.is_blocked
    }

    /// Returns true if the client's next request must wait, for an earlier one or because of backpressure.
    pub(crate) fn must_wait(&self) -> bool {
        !self.held.is_empty()
            || self.awaits.is_some()
            || self.awaits_permit
            || self.is_leaving
            || self.backlog.is_choked
            || self.has_enough_requests()
    }

    fn has_enough_requests(&self) -> bool {
        (self.profile.mode == PortMode::Redis || self.is_on_thread())
            && (self.connection.outstanding() >= CLIENT_REQUESTS_MAX
                || self.request_bytes >= self.ration_bytes.unwrap_or(CLIENT_REQUEST_BYTES_MAX))
    }

    /// Returns true if the client has exceeded its output limit, and is closed after this loop iteration. It
    /// gets no replies until then, since a few pipelined requests could add gigabytes of output.
    pub(crate) fn is_overfull(&self) -> bool {
        self.is_deaf || self.connection.output_bytes() > OUTPUT_BYTES_MAX
    }

    pub(crate) fn line(&self, now_tick: u64) -> String {
        self.profile.line(self.shown_output_bytes(), now_tick)
    }

    /// Returns true if `client-output-buffer-limit` applies. Nodes, routers and admin tools are exempt.
    pub(super) fn has_output_limit(&self) -> bool {
        !self.is_link() && !self.is_internal && self.link_key.is_none()
    }

    /// Returns true if the client's unsent output leaves room for another pub/sub message or invalidation.
    /// The limit is that for pub/sub clients. For any other client it is at least [`LISTENER_BYTES_MAX`].
    pub(super) fn has_room_for_push(&self, limits: &OutputLimits) -> bool {
        let bytes =
            self.connection.output_bytes() + self.late.as_ref().map_or(0, |late| late.len());
        let is_subscriber = || self.profile.is_listening() && self.has_output_limit();
        bytes <= OUTPUT_BYTES_MAX
            && (!limits.pubsub.is_over_hard(bytes)
                || !is_subscriber() && bytes <= LISTENER_BYTES_MAX)
    }

    /// Returns the database of the client's next command, counting a SELECT queued in MULTI.
    #[inline]
    pub(crate) fn database(&self) -> u8 {
        self.queued_database.unwrap_or(self.profile.database)
    }

    /// Returns true for PING and subscriptions at a Sentinel port, which need no ACL permission. That port
    /// has only Sentinel's own messages, and a user who could not subscribe to them would miss every
    /// failover.
    pub(crate) fn is_exempt(&self, spec: &Spec) -> bool {
        self.profile.mode == PortMode::Sentinel
            && matches!(
                spec.run,
                Run::Node(NodeCommand::Listen(_) | NodeCommand::Ping)
            )
    }

    /// Returns true if the client has too many unanswered requests or unsent replies to run further input.
    pub(crate) fn is_busy(&self) -> bool {
        self.connection.outstanding() >= CONNECTION_REQUESTS_MAX
            || self.has_enough_requests()
            || self.connection.output_bytes() >= OUTPUT_BYTES_PAUSE
    }

    pub(crate) fn input_bytes(&self) -> usize {
        self.connection.input_bytes() + self.backlog.bytes()
    }

    /// Returns the unparsed input that counts towards the ration. A blocked client is read on, to notice when
    /// it leaves, and choked ones have a limit of their own.
    pub(super) fn rationed_input_bytes(&self) -> usize {
        let counts = self.is_one_redis() && !self.profile.is_blocked && !self.backlog.is_choked;
        if counts { self.backlog.bytes() } else { 0 }
    }

    /// Returns true if the I/O loop should stop reading from this client (backpressure).
    pub(super) fn is_full(&self) -> bool {
        let has_used_ration =
            (self.ration_bytes).is_some_and(|most| self.rationed_input_bytes() >= most);
        self.backlog.is_full() || (self.is_busy() || has_used_ration) && !self.backlog.is_choked
    }

    /// Returns true if protected mode keeps this client from being `user`.
    pub(crate) fn is_barred_from(&self, user: &User) -> bool {
        let is_external = |address: &str| {
            (address.parse::<SocketAddr>())
                .is_ok_and(|address| !address.ip().to_canonical().is_loopback())
        };
        user.name() == DEFAULT
            && user.is_open()
            && is_external(&self.profile.address)
            && is_external(&self.profile.local_address)
    }

    /// Returns the error for a request that comes before a login.
    pub(crate) fn login_needed(&self, default: &User) -> &'static str {
        match self.is_barred_from(default) {
            true => PROTECTED,
            false => "NOAUTH Authentication required.",
        }
    }

    /// Gives the connection the name and the permissions of a user.
    pub(crate) fn act_as(&mut self, user: &Arc<User>) {
        self.profile.user = user.name().to_vec();
        let restricted = (!user.permissions.allows_all()).then(|| Arc::clone(user));
        self.has_new_permissions |= restricted != self.restricted;
        (self.restricted, self.user_made_ms) = (restricted, user.made_ms);
    }

    /// Resets the connection to the user `default`, as a new connection is.
    pub(crate) fn log_out(&mut self, default: &Arc<User>) {
        self.act_as(default);
        self.connection
            .set_authenticated(default.is_open() && !self.is_barred_from(default));
        self.password_hash = Vec::new();
    }

    /// Grants all permissions to a connection that has proved the cluster's secret with `key`.
    pub(crate) fn trust(&mut self, key: Option<[u8; 32]>) {
        (self.link_key, self.restricted) = (key, None);
        self.connection.set_authenticated(true);
    }

    /// Returns true for a client (not another front end) at the port that acts as a standalone Redis.
    pub(crate) fn is_one_redis(&self) -> bool {
        self.profile.mode == PortMode::Redis && !self.is_front_end()
    }

    /// Returns true if the client has sent nothing since `tick`, and waits for no reply or message.
    pub(crate) fn is_idle_since(&self, tick: u64) -> bool {
        self.profile.active_tick < tick
            && self.connection.outstanding() == 0
            && !self.is_passive()
            && !self.awaits_permit
            && self.as_placeholder().is_none()
    }
}
