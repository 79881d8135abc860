//! The front end as replicas see it, and the refusals that they share with admission.

pub(crate) mod long;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use kvorum_base::{NodeId, Slot};
use kvorum_front::{Front, Origin, ReplyTo, RequestKey, RequestRefusal};
use kvorum_kv::loans::Wants;
use kvorum_kv::{Keys, Keyspace, OUT_OF_MEMORY, Operation, Spec, TakenBack};
use kvorum_resp::{Args, replay};
use kvorum_shard::{Draft, Ran};

use crate::config::Config;
use crate::limits::{RECEIPT_REPLY_BYTES_MAX, REPLY_BYTES_PER_UNIT};
use long::LongReads;

/// The error for a request whose slot is being moved. Nothing was done.
pub(crate) const MOVING: &str = "TRYAGAIN the slot is being moved to another shard";

/// The error that makes the front end resend a batch of pipelined commands one by one. No client sees it.
pub(crate) const DISSOLVED: &str =
    "TRYAGAIN these commands cannot run together now; nothing was done";

/// A read that may now run, since the replica has applied the log up to the result of ReadIndex.
#[derive(Clone, Copy)]
pub(crate) struct ReadyRead<'a> {
    pub(crate) to: ReplyTo,
    /// The tick from which the read's timeout counts.
    pub(crate) since_tick: u64,
    pub(crate) spec: &'static Spec,
    pub(crate) args: Args<'a>,
}

#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) front: Front,
    pub(crate) long_reads: LongReads,
    /// The requests whose scripts have published messages that the other nodes may still lack.
    unconfirmed: BTreeMap<RequestKey, Unconfirmed>,
    /// The request that each of the front end's tickets belongs to.
    tickets: BTreeMap<u64, RequestKey>,
}

#[derive(Default, Debug)]
struct Unconfirmed {
    tickets: usize,
    /// `None` while the rest of a batch is being applied.
    reply: Option<(Draft, ReplyTo)>,
}

impl Clients {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            front: Front::new(config.of_front()),
            long_reads: LongReads::default(),
            unconfirmed: BTreeMap::new(),
            tickets: BTreeMap::new(),
        }
    }

    /// Returns the work spent so far on a keyspace and on client output, in units of about a nanosecond.
    pub(crate) fn spent(&self, keyspace: &Keyspace) -> u64 {
        keyspace.spent() + self.front.reply_bytes() / REPLY_BYTES_PER_UNIT
    }

    /// Shows `MONITOR` clients the commands that scripts called in the request that has just run.
    #[inline]
    pub(crate) fn show_calls(&mut self, to: Option<ReplyTo>, keyspace: &Keyspace) {
        if self.front.wants_calls()
            && let (Some(to), calls) = (to, keyspace.effects().take_calls())
        {
            self.front.show_calls(to, calls);
        }
    }

    /// Answers the client, if any. Returns a copy of the reply, unless it is too long, to be cached in case
    /// the request is retried after a failover.
    pub(crate) fn send(&mut self, draft: Draft, to: Option<ReplyTo>) -> Option<Vec<u8>> {
        let front = &mut self.front;
        match to {
            None => {}
            Some(to) if let Some(text) = draft.cut => {
                front.answer(to, |replies| replies.error(text));
            }
            Some(to) if !draft.is_plain => {
                front.answer_stored(to, &draft.stored, |replies| replay(&draft.stored, replies));
            }
            Some(to) if draft.stored.len() <= RECEIPT_REPLY_BYTES_MAX => {
                front.answer(to, |replies| replies.encoded(&draft.stored));
            }
            Some(to) => {
                let reply = bytes::Bytes::from(draft.stored);
                front.answer_stored(to, &reply, |replies| replies.adopt(&reply, reply.len()));
                return None;
            }
        }
        draft.cut.is_none().then_some(draft.stored)
    }

    /// Makes a request's reply wait until the other nodes have the messages that its script has just
    /// published. Otherwise the client's next message could overtake them.
    pub(crate) fn await_messages(&mut self, to: ReplyTo) {
        if let Some(ticket) = self.front.hold_script_reply() {
            self.tickets.insert(ticket, to.key());
            self.unconfirmed.entry(to.key()).or_default().tickets += 1;
        }
    }

    /// As [`Self::send`], but keeps the reply back while it [awaits messages](Self::await_messages).
    #[inline]
    pub(crate) fn send_or_hold(&mut self, draft: Draft, to: Option<ReplyTo>) -> Option<Vec<u8>> {
        let Some((to, held)) = to.and_then(|to| Some((to, self.unconfirmed.get_mut(&to.key())?)))
        else {
            return self.send(draft, to);
        };
        held.reply = Some((draft.clone(), to));
        self.send(draft, None)
    }

    /// Sends the replies of the scripts whose messages have reached the other nodes.
    pub(crate) fn send_confirmed(&mut self) {
        for ticket in self.front.take_due_tickets() {
            if let Some(key) = self.tickets.remove(&ticket)
                && let Entry::Occupied(mut held) = self.unconfirmed.entry(key)
            {
                held.get_mut().tickets -= 1;
                if held.get().tickets == 0
                    && let Some((draft, to)) = held.remove().reply
                {
                    self.send(draft, Some(to));
                }
            }
        }
    }

    /// Answers a request from the result of running it, or returns the keys that it must first get access to.
    pub(crate) fn answer(
        &mut self,
        ran: Ran,
        to: ReplyTo,
        spec: &Spec,
        keyspace: &Keyspace,
    ) -> Option<Wants> {
        let front = &mut self.front;
        match ran {
            Ran::Unseen | Ran::TakenBack(TakenBack::Long) => {
                unreachable!("a request that has not run")
            }
            Ran::Replied(draft) => drop(self.send(draft, Some(to))),
            Ran::Begun(work) => self.long_reads.begin(to, work, front),
            Ran::TakenBack(TakenBack::Wants(wants)) => {
                if wants.channels.is_empty() || to.origin != Origin::Client || front.keep_alone(to)
                {
                    return Some(wants);
                }
                front.refuse(to, RequestRefusal::error(PIPELINED_COUNT));
            }
            Ran::TakenBack(TakenBack::NoRoom) => {
                front.refuse(to, RequestRefusal::error(OUT_OF_MEMORY));
            }
            Ran::TakenBack(TakenBack::TooLarge) if spec.keys != Keys::Burst => {
                front.refuse(to, RequestRefusal::TOO_LARGE);
            }
            Ran::TakenBack(TakenBack::Limit(limit)) if spec.keys != Keys::Burst => {
                front.answer(to, |replies| {
                    replies.error(&limit.text(keyspace.catalog().limits()));
                });
            }
            Ran::TakenBack(_) => front.refuse(to, RequestRefusal::unavailable(DISSOLVED)),
        }
        None
    }
}

/// Encodes a command for a log entry. Fails if its arguments are wrong, or it exceeds `bytes_max`.
pub(crate) fn encode(
    operation: &Operation<'_>,
    out: &mut Vec<u8>,
    bytes_max: usize,
) -> Result<(), RequestRefusal> {
    let before = out.len();
    operation.resolve(out).map_err(RequestRefusal::error)?;
    match out.len() - before {
        bytes if bytes > bytes_max => Err(RequestRefusal::over_an_entry(bytes)),
        _ => Ok(()),
    }
}

/// Returns the redirect to `primary` for a command on `slot` that certainly did not run here.
pub(crate) fn redirect(config: &Config, slot: Slot, primary: Option<NodeId>) -> RequestRefusal {
    match primary.and_then(|node| config.members.get(&node)) {
        Some(member) => RequestRefusal::moved(slot, &member.host, member.port),
        None => RequestRefusal::NO_PRIMARY,
    }
}

/// Admission has not seen that the script counts subscribers, so later requests would overtake its rerun.
const PIPELINED_COUNT: &str = "ERR this script computes the name of PUBLISH or PUBSUB, and so a cluster \
    client cannot pipeline it; nothing was done. Send it by itself";

/// The reply that a cluster client gets while no primary is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NoPrimary {
    /// A redirect to this same node, which delays the retry. Clients handle that better than an error.
    ComeBack,
    /// An error: the request has waited long enough, or the node cannot hold it.
    Fail,
}

impl NoPrimary {
    /// Returns a redirect to the primary. If none is known, a cluster client gets the reply that `self`
    /// names, and a proxied request gets an error, after which the proxy retries.
    pub(crate) fn redirect(
        self,
        config: &Config,
        to: ReplyTo,
        primary: Option<NodeId>,
    ) -> RequestRefusal {
        let comes_back = self == Self::ComeBack && to.origin == Origin::Client;
        redirect(
            config,
            to.slot,
            primary.or(comes_back.then_some(config.node)),
        )
    }
}

pub(crate) fn number_at(args: Args<'_>, position: usize) -> Option<u64> {
    str::from_utf8(args.get(position)).ok()?.parse().ok()
}
