//! CLIENT PAUSE, for the clients of this process. Requests that other front ends forward are never held: a
//! pause of the whole cluster holds them at their own front end.
//!
//! A process may miss such a pause or its end, since it is down or cut off. So the nodes keep sending each
//! other and their routers a *notice* of the last command that they know, and the latest one wins.
//!
//! Commands are ordered by a *stamp*, which the client's own process chooses. If each process stamped a
//! command on arrival, a frozen node would take an old pause for the newest when it resumes, and spread it.

use kvorum_base::ConnId;
use kvorum_kv::spec::Flags;
use kvorum_kv::{NodeCommand, Run, Spec};

use super::Clients;
use super::client::Client;
use super::writes::changes_keys;
use crate::env::Env;

#[derive(Clone, Copy, Default, Debug)]
struct Span {
    until_tick: u64,
    holds_reads: bool,
}

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Pause {
    /// What holds in this process, and what one-Redis clients have requested for all processes.
    own: Span,
    of_cluster: Span,
    /// The stamp of the last command for the whole cluster.
    stamp: u64,
}

/// What a process knows of the pause of the whole cluster. All is 0 if there has never been one.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct PauseNotice {
    pub(crate) stamp: u64,
    pub(crate) remaining_ms: u64,
    pub(crate) holds_reads: bool,
}

impl From<PauseNotice> for [u64; 3] {
    fn from(notice: PauseNotice) -> Self {
        [notice.stamp, notice.remaining_ms, notice.holds_reads.into()]
    }
}

impl From<[u64; 3]> for PauseNotice {
    fn from([stamp, remaining_ms, holds_reads]: [u64; 3]) -> Self {
        Self {
            stamp,
            remaining_ms,
            holds_reads: holds_reads == 1,
        }
    }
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

impl Span {
    /// Adds a pause. As in Redis, overlapping pauses take the later end and the stricter mode.
    fn extend(&mut self, env: &Env, (ms, holds_reads): (u64, bool)) {
        let until_tick = env.now_tick.saturating_add(ms.div_ceil(env.config.tick_ms));
        self.holds_reads = holds_reads || self.holds_reads && env.now_tick < self.until_tick;
        self.until_tick = self.until_tick.max(until_tick);
    }
}

impl Pause {
    /// Returns the stamp for a new command: the wall clock, but above all known stamps. Its low 16 bits tell
    /// processes apart.
    pub(crate) fn next_stamp(&self, env: &Env) -> u64 {
        let process = env.config.process_hash() as u16;
        env.wall.get().max((self.stamp >> 16) + 1) << 16 | u64::from(process)
    }

    /// Returns true if this process knows a later command than the one with this stamp.
    pub(crate) fn is_past(&self, stamp: u64) -> bool {
        stamp < self.stamp
    }

    pub(crate) fn notice(&self, env: &Env) -> PauseNotice {
        let ticks = self.of_cluster.until_tick.saturating_sub(env.now_tick);
        PauseNotice {
            stamp: self.stamp,
            remaining_ms: ticks.saturating_mul(env.config.tick_ms),
            holds_reads: self.of_cluster.holds_reads && ticks > 0,
        }
    }

    pub(crate) fn is_on(&self, now_tick: u64) -> bool {
        now_tick < self.own.until_tick
    }

    #[inline]
    pub(crate) fn holds(&self, spec: &Spec, now_tick: u64) -> bool {
        use NodeCommand::{ClientPause, ClientSetname, ClientUnpause, Link};
        self.is_on(now_tick)
            // Exempt the commands that another front end needs for connecting, and those about the pause.
            && !spec.flags.has(Flags::NO_AUTH)
            && !matches!(spec.run, Run::Node(ClientPause | ClientSetname | ClientUnpause | Link))
            && (self.own.holds_reads || writes(spec))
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
    /// Clients that are still on front threads count too.
    pub(crate) fn writing_count(&self, own: Option<ConnId>) -> u64 {
        let others = self
            .iter()
            .filter(|client| Some(client.profile.conn) != own);
        others
            .filter(|client| client.may_be_writing() || client.as_placeholder().is_some())
            .count() as u64
    }

    /// Runs CLIENT PAUSE with these milliseconds and whether reads wait too, or CLIENT UNPAUSE for `None`.
    /// A command for the whole cluster has a `stamp`, and is ignored unless that is new.
    pub(crate) fn change_pause(
        &mut self,
        env: &Env,
        change: Option<(u64, bool)>,
        stamp: Option<u64>,
    ) {
        let pause = &mut self.pause;
        let apply = |span: &mut Span| match change {
            Some(change) => span.extend(env, change),
            None => *span = Span::default(),
        };
        if let Some(stamp) = stamp {
            if stamp <= pause.stamp {
                return;
            }
            pause.stamp = stamp;
            apply(&mut pause.of_cluster);
        }
        apply(&mut pause.own);
        self.retries_held |= change.is_none();
    }

    /// Adopts another process's notice, if it tells of a command that this one has missed.
    pub(crate) fn follow_pause(&mut self, env: &Env, notice: PauseNotice) {
        let pause = &mut self.pause;
        if notice.stamp <= pause.stamp {
            return;
        }
        pause.stamp = notice.stamp;
        // A longer pause of this process alone goes on.
        if pause.own.until_tick <= pause.of_cluster.until_tick {
            pause.own = Span::default();
        }
        pause.of_cluster = Span::default();
        for span in [&mut pause.own, &mut pause.of_cluster] {
            span.extend(env, (notice.remaining_ms, notice.holds_reads));
        }
        self.retries_held = true;
    }
}
