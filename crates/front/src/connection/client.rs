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
use kvorum_resp::{Args, ArgsBuf, Connection, OutBuf};

use super::backlog::Backlog;
use super::held::Held;
use super::profile::Profile;
use super::tracking::Tracker;
use crate::backend::local::Order;
use crate::event::PortMode;
use crate::limits::{
    CLIENT_REQUEST_BYTES_MAX, CLIENT_REQUESTS_MAX, CONNECTION_REQUESTS_MAX, LISTENER_BYTES_MAX,
    OUTPUT_BYTES_MAX, OUTPUT_BYTES_PAUSE, RATIONED_BYTES_MAX,
};
use crate::receipt::ReceiptId;
use crate::request::{Asked, Origin};
use crate::settings::output_limits::OutputLimits;
use crate::statistics::Stamp;
use crate::statistics::pending::Pending;
use crate::users::DEFAULT;
use crate::users::user::User;

pub(crate) const PROTECTED: &str = "DENIED kvorum is in protected mode: the user 'default' has no password, \
    so only clients on the loopback interface may use it. Start this process with --password, or set one \
    from there with ACL SETUSER default >PASSWORD";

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
    pub(super) has_new_rights: bool,
    /// Its credentials: the hash of a password, the name in a certificate.
    pub(crate) password_hash: Vec<u8>,
    pub(crate) certified: Option<String>,

    /// Its request that waits for the file of users.
    pub(crate) at_file: Option<Asked>,
    /// It has asked for a challenge, which no router of the first release does.
    pub(crate) is_challenged: bool,
    /// Of a front end from 0.3.0 on, once it has asked for a challenge: see [`crate::Config::incarnation`].
    pub(crate) incarnation: Option<u64>,
    /// Of a link that has proved the secret: by which key. It has no user.
    pub(crate) link_key: Option<[u8; 32]>,
    /// Of a router's link: the port of its HTTP interface.
    pub(crate) router_http: Option<u16>,
    /// It serves the dashboard, which must not fill the slow log and the hot keys that it shows.
    pub(crate) is_internal: bool,
    /// It has sent READONLY: replicas may answer its reads.
    pub(crate) is_readonly: bool,
    /// It has sent KVORUM.ROUTED.
    pub(crate) is_routed: bool,
    /// Its choice by KVORUM.ORDER, which overrides the setting `pipeline-order`.
    pub(crate) orders_by_key: Option<bool>,
    /// Of a link: what the members of its unanswered bursts are counted as.
    pub(crate) bursts: BTreeMap<u32, Vec<Stamp>>,
    /// Of a link: the ids of its unanswered polls and tries of waiters, which a group may give back.
    pub(crate) tries: BTreeMap<u32, ReceiptId>,
    /// Of a link: the scripts that it has carried.
    pub(crate) texts: Option<Box<KeptTexts>>,
    /// The names of the keys that it watches, with the version that each had.
    pub(crate) watched: Vec<(Vec<u8>, i64)>,
    /// The database of the last SELECT in its open transaction.
    pub(super) queued_database: Option<u8>,
    /// The database that it gets if the EXEC that it [awaits](Self::awaits) runs.
    pub(crate) database_after_exec: Option<u8>,
    pub(crate) order: Order,
    pub(crate) tracker: Option<Box<Tracker>>,
    /// Its requests that cannot go on yet, in their order. Later ones are not looked at.
    pub(crate) held: VecDeque<Held>,
    /// The request that must be answered before later ones are looked at.
    pub(crate) awaits: Option<u32>,

    /// Messages that are to come behind that answer.
    pub(crate) late: Option<Box<OutBuf>>,

    /// The number of its subscriptions whose confirmations wait for the other nodes.
    pub(crate) withheld_count: u32,

    /// The bytes of its pipeline and its sub-requests.
    pub(crate) request_bytes: usize,
    /// The front end was over its [`crate::Config::buffer_bytes`] when it last read this client.
    pub(crate) is_rationed: bool,
    /// Its unfinished request is large, and waits for a [permit](super::large).
    pub(super) awaits_permit: bool,
    pub(crate) backlog: Backlog,
    pub(super) pending: Pending,
    /// It is closed once all that it has sent is answered.
    pub(crate) has_ended: bool,
    /// It has more unread output than `client-output-buffer-limit` allows.
    pub(super) is_deaf: bool,
    /// How many checks in a row have found its output above the soft limit.
    pub(super) checks_over_soft_limit: usize,
    pub(super) is_touched: bool,
    pub(super) is_paused: bool,
}

impl Client {
    pub(crate) fn is_link(&self) -> bool {
        self.origin != Origin::Client
    }

    /// Whether it has proved the secret, or is logged in with `~* +@all`. Any client can give itself a name
    /// or ask for a challenge, so such a claim counts only together with this check.
    pub(super) fn is_admin(&self) -> bool {
        self.connection.is_authenticated()
            && (self.restricted.as_ref()).is_none_or(|user| user.rights.is_admin())
    }

    /// Whether it writes for a restore or a standby.
    pub(super) fn is_copy_tool(&self) -> bool {
        let names = [RESTORER, STANDBY_WRITER].map(str::as_bytes);
        names.contains(&&self.profile.name[..]) && self.is_admin()
    }

    /// Whether it is a link, or a front end in the handshake that opens one.
    pub(super) fn is_front_end(&self) -> bool {
        self.is_link() || self.incarnation.is_some() && self.is_admin()
    }

    /// Whether it is a link from a front end of 0.3.0 or later.
    pub(crate) fn is_current_link(&self) -> bool {
        self.is_link() && self.incarnation.is_some()
    }

    /// Whether it is a link that is told outcomes by tags.
    pub(super) fn is_tagged(&self) -> bool {
        self.origin == Origin::NumberedLink && self.incarnation.is_some()
    }

    /// Whether it gets something without asking again.
    pub(crate) fn is_passive(&self) -> bool {
        let profile = &self.profile;
        self.is_link() || profile.is_listening() || profile.is_blocked
    }

    /// Whether its next request must wait: for an earlier one, or for room.
    pub(crate) fn must_wait(&self) -> bool {
        !self.held.is_empty()
            || self.awaits.is_some()
            || self.awaits_permit
            || self.backlog.is_choked
            || self.has_enough_requests()
    }

    fn has_enough_requests(&self) -> bool {
        self.profile.mode == PortMode::Redis
            && (self.connection.outstanding() >= CLIENT_REQUESTS_MAX
                || self.request_bytes
                    >= if self.is_rationed {
                        RATIONED_BYTES_MAX
                    } else {
                        CLIENT_REQUEST_BYTES_MAX
                    })
    }

    /// Whether it has more output than is kept for a client. It is closed at the end of the turn, and gets no
    /// further reply: a hundred kilobytes of requests can ask for gigabytes.
    pub(crate) fn is_overfull(&self) -> bool {
        self.is_deaf || self.connection.output_bytes() > OUTPUT_BYTES_MAX
    }

    /// Its line in CLIENT LIST.
    pub(crate) fn line(&self, now_tick: u64) -> String {
        self.profile.line(self.connection.output_bytes(), now_tick)
    }

    /// Whether `client-output-buffer-limit` applies. A low limit must not cut off nodes, routers and tools.
    pub(super) fn has_output_limit(&self) -> bool {
        !self.is_link() && !self.is_internal && self.link_key.is_none()
    }

    /// Whether it may be sent another message or invalidation. The limit of subscribers holds for other
    /// connections too, if it is above its default.
    pub(super) fn has_room_for_push(&self, limits: &OutputLimits) -> bool {
        let bytes =
            self.connection.output_bytes() + self.late.as_ref().map_or(0, |late| late.len());
        let is_subscriber = || self.profile.is_listening() && self.has_output_limit();
        bytes <= OUTPUT_BYTES_MAX
            && (!limits.pubsub.is_over_hard(bytes)
                || !is_subscriber() && bytes <= LISTENER_BYTES_MAX)
    }

    /// The database of its next command.
    #[inline]
    pub(crate) fn database(&self) -> u8 {
        self.queued_database.unwrap_or(self.profile.database)
    }

    /// Whether a command needs no rights here. A Sentinel port carries no message of the store, and a user
    /// that could not subscribe there would miss every failover.
    pub(crate) fn is_exempt(&self, spec: &Spec) -> bool {
        self.profile.mode == PortMode::Sentinel
            && matches!(
                spec.run,
                Run::Node(NodeCommand::Listen(_) | NodeCommand::Ping)
            )
    }

    /// Whether it has too many unanswered requests or unsent replies to run further input.
    pub(crate) fn is_busy(&self) -> bool {
        self.connection.outstanding() >= CONNECTION_REQUESTS_MAX
            || self.has_enough_requests()
            || self.connection.output_bytes() >= OUTPUT_BYTES_PAUSE
    }

    /// How many bytes of its input are in memory and have not run.
    pub(crate) fn input_bytes(&self) -> usize {
        self.connection.input_bytes() + self.backlog.bytes()
    }

    /// Whether it should not be read.
    pub(super) fn is_full(&self) -> bool {
        self.backlog.is_full() || self.is_busy() && !self.backlog.is_choked
    }

    /// Whether protected mode keeps this client from being `user`.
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

    /// The reply to a request that comes before a login.
    pub(crate) fn login_needed(&self, default: &User) -> &'static str {
        match self.is_barred_from(default) {
            true => PROTECTED,
            false => "NOAUTH Authentication required.",
        }
    }

    /// Gives the connection the name and the rights of a user.
    pub(crate) fn act_as(&mut self, user: &Arc<User>) {
        self.profile.user = user.name().to_vec();
        let restricted = (!user.rights.allows_all()).then(|| Arc::clone(user));
        self.has_new_rights |= restricted != self.restricted;
        (self.restricted, self.user_made_ms) = (restricted, user.made_ms);
    }

    /// Makes it `default`, as a new connection is.
    pub(crate) fn log_out(&mut self, default: &Arc<User>) {
        self.act_as(default);
        self.connection
            .set_authenticated(default.is_open() && !self.is_barred_from(default));
        self.password_hash = Vec::new();
    }

    /// It has proved this key, and needs no user.
    pub(crate) fn trust(&mut self, key: Option<[u8; 32]>) {
        (self.link_key, self.restricted) = (key, None);
        self.connection.set_authenticated(true);
    }

    /// The request with its user's rights in front of each script, if it needs them.
    #[inline]
    pub(crate) fn with_rights(&self, spec: &'static Spec, args: Args<'_>) -> Option<ArgsBuf> {
        self.restricted.as_ref()?.rights.carried_by(spec, args)
    }

    /// Whether it is a client of a one-Redis port, and no other front end.
    pub(crate) fn is_one_redis(&self) -> bool {
        self.profile.mode == PortMode::Redis && !self.is_front_end()
    }

    /// Whether it has sent nothing since this tick, and waits for nothing.
    pub(crate) fn is_idle_since(&self, tick: u64) -> bool {
        self.profile.active_tick < tick
            && self.connection.outstanding() == 0
            && !self.is_passive()
            && !self.awaits_permit
    }
}
