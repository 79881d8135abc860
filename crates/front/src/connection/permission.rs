//! Whether a client may send a request at its port, and in the present state of the cluster. The permissions
//! of its user are checked by [`crate::acl`].

use kvorum_base::ConnId;
use kvorum_kv::catalog::{IMPORTER, STANDBY_WRITER};
use kvorum_kv::ranges::{self, is_among};
use kvorum_kv::spec::{AllKeys, Group};
use kvorum_kv::{Keys, NodeCommand, Run, Spec, standby};
use kvorum_resp::{Args, Request};

use super::Clients;
use super::client::Client;
use crate::env::Env;
use crate::event::PortMode;
use crate::ranges::not_for_cluster_clients;
use crate::request::RequestId;
use crate::sentinel::Sentinel;
use crate::settings::LOADING;
use crate::statistics::Stamp;
use crate::users::Users;

/// Returns true if a command name is really part of an HTTP request, by which a malicious web page can make a
/// browser smuggle in commands. As in Redis, such a connection is closed without a reply.
pub(crate) fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// Returns true if a request is the first line of an HTTP request for the API.
fn is_api_request(args: Args<'_>) -> bool {
    args.len() == 3 && args.get(1).starts_with(b"/api/") && args.get(2) == b"HTTP/1.1"
}

/// Returns true if a request is a step of authenticating with the cluster's secret, which needs no login.
pub(crate) fn proves_secret(spec: &Spec, args: Args<'_>) -> bool {
    spec.is(NodeCommand::Link)
        && matches!(
            args.keyword(1).as_deref(),
            Some(b"challenge" | b"ordered" | b"numbered" | b"tool")
        )
}

impl Client {
    /// Returns whether to act as a standalone Redis or as a cluster node for this command. Even at the port
    /// for cluster clients, some commands are forwarded to their shard instead of redirected.
    #[inline]
    pub(crate) fn mode_for(&self, env: &Env, spec: &Spec) -> PortMode {
        let is_of_keys = || {
            let is_of_transactions =
                matches!(spec.run, Run::Node(command) if command.is_of_transactions());
            spec.keys != Keys::None || spec.all_keys.is_some() || is_of_transactions
        };
        let needs_routing = || {
            env.ranges.ordered() != 0
                || self.profile.name == STANDBY_WRITER.as_bytes() && self.is_admin()
        };
        match self.profile.mode {
            mode if self.is_link() => mode,
            _ if self.is_on_thread() => PortMode::Redis,
            _ if ranges::is_routed(spec) || matches!(spec.run, Run::Node(NodeCommand::Waitaof)) => {
                PortMode::Redis
            }
            _ if self.is_routed && needs_routing() && is_of_keys() => PortMode::Redis,
            mode => mode,
        }
    }

    /// Returns the error for a data command while a backup is restored or the cluster is closed, so that no
    /// client sees partial data. Requests from other front ends are exempt, since their sender has checked
    /// them.
    #[cold]
    pub(crate) fn refusal_while_loading(&self, env: &Env, spec: &Spec) -> Option<&'static [u8]> {
        let catalog = &env.catalog;
        let is_of_keys = spec.is_of_shards()
            || matches!(
                spec.run,
                Run::Node(NodeCommand::Range | NodeCommand::Search(_))
            );
        if !is_of_keys || self.is_link() || self.is_copy_tool() {
            return None;
        } else if !catalog.is_closed() {
            return Some(LOADING);
        }
        // A cluster closed for a switchover to its standby still has all data, so it permits backups.
        let is_refused =
            catalog.is_standby() || spec.group == Group::Search || standby::is_refused(spec, None);
        is_refused.then_some(standby::CLOSED.as_bytes())
    }

    /// Returns true if the client may not write while an import follows a Redis. Other front ends have
    /// checked their own clients, and a closed cluster has its own rule.
    #[cold]
    pub(crate) fn is_read_only(&self, env: &Env) -> bool {
        let is_importer = self.profile.name == IMPORTER.as_bytes() && self.is_admin();
        !(is_importer || self.is_link() || env.catalog.is_closed())
    }

    /// Returns the error for a cluster client's command on a database that is sharded by range, not by hash.
    #[cold]
    pub(crate) fn refusal_by_order(&self, env: &Env, spec: &Spec) -> Option<String> {
        let database = self.database();
        let goes_by_slots = spec.is_of_shards()
            && (spec.keys != Keys::None || spec.all_keys == Some(AllKeys::Scan))
            || matches!(spec.run, Run::Node(NodeCommand::Watch));
        (goes_by_slots && !self.is_link() && is_among(env.ranges.ordered(), database))
            .then(|| not_for_cluster_clients(database, env.config.port))
    }

    /// Answers a request that only a Sentinel port knows, if the client may send it.
    #[cold]
    pub(crate) fn answer_as_sentinel(
        &mut self,
        sentinel: &Sentinel,
        users: &Users,
        request: &Request<'_>,
    ) {
        self.profile.last_command = "sentinel";
        let refusal = if !self.connection.is_authenticated() {
            Some(self.login_needed(users.default_user()))
        } else if self.profile.only_listens() {
            Some("ERR a subscribed connection takes only subscriptions, PING, QUIT and RESET")
        } else if let (Some(user), Some(subcommand)) =
            (users.get(&self.profile.user), request.args.iter().nth(1))
            && request.args.get(0).eq_ignore_ascii_case(b"sentinel")
            && !user.permissions.may_call_sentinel(subcommand)
        {
            Some("NOPERM this user has no permissions to run this subcommand of 'sentinel'")
        } else {
            None
        };
        self.connection.reply(request.seq, |replies| match refusal {
            Some(text) => replies.error(text),
            None => sentinel.answer(request.args, replies),
        });
    }
}

impl Clients {
    #[cold]
    pub(crate) fn refuse_unknown(
        &mut self,
        env: &Env,
        conn: ConnId,
        request: &Request<'_>,
        text: &[u8],
    ) {
        let Request { seq, args } = *request;
        let stamp = Stamp::default();
        let request_id = RequestId { conn, seq, stamp };
        if is_http(args.get(0)) {
            // Close the connection after answering the earlier requests. This one gets no reply.
            self[conn].connection.close_before(seq);
        } else if is_api_request(args) && !env.is_router() {
            // `kvorum ctl` and `--join` parse the port from the end of this text.
            let port = env.config.http_port;
            let text = format!("ERR this port is for Redis clients; HTTP is on port {port}");
            return self.refuse(request_id, args, text.as_bytes());
        }
        self.refuse(request_id, args, text);
    }
}
