//! Which back end a sub-request goes to, and how it gets there.

use kvorum_base::ConnId;
use kvorum_kv::{Keys, Operation, PROBE, Spec, burst, keys_of, names_all_keys};
use kvorum_resp::{Args, Version};

use super::Dispatcher;
use super::lost_answers::{MANAGER, args_of};
use super::table::{Id, Owner, Replica, Stage, SubRequest};
use crate::backend::Via;
use crate::backend::local::{Admission, Groups, Request};
use crate::backend::remote::link::{Awaited, Way};
use crate::backend::remote::map::NodeAt;
use crate::connection::Clients;
use crate::env::Env;
use crate::event::PortMode;
use crate::outcome::{Reason, RequestRefusal};
use crate::request::{Call, Origin, ReplyTo, RequestId};

const NO_PRIMARY: &str = "CLUSTERDOWN no primary of this shard is known";
const WITHDRAWN: RequestRefusal =
    RequestRefusal::unavailable("TRYAGAIN the client waits no more; nothing was done");

impl Dispatcher {
    /// Sends all ready sub-requests, except those that `is_needless` says a blocked client no longer needs.
    pub(crate) fn send_due(
        &mut self,
        env: &mut Env,
        clients: &mut Clients,
        groups: &mut dyn Groups,
        is_needless: impl Fn(ConnId, Owner) -> bool,
    ) {
        while let Some(id) = self.table.next_due() {
            let SubRequest {
                request_id,
                owner,
                spec,
                is_in_doubt,
                ..
            } = self.table[id];
            if !is_in_doubt && is_needless(request_id.conn, owner)
                || spec.is_read()
                    && !matches!(owner, Owner::ReadBatch(_))
                    && clients.get(request_id.conn).is_none()
                    && !burst::is_shared(spec, self.table[id].args.as_args())
            {
                self.end(id, WITHDRAWN);
                continue;
            }
            let via = self.back_end_for(env, id, groups);
            self.table[id].is_read_here = clients.stamps.is_on()
                && via == Ok(Via::Groups)
                && reads_one_replica(&self.table[id], groups);
            match via.map_err(|why| RequestRefusal::new(Reason::Unavailable, why)) {
                Ok(Via::Groups) => self.send_to_groups(env, clients, id, groups),
                Ok(via @ Via::Link(link)) => {
                    let ticket = self.table.attempt(id, via);
                    self.remote[link.index].backlog.push_back(ticket);
                    self.pump_link(env, link.index);
                }
                Err(refusal) if matches!(owner, Owner::Broadcast(_)) => self.end(id, refusal),
                Err(refusal) => self.try_later(env, id, refusal),
            }
        }
    }

    /// Picks the local Raft groups or a connection to a node for a sub-request. `Err` says why none will do.
    fn back_end_for(&mut self, env: &mut Env, id: Id, groups: &dyn Groups) -> Result<Via, String> {
        let (request, now_tick) = (&mut self.table[id], env.now_tick);
        request.range = env.ranges.range_of(request.spec, request.args.as_args());
        let kind = (
            Way::of(request.spec, request.args.as_args()),
            request.version,
        );
        if let Owner::Broadcast(node) = request.owner {
            return self.remote.link_to(node, kind, now_tick).map(Via::Link);
        }
        if request.open_question().is_some() {
            let node = self.node_with_receipt(env, id).ok_or(NO_PRIMARY)?;
            return self.way_to(node, kind, now_tick);
        }
        if let Owner::Manager(named) = request.owner
            && let Some(node) = self
                .remote
                .primary_of(MANAGER)
                .map(|(_, node)| node)
                .filter(|_| request.redirects == 0)
                .or(named)
        {
            return self.way_to(node, kind, now_tick);
        }
        if request.mode != PortMode::Redis || request.is_for_round() {
            return Ok(Via::Groups);
        }
        if request.replica == Replica::Follower
            && let Some(link) = self.remote.replica_link(request.target(), kind, now_tick)
        {
            env.counters.at_replicas += 1;
            return Ok(Via::Link(link));
        }
        if request.replica == Replica::Local
            && groups.follows_closely(request.target())
            && !may_return_time(request.spec, request.args.as_args())
        {
            return Ok(Via::Groups);
        }
        request.replica = Replica::Primary;
        if groups.leads(request.target()) {
            return Ok(Via::Groups);
        }
        let node = self.remote.node_for(request.target())?;
        self.way_to(node, kind, now_tick)
    }

    fn way_to(&mut self, node: NodeAt, kind: (Way, Version), now_tick: u64) -> Result<Via, String> {
        match Some(node) == self.remote.own {
            true => Ok(Via::Groups),
            false => self.remote.link_to(node, kind, now_tick).map(Via::Link),
        }
    }

    fn send_to_groups(
        &mut self,
        env: &mut Env,
        clients: &mut Clients,
        id: Id,
        groups: &mut dyn Groups,
    ) {
        let ticket = self.table.attempt(id, Via::Groups);
        let receipt = self.address(env, id, Via::Groups);
        let request = &self.table[id];
        let (mut call, conn) = (request.call(&request.args), request.request_id.conn);
        call.receipt = receipt;
        let question = request.open_question().map(args_of);
        if let Some(args) = &question {
            call = call.with(
                kvorum_kv::find(args.as_args()).expect("a command of the table"),
                args,
            );
        }
        let keys;
        let seq = self.at_groups.push(ticket);
        let to = ReplyTo::new(
            RequestId {
                seq,
                ..call.request_id
            },
            Origin::SubRequest,
        );
        if let (Owner::Wait(number), None, None) = (request.owner, request.home, &question) {
            self.wait_queues
                .enter((conn, number), seq, call.spec, call.args);
        }
        if let Owner::Probe(number) = request.owner {
            keys = self.wait_queues.begin_probe((conn, number), seq, &call);
            call = call.with(&PROBE, &keys);
        }
        let refusal = match self.admit(clients, to, &call, groups) {
            Admission::Taken => return,
            Admission::Refused(refusal) => refusal,
            Admission::Later(text, _) if call.mode == PortMode::Redis => {
                RequestRefusal::unavailable(text)
            }
            Admission::Later(..) => RequestRefusal::NO_PRIMARY,
            Admission::Answered(_) | Admission::Spread(_) | Admission::Alone => {
                unreachable!("a sub-request is taken for the request of a cluster client")
            }
        };
        self.wait_queues.not_tried(to);
        self.at_groups.take(seq);
        let outcome = refusal.into();
        if let Some(request) = self.answered(env, ticket, &outcome) {
            self.ended.push_back((request, outcome));
        }
    }

    /// Parses a request, and submits it to the Raft groups in this process.
    #[inline]
    pub(crate) fn admit(
        &self,
        clients: &mut Clients,
        to: ReplyTo,
        call: &Call<'_>,
        groups: &mut dyn Groups,
    ) -> Admission {
        let operation = match Operation::parse(call.spec, call.args) {
            Ok(operation) => operation,
            Err(refusal) => return Admission::error(refusal),
        };
        let mode = call.mode;
        let client = clients.get_mut(to.conn);
        let client = client.filter(|_| mode != PortMode::Redis);
        let is_link = matches!(to.origin, Origin::OrderedLink | Origin::NumberedLink);
        let is_readonly = client.as_ref().is_some_and(|client| client.is_readonly);
        let request = Request {
            to,
            operation: &operation,
            mode,
            is_routed: is_link || mode == PortMode::Redis,
            reads_at_replicas: call.at_follower || is_readonly || mode == PortMode::Replica,
            waits: self.wait_queues.trying(to).is_some(),
            waiters: self.wait_queues.waiters(),
            home: call.home,
            receipt: call.receipt,
            was_held: call.was_held,
            is_alone: client.as_ref().is_some_and(|client| {
                client.awaits == Some(to.seq) && client.connection.is_next(to.seq)
            }),
            deadline_tick: call.deadline_tick,
        };
        let order = client.filter(|_| !is_link).map(|client| {
            if client.connection.outstanding() == 1 {
                client.order.reads.clear();
            }
            &mut client.order
        });
        groups.submit(&request, order)
    }

    /// Sends the sub-requests that are queued for a link, as far as it has capacity.
    pub(crate) fn pump_link(&mut self, env: &mut Env, index: u32) {
        let via = Via::Link(self.remote.touch(index).id);
        while self.remote[index].has_room()
            && let Some(ticket) = self.remote[index].backlog.pop_front()
        {
            let Some(request) = self.table.holder(ticket) else {
                continue;
            };
            request.stage = Stage::Sent {
                via,
                is_handed: true,
            };
            self.id_bytes.clear();
            if let Some(receipt) = self.address(env, ticket.id, via) {
                receipt.put(&mut self.id_bytes);
            }
            let headroom = self.remote.headroom;
            let (request, link) = (&self.table[ticket.id], &mut self.remote[index]);
            link.report_headroom(headroom, env.now_tick);
            let args = request.args.as_args();
            let argv = match (request.home, request.owner) {
                _ if let Some(question) = request.open_question() => &args_of(question),
                (Some(home), _) => &args.behind(&["KVORUM.LINK", "AT", &home.to_string()]),
                (_, Owner::Wait(number)) => &args.behind(&["KVORUM.AWAIT", &number.to_string()]),
                (_, Owner::Probe(number)) => {
                    &args.behind(&["KVORUM.AWAIT", &number.to_string(), "LOOK"])
                }
                _ => &request.args,
            };
            let (argv, id) = (argv.as_args(), &self.id_bytes[..]);
            let places = usize::from(id.is_empty())..argv.len() + 1;
            let argv = places.map(|at| at.checked_sub(1).map_or(id, |at| argv.get(at)));
            let awaited = Awaited::Request(ticket, request.spec);
            match request.open_question() {
                Some(_) => link.put(argv, awaited, env.now_tick),
                None => link.put_short(argv, request.spec, args, awaited, env),
            }
            env.counters.sent += 1;
        }
    }

    /// Removes a blocked client from the wait queues of this process or of another node.
    pub(crate) fn leave_queue(&mut self, env: &Env, at: Option<Via>, conn: ConnId, number: u64) {
        match at {
            Some(Via::Link(link)) if let Some(link) = self.remote.touch_if_up(link) => {
                let number = number.to_string();
                link.put_text(&["KVORUM.AWAIT", &number], Awaited::Nobody, env.now_tick);
            }
            Some(Via::Groups) => self.wait_queues.leave((conn, number)),
            _ => {}
        }
    }
}

/// Returns true if a request only reads keys that one replica here serves.
fn reads_one_replica(request: &SubRequest, groups: &dyn Groups) -> bool {
    let (spec, args) = (request.spec, request.args.as_args());
    let mut replicas = keys_of(spec, args).map(|name| groups.replica_of(groups.slot_of(name)));
    spec.is_read()
        && names_all_keys(spec, args)
        && (replicas.next().flatten()).is_some_and(|first| replicas.all(|one| one == Some(first)))
}

/// Returns true if a read may return a TTL or an idle time. Such a read goes to the primary, as transactions
/// do. With one clock for both, a client never sees time go backwards.
fn may_return_time(spec: &Spec, args: Args<'_>) -> bool {
    match spec.keys {
        Keys::Burst => burst::may_return_time(args),
        _ => spec.returns_time() || kvorum_kv::finds_keys(spec),
    }
}
