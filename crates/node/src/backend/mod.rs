//! The groups of a node as the back end of its front end ([`kvorum_front`]).
//!
//! - [`admission`]: which group takes a request; [`keyless`]: if it names no key; [`room`]: if it has room;
//! - [`reach`]: whether it needs other shards, or may meet a lock;
//! - [`long`]: reads that take long, a little in each turn; [`bursts`]: the commands of pipelines;
//! - [`questions`]: what front ends ask about logs;
//! - [`cluster_commands`], [`info`], [`wait_command`]: what cluster clients ask about node and cluster.

pub(crate) mod admission;
mod bursts;
pub(crate) mod cluster_commands;
mod info;
mod keyless;
pub(crate) mod long;
pub(crate) mod questions;
pub(crate) mod reach;
mod room;
mod slot_stats;
pub(crate) mod wait_command;

use kvorum_base::Slot;
use kvorum_front::{
    Admission, Front, Groups, Order, Outcome, PortMode, Process, Rejection, ReplyTo, Request,
};
use kvorum_kv::loans::Wants;
use kvorum_kv::{
    Demand, Keys, Keyspace, NO_VIEW, NodeCommand, OUT_OF_MEMORY, Run, Spec, TakenBack,
};
use kvorum_resp::limits::REPLY_TOO_LONG;
use kvorum_resp::{Args, ArgsBuf, Replies, replay};
use kvorum_shard::{Draft, Ran, Summary};

use crate::group::Group;
use crate::limits::{RECEIPT_REPLY_BYTES_MAX, SHOWN_KEYS_TICKS, TOLD_BYTES_PER_UNIT};
use crate::store::Store;
use crate::transactions::bursts::DISSOLVED;
use admission::Elsewhere;
use long::LongReads;

/// What a group needs to run commands for clients.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) front: Front,
    pub(crate) long_reads: LongReads,
}

impl Clients {
    pub(crate) fn new(config: &crate::Config) -> Self {
        Self {
            front: Front::new(config.of_front()),
            long_reads: LongReads::default(),
        }
    }

    /// What was done so far with a keyspace, and to tell clients of it, in units of about a nanosecond.
    pub(crate) fn spent(&self, keyspace: &Keyspace) -> u64 {
        keyspace.spent() + self.front.told_bytes() / TOLD_BYTES_PER_UNIT
    }

    /// Shows what the scripts of the request that was just run have called.
    #[inline]
    pub(crate) fn show_calls(&mut self, to: Option<ReplyTo>, keyspace: &Keyspace) {
        if self.front.wants_calls()
            && let (Some(to), calls) = (to, keyspace.take_calls())
        {
            self.front.show_calls(to, calls);
        }
    }

    /// Answers a client, if there is one. Gives the stored reply back, unless it is too long for a receipt.
    pub(crate) fn send(&mut self, draft: Draft, to: Option<ReplyTo>) -> Option<Vec<u8>> {
        let front = &mut self.front;
        match to {
            None => {}
            Some(to) if draft.is_cut => front.answer(to, |replies| replies.error(REPLY_TOO_LONG)),
            Some(to) if !draft.is_plain => {
                front.answer(to, |replies| replay(&draft.stored, replies))
            }
            Some(to) if draft.stored.len() <= RECEIPT_REPLY_BYTES_MAX => {
                front.answer(to, |replies| replies.encoded(&draft.stored));
            }
            Some(to) => {
                front.answer(to, |replies| replies.plain(&draft.stored.into()));
                return None;
            }
        }
        (!draft.is_cut).then_some(draft.stored)
    }

    /// Answers the request, or gives what it needs first.
    pub(crate) fn answer(
        &mut self,
        ran: Ran,
        (to, spec): (ReplyTo, &Spec),
        keyspace: &Keyspace,
    ) -> Option<Wants> {
        let front = &mut self.front;
        match ran {
            Ran::Unseen | Ran::TakenBack(TakenBack::Long) => {
                unreachable!("a request that has not run")
            }
            Ran::Replied(draft) => drop(self.send(draft, Some(to))),
            Ran::Begun(work) => self.long_reads.begin(to, work, front),
            Ran::TakenBack(TakenBack::Wants(wants)) => return Some(wants),
            Ran::TakenBack(TakenBack::NoRoom) => front.refuse(to, Rejection::error(OUT_OF_MEMORY)),
            Ran::TakenBack(TakenBack::TooLarge) if spec.keys != Keys::Burst => {
                front.refuse(to, Rejection::TOO_LARGE);
            }
            Ran::TakenBack(TakenBack::Limit(limit)) if spec.keys != Keys::Burst => {
                front.answer(to, |replies| {
                    replies.error(&limit.text(keyspace.catalog().limits()));
                });
            }
            Ran::TakenBack(_) => front.refuse(to, Rejection::unavailable(DISSOLVED)),
        }
        None
    }
}

/// What the groups have for the front end, other than the replies of commands. It is handed over before the
/// front end runs again, so a group needs the front end only where it applies or reads.
#[derive(Default, Debug)]
pub(crate) struct Notices {
    refused: Vec<(ReplyTo, Outcome<'static>)>,
    given_back: Vec<(ReplyTo, &'static Spec, ArgsBuf, u64)>,
    /// A primary or the owner of a slot has changed.
    pub(crate) groups_changed: bool,
    /// A node has come, or is reached elsewhere.
    pub(crate) members_changed: bool,
}

impl Notices {
    /// See [`Front::refuse`].
    pub(crate) fn refuse(&mut self, to: ReplyTo, outcome: impl Into<Outcome<'static>>) {
        self.refused.push((to, outcome.into()));
    }

    /// See [`Front::give_back`].
    pub(crate) fn give_back(
        &mut self,
        to: ReplyTo,
        spec: &'static Spec,
        args: Args<'_>,
        since_tick: u64,
    ) {
        self.given_back.push((to, spec, args.into(), since_tick));
    }

    #[inline]
    pub(crate) fn hand_over(&mut self, front: &mut Front) {
        for (to, outcome) in self.refused.drain(..) {
            front.refuse(to, outcome);
        }
        for (to, spec, args, since_tick) in self.given_back.drain(..) {
            front.give_back(to, spec, args.as_args(), since_tick);
        }
        if std::mem::take(&mut self.groups_changed) {
            front.groups_changed();
        }
    }
}

impl Store {
    /// The group that serves a slot and is led here.
    fn led_group(&self, slot: Slot) -> Option<&Group> {
        Some(&self.groups[self.slot_table.group_of(slot)?]).filter(|group| group.leading())
    }

    /// The group that has a pinned view, and its state. A view stays there, wherever the slots go.
    fn holder_of(&self, view: &[u8]) -> Option<(usize, &Summary)> {
        let mut all =
            (0..self.groups.len()).filter_map(|at| Some((at, self.groups[at].summary()?)));
        all.find(|(_, state)| state.shows(view).is_some())
    }
}

impl Groups for Store {
    fn leads(&self, slot: Slot) -> bool {
        self.led_group(slot).is_some()
    }

    fn follows_closely(&self, slot: Slot) -> bool {
        self.slot_table
            .group_of(slot)
            .is_some_and(|at| self.groups[at].follows_closely(&self.shared))
    }

    fn slot_of(&self, name: &[u8]) -> Slot {
        self.slot_of_key(name)
    }

    fn replica_of(&self, slot: Slot) -> Option<usize> {
        self.slot_table.group_of(slot)
    }

    fn versions(&self, replica: usize, names: &[&[u8]]) -> Option<Vec<u8>> {
        kvorum_kv::burst::versions(self.groups.get(replica)?.keys()?, names)
    }

    fn lacks(&self, name: &[u8]) -> bool {
        let group = self.slot_table.group_of(self.slot_of_key(name));
        group
            .and_then(|at| self.groups[at].keys())
            .is_some_and(|keyspace| {
                keyspace.serves(name) && keyspace.found(keyspace.locate(name)).is_none()
            })
    }

    fn submit(&mut self, request: &Request<'_>, order: Option<&mut Order>) -> Admission {
        match request.operation.spec.run {
            Run::Node(NodeCommand::Link) => self.admit_question(request),
            Run::Node(_) => self.begin_wait(request, order.as_deref()),
            _ => self.admit(request, order),
        }
    }

    fn supply(&self, key: &[u8], demand: &Demand) -> Option<u64> {
        let keyspace = self.led_group(self.slot_of_key(key))?.keys()?;
        keyspace
            .serves(key)
            .then(|| demand.supply(keyspace, key).unwrap_or(0))
    }

    fn hides(&self, key: &[u8]) -> bool {
        self.led_group(self.slot_of_key(key))
            .is_some_and(Group::hides_keys)
    }

    fn show_keys(&mut self) -> bool {
        self.shared.shows_keys_until_tick = self.shared.now_tick + SHOWN_KEYS_TICKS;
        !self.groups.iter().any(Group::hides_keys)
    }

    fn redirection(&mut self, mode: PortMode, slot: Slot) -> Option<Rejection> {
        let own = self.serving().then_some(self.shared.config.node)?;
        let node = match self.slot_table.group_of(slot) {
            // The port for replicas takes no transactions, even where this node leads.
            Some(at) => self.groups[at]
                .primary()
                .filter(|node| *node != own || mode == PortMode::Replica)?,
            None => match self.elsewhere(slot) {
                Elsewhere::At(node) => node,
                Elsewhere::Unknown | Elsewhere::Nowhere => return None,
            },
        };
        Some(self.redirect(slot, node))
    }

    fn answer(
        &mut self,
        mode: PortMode,
        command: NodeCommand,
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) {
        match command {
            NodeCommand::Role => self.role(mode, replies),
            NodeCommand::Lastsave => replies.integer((self.last_snapshot.at.get() / 1000) as i64),
            // No majority is asked: a committed entry took the view, and it never changes.
            NodeCommand::ViewRead => match self.holder_of(args.get(2)) {
                Some((_, state)) => state.read_view(args, replies),
                None => replies.error(NO_VIEW),
            },
            _ => self.answer_cluster(mode, command, args, replies),
        }
    }

    fn info(&self, from: (PortMode, &Process), section: &str, text: &mut String) {
        self.put_info(from.0, from.1, section, text);
    }

    fn dataset(&self) -> (u64, u64) {
        (
            self.summaries().map(Summary::len).sum(),
            self.logical_bytes(),
        )
    }

    fn settings(&self) -> Vec<(&'static str, String)> {
        let config = &self.shared.config;
        let timeout_ms = u64::from(config.election_ticks_max) * config.tick_ms;
        vec![
            ("cluster-enabled", "yes".to_owned()),
            ("maxmemory-policy", config.policies.default.to_string()),
            (
                "maxmemory-db-policies",
                config.policies.databases.to_string(),
            ),
            ("cluster-node-timeout", timeout_ms.to_string()),
            (
                "maxmemory",
                config.memory_bytes_max.unwrap_or(0).to_string(),
            ),
        ]
    }
}
