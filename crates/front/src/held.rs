//! Requests that cannot go on yet.
//!
//! Nothing of a held request has happened, so it can still go anywhere: a cluster client sees a failover as a
//! pause and a redirect, and not as an error. Everything that its connection sends later waits unparsed: a
//! read must not overtake a write.

use kvorum_base::ConnId;
use kvorum_kv::command::spec::Flags;
use kvorum_kv::{NodeCommand, Run, Spec};
use kvorum_resp::{ArgsBuf, is_before};

use crate::client::Asked;
use crate::requests::Call;
use crate::{Front, Groups, NO_PRIMARY};

const NO_EAR: &str = "CLUSTERDOWN no node of the cluster has confirmed that it sends messages to \
     this router; try again";

/// What a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// For a primary, or for room in a group that last got on at this tick.
    Group(u64),
    /// For a node to confirm a router's subscription.
    Ear,
    /// For the users to be known here. At its deadline it is judged without them.
    Users,
    /// For the end of CLIENT PAUSE.
    Pause,
    /// For the replies to the earlier requests of its connection.
    Earlier,
    /// For what the nodes know, before it is even queued in a transaction.
    Survey,
}

/// A request is answered or on its way; or it must wait, and nothing of it has happened.
pub(crate) type Ran = Result<(), Cause>;

/// A request with its own copy of the arguments.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) asked: Asked,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    pub(crate) deadline_tick: u64,
    pub(crate) cause: Cause,
}

/// CLIENT PAUSE. It holds the clients of this process. Links go on: their clients can go to no other node.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Pause {
    until_tick: u64,
    holds_reads: bool,
}

impl Pause {
    /// Of two pauses the later end counts, and the stricter mode, as in Redis.
    pub(crate) fn extend(&mut self, now_tick: u64, ticks: u64, holds_reads: bool) {
        self.holds_reads = holds_reads || self.holds_reads && now_tick < self.until_tick;
        self.until_tick = self.until_tick.max(now_tick.saturating_add(ticks));
    }

    #[inline]
    pub(crate) fn holds(&self, spec: &Spec, now_tick: u64) -> bool {
        use NodeCommand::{ClientSetname, ClientUnpause, Exec, Function, Link};
        now_tick < self.until_tick
            // With these a link begins, and a pause ends.
            && !spec.flags.has(Flags::NO_AUTH)
            && !matches!(spec.run, Run::Node(ClientSetname | ClientUnpause | Link))
            && (self.holds_reads || spec.is_write() || matches!(spec.run, Run::Node(Exec | Function)))
    }
}

impl Front {
    #[cold]
    pub(crate) fn hold_call(&mut self, call: &Call<'_>, cause: Cause) {
        self.hold(Held {
            asked: call.asked,
            spec: call.spec,
            args: call.args.into(),
            deadline_tick: call.deadline_tick,
            cause,
        });
    }

    pub(crate) fn hold(&mut self, held: Held) {
        let Asked { conn, seq, .. } = held.asked;
        if let Some(client) = self.clients.get_mut(conn) {
            // A read that a group gives back may be older than what is held.
            let is_older = |other: &Held| is_before(other.asked.seq, seq);
            let at = client.held.partition_point(is_older);
            client.held.insert(at, held);
            self.holding.insert(conn);
        }
    }

    /// Lets a request go on only when all earlier ones of its connection are answered.
    pub(crate) fn after_earlier(&self, asked: Asked) -> Ran {
        let is_next = self.clients[asked.conn].connection.is_next(asked.seq);
        is_next.then_some(()).ok_or(Cause::Earlier)
    }

    /// Goes on with a client's held requests, then with its input. Unless `all` is set, only requests are
    /// tried that a reply can have freed.
    pub(crate) fn resume(&mut self, conn: ConnId, all: bool, groups: &mut dyn Groups) {
        let is_due = |cause| all || matches!(cause, Cause::Earlier | Cause::Survey);
        while let Some(client) = self.clients.touch(conn)
            && let Some(&Held { asked, cause, .. }) = client.held.front()
        {
            if !is_due(cause) || client.awaits.is_some_and(|seq| is_before(seq, asked.seq)) {
                return self.holding.extend([conn]);
            }
            let held = client.held.pop_front().expect("the first");
            if let Some(held) = self.try_held(held, groups) {
                return self.hold(held);
            }
        }
        self.run_backlog(conn, groups);
    }

    /// Runs a held request, or refuses it at its deadline; gives it back if it waits on.
    fn try_held(&mut self, mut held: Held, groups: &mut dyn Groups) -> Option<Held> {
        let deadline_ticks = self.config.deadline_ticks;
        if matches!(held.cause, Cause::Pause | Cause::Earlier | Cause::Survey) {
            // What it has waited for so far was not its own time.
            held.deadline_tick = self.now_tick + deadline_ticks;
        }
        let call = Call {
            asked: held.asked,
            door: self.door_for(held.asked.conn, held.spec),
            spec: held.spec,
            args: held.args.as_args(),
            deadline_tick: held.deadline_tick,
            was_held: true,
            home: None,
        };
        held.cause = match held.cause {
            // CLIENT KILL has dropped the transaction that it may belong to.
            Cause::Survey if self.clients[held.asked.conn].connection.is_closing() => {
                self.reply_error(held.asked, "ERR the connection is being closed");
                return None;
            }
            Cause::Survey => self.prepare(&call, groups).err()?,
            _ => self.run(&call, groups).err()?,
        };
        let refusal = match held.cause {
            Cause::Group(tick) => {
                // It waits for as long as the group gets on. One that stands still is as good as down.
                held.deadline_tick = held.deadline_tick.max(tick + deadline_ticks);
                NO_PRIMARY
            }
            Cause::Ear => NO_EAR,
            Cause::Pause | Cause::Earlier | Cause::Survey | Cause::Users => return Some(held),
        };
        if held.deadline_tick > self.now_tick {
            return Some(held);
        }
        self.reply_error(held.asked, refusal);
        None
    }

    /// How many requests wait for a group or for the end of a pause.
    #[must_use]
    pub fn held(&self) -> u64 {
        let held = self.clients.iter().flat_map(|client| &client.held);
        held.filter(|held| matches!(held.cause, Cause::Group(_) | Cause::Pause))
            .count() as u64
    }

    /// Answers everything that is held or on its way: the node ends.
    pub fn give_up_all(&mut self) {
        self.answer_spread(u64::MAX);
        for conn in std::mem::take(&mut self.holding) {
            while let Some(client) = self.clients.get_mut(conn)
                && let Some(held) = client.held.pop_front()
            {
                self.reply_error(held.asked, NO_PRIMARY);
            }
        }
        // The end of one piece may begin the next round of a read.
        for _ in 0..2 {
            for id in self.pieces.overdue(u64::MAX) {
                self.give_up(id);
            }
        }
        self.recall_shared_bursts();
        for conn in self.pipelines.conns() {
            self.refuse_members(conn, NO_PRIMARY.as_bytes(), |_, _| true);
        }
    }
}
