//! CLIENT PAUSE, for the clients of this process. Requests that other front ends forward are never held: a
//! pause of the whole cluster holds them at their own front end.

use kvorum_base::ConnId;
use kvorum_kv::spec::Flags;
use kvorum_kv::{NodeCommand, Run, Spec};

use super::Clients;
use super::client::Client;
use super::permission::changes_keys;
use crate::env::Env;

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Pause {
    /// The end of the pause; 0 if this process has never been paused or unpaused.
    until_tick: u64,
    holds_reads: bool,
    /// The end of the pause that a one-Redis client has requested for all processes.
    cluster_until_tick: u64,
}

/// Returns true if `CLIENT PAUSE WRITE` holds this command.
#[inline]
fn writes(spec: &Spec) -> bool {
    match spec.run {
        Run::Node(NodeCommand::Exec | NodeCommand::Function) => true,
        Run::Node(NodeCommand::Search(_)) => spec.flags.has(Flags::WRITE),
        Run::Node(_) => spec.is_message(),
        // A backup's commands pass, so that a journal or an export can catch up during the pause.
        _ => changes_keys(spec),
    }
}

impl Pause {
    /// Adds a pause. As in Redis, overlapping pauses take the later end and the stricter mode.
    pub(crate) fn extend(
        &mut self,
        env: &Env,
        (ms, holds_reads): (u64, bool),
        is_of_cluster: bool,
    ) {
        let until_tick = env.now_tick.saturating_add(ms.div_ceil(env.config.tick_ms));
        self.holds_reads = holds_reads || self.holds_reads && env.now_tick < self.until_tick;
        self.until_tick = self.until_tick.max(until_tick);
        if is_of_cluster {
            self.cluster_until_tick = self.cluster_until_tick.max(until_tick);
        }
    }

    /// Returns the remaining milliseconds of a pause of the whole cluster, and whether reads wait too.
    pub(crate) fn of_cluster(&self, env: &Env) -> Option<(u64, bool)> {
        let ticks = self.cluster_until_tick.checked_sub(env.now_tick + 1)? + 1;
        Some((ticks.saturating_mul(env.config.tick_ms), self.holds_reads))
    }

    /// Joins a pause that began before this router did. A router that has got CLIENT PAUSE or UNPAUSE itself
    /// ignores it, since the reporting node may not have got the latest UNPAUSE yet.
    pub(crate) fn join(&mut self, env: &Env, pause: (u64, bool)) {
        if self.until_tick == 0 {
            self.extend(env, pause, true);
        }
    }

    #[inline]
    pub(crate) fn holds(&self, spec: &Spec, now_tick: u64) -> bool {
        use NodeCommand::{ClientPause, ClientSetname, ClientUnpause, Link};
        now_tick < self.until_tick
            // Exempt the commands that another front end needs for connecting, and those about the pause.
            && !spec.flags.has(Flags::NO_AUTH)
            && !matches!(spec.run, Run::Node(ClientPause | ClientSetname | ClientUnpause | Link))
            && (self.holds_reads || writes(spec))
    }
}

impl Client {
    #[inline]
    pub(crate) fn note_if_write(&mut self, seq: u32, spec: &Spec) {
        if writes(spec) {
            self.last_write = Some(seq);
        }
    }

    /// Returns true if a write of this client may be on its way to a shard, despite a pause.
    fn may_be_writing(&self) -> bool {
        let is_held = |seq| self.connection.is_next(seq);
        !self.is_link()
            && !self.profile.is_blocked
            && self
                .last_write
                .is_some_and(|seq| !self.connection.is_answered(seq))
            && !self
                .held
                .front()
                .is_some_and(|first| is_held(first.request_id.seq))
    }
}

impl Clients {
    /// Counts the clients, except `own`, with a write that began before the pause and has not ended yet.
    pub(crate) fn writing_count(&self, own: Option<ConnId>) -> u64 {
        let others = self
            .iter()
            .filter(|client| Some(client.profile.conn) != own);
        others.filter(|client| client.may_be_writing()).count() as u64
    }

    pub(crate) fn end_pause(&mut self, env: &Env) {
        self.pause = Pause {
            until_tick: env.now_tick,
            ..Pause::default()
        };
        self.retries_held = true;
    }
}
