//! A front end, its clients and a cluster, with a network between them that cuts, delays and breaks as a seed
//! says. Bytes in flight when a link breaks may still reach the node: it reads what its socket has got.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kvorum_base::Planted;
use kvorum_base::{ConnId, Prng, Slot, SlotSet};
use kvorum_front::{Config, Effect, Event, Front, LinkId, LinkKeys, Outcome, PortMode, ReplyTo};
use kvorum_resp::{ArgsBuf, Connection, InputLimits, Replies, Scratch, Version, replay_stored};

use crate::cluster::{Cluster, address, conn_of};
use crate::setup::{OwnGroups, SETUP, Setup};

/// How many keys the clients of a storm share: `key-0` and so on. Their slots move more often than others.
pub(crate) const KEYS: u64 = 12;

/// Ticks until a request is given up.
pub(crate) const DEADLINE_TICKS: u64 = 300;

/// One link as the network sees it.
struct NetLink {
    node: usize,
    /// To its port for replicas.
    is_replica: bool,
    /// The node's side.
    connection: Connection,
    /// On its way to the node.
    to_node: VecDeque<u8>,
    /// What the node works on.
    kept: Vec<(u32, ArgsBuf)>,
    /// The router has bytes that the socket did not take.
    blocked: bool,
}

/// What a client got.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Option<Vec<u8>>),
    Array(Vec<Reply>),
}

#[derive(Default)]
struct NetClient {
    received: Vec<u8>,
    replies: Vec<Reply>,
    closed: bool,
}

pub(crate) struct World {
    pub(crate) prng: Prng,
    pub(crate) front: Front,
    /// The node that it is in, the requests that its groups have, and the keys that were waited for there.
    pub(crate) own: Option<usize>,
    taken: Vec<(ReplyTo, ArgsBuf)>,
    awaited: BTreeSet<Vec<u8>>,
    pub(crate) cluster: Cluster,
    links: BTreeMap<LinkId, NetLink>,
    /// Links whose router side is gone and whose node side still reads.
    orphans: Vec<NetLink>,
    dialled: Vec<(LinkId, usize, bool)>,
    /// Nodes that take no connections.
    pub(crate) down: Vec<bool>,
    /// Nodes that neither read nor write.
    pub(crate) silent: Vec<bool>,
    clients: BTreeMap<ConnId, NetClient>,
    /// A bug breaks invariants; it must show in what clients are told as well.
    checks: bool,
    pub(crate) stopped: bool,
    pub(crate) notes: Vec<String>,
}

impl World {
    pub(crate) fn new(seed: u64, nodes: usize, shards: usize) -> Self {
        Self::with_bug(seed, nodes, shards, Planted::default())
    }

    pub(crate) fn with_bug(seed: u64, nodes: usize, shards: usize, planted: Planted) -> Self {
        let own = (SETUP.get() == Setup::InNode).then_some(nodes - 1);
        let config = Config {
            seeds: vec![address(0), address(1)],
            own_address: own.map(address),
            password: None,
            links: LinkKeys {
                key: (SETUP.get() != Setup::Ordered).then_some([1; 32]),
                ..LinkKeys::default()
            },
            tick_ms: 10,
            deadline_ticks: DEADLINE_TICKS,
            port: 7379,
            http_port: 7380,
            run_id: "0".repeat(40),
            incarnation: 1,
            buffer_bytes: None,
            memory_bytes: None,
            staleness: kvorum_front::Staleness::default(),
            client_ids_above: 0,
            planted,
        };
        Self {
            prng: Prng::new(seed),
            front: Front::new(config),
            own,
            taken: Vec::new(),
            awaited: BTreeSet::new(),
            cluster: Cluster::new(nodes, shards),
            links: BTreeMap::new(),
            orphans: Vec::new(),
            dialled: Vec::new(),
            down: vec![false; nodes],
            silent: vec![false; nodes],
            clients: BTreeMap::new(),
            checks: planted == Planted::default(),
            stopped: false,
            notes: Vec::new(),
        }
    }

    pub(crate) fn open(&mut self, index: u32) -> ConnId {
        let conn = ConnId {
            index,
            generation: 1,
        };
        let address = "test:1";
        self.clients.insert(conn, NetClient::default());
        self.step(Event::Opened {
            conn,
            address,
            local_address: "test:2",
            mode: PortMode::Redis,
        });
        conn
    }

    /// A client sends requests in one piece.
    pub(crate) fn send(&mut self, conn: ConnId, requests: &[Vec<String>]) {
        let mut bytes = Vec::new();
        for args in requests {
            bytes.extend(format!("*{}\r\n", args.len()).bytes());
            for arg in args {
                bytes.extend(format!("${}\r\n{arg}\r\n", arg.len()).bytes());
            }
        }
        self.step(Event::Bytes { conn, data: &bytes });
    }

    pub(crate) fn replies(&self, conn: ConnId) -> &[Reply] {
        &self.clients[&conn].replies
    }

    pub(crate) fn is_closed(&self, conn: ConnId) -> bool {
        self.clients[&conn].closed
    }

    /// Hands in an event, ends the turn and carries the effects out.
    pub(crate) fn step(&mut self, event: Event<'_>) {
        self.hand_in(event);
        self.hand_in(Event::EndOfTurn);
        if self.checks {
            self.front.check();
        }
        for effect in self.front.effects().collect::<Vec<_>>() {
            self.carry_out(effect);
        }
    }

    fn hand_in(&mut self, event: Event<'_>) {
        self.front.step(
            event,
            &mut OwnGroups {
                node: self.own,
                cluster: &self.cluster,
                taken: &mut self.taken,
            },
        );
    }

    /// The groups of the front end's own node run some of their requests, in any order.
    fn own_groups_work(&mut self, node: usize) {
        if self.taken.is_empty() && self.awaited.is_empty() {
            return;
        }
        for (to, argv) in std::mem::take(&mut self.taken) {
            let args = argv.as_args();
            if args.get(0) == kvorum_kv::PROBE.name.as_bytes() {
                self.front.answer_probe(to, &self.cluster.shards[0]);
                continue;
            }
            if self.cluster.keeps(args) || self.prng.chance(1, 3) {
                self.taken.push((to, argv));
                continue;
            }
            let mut stored = b"-CLUSTERDOWN connection refused by all peers\r\n".to_vec();
            if !self.down[node] {
                stored.clear();
                self.cluster.data(
                    (node, false),
                    args,
                    &mut Replies::stored(&mut stored),
                    &mut self.prng,
                );
            }
            let spec = crate::cluster::spec_of(args);
            let keys = kvorum_kv::keys_of(spec, args).filter(|_| spec.waits.is_some());
            self.awaited.extend(keys.map(<[u8]>::to_vec));
            match kvorum_front::outcome_of(spec, &stored) {
                failed @ (Outcome::Refused(_) | Outcome::Unknown(_)) => {
                    self.front.refuse(to, failed);
                }
                Outcome::Done(_) => self.front.answer(to, |replies| {
                    replay_stored(&stored, replies).expect("a reply");
                }),
            }
        }
        self.front
            .signal_ready(|| self.awaited.iter().map(Vec::as_slice));
        self.step(Event::EndOfTurn);
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Output(conn) => {
                if let Some(out) = self.front.output(conn) {
                    let bytes = out.to_vec();
                    out.advance(bytes.len());
                    let client = self.clients.get_mut(&conn).expect("a client");
                    client.received.extend(bytes);
                    while let Some((reply, len)) = parse(&client.received) {
                        client.replies.push(reply);
                        client.received.drain(..len);
                    }
                }
            }
            Effect::Close(conn) => {
                self.clients.get_mut(&conn).expect("a client").closed = true;
                self.hand_in(Event::Closed { conn });
            }
            Effect::Pause(_) | Effect::Resume(_) => {}
            Effect::Dial { link, address } => {
                let (node, port) = address.split_once(':').expect("a port");
                let node = node.trim_start_matches("node-");
                let node = node.parse().expect("a node");
                self.dialled.push((link, node, port == "7050"));
            }
            Effect::LinkOutput(link) => self.take_output(link),
            Effect::HangUp(link) => {
                self.dialled.retain(|(dialled, ..)| *dialled != link);
                if let Some(net) = self.links.remove(&link) {
                    self.orphans.push(net);
                }
            }
            Effect::ReadUsers(_) | Effect::WriteUsers(..) => {
                unreachable!("no client uses the file")
            }
            Effect::Mail(_) => unreachable!("the front end has no threads"),
            Effect::Note(text) => self.notes.push(text),
            Effect::Audit(_) => {}
            Effect::Stop => self.stopped = true,
        }
    }

    /// The socket takes a part of a link's output, or all of it.
    fn take_output(&mut self, link: LinkId) {
        let Some(net) = self.links.get_mut(&link) else {
            return;
        };
        let Some(out) = self.front.link_output(link) else {
            return;
        };
        let bytes = out.to_vec();
        let len = if self.prng.chance(1, 4) {
            self.prng.below(bytes.len() as u64 + 1) as usize
        } else {
            bytes.len()
        };
        net.to_node.extend(&bytes[..len]);
        out.advance(len);
        net.blocked = len < bytes.len();
    }

    fn any_link(&mut self) -> Option<LinkId> {
        self.link_with(|_| true)
    }

    /// Some link of those that are like that.
    fn link_with(&mut self, is_meant: impl Fn(&NetLink) -> bool) -> Option<LinkId> {
        let links = self.links.iter().filter(|(_, net)| is_meant(net));
        let links: Vec<LinkId> = links.map(|(link, _)| *link).collect();
        let at = self.prng.below(links.len().max(1) as u64) as usize;
        links.get(at).copied()
    }

    /// Something moves in the network.
    pub(crate) fn network(&mut self) {
        match self.prng.below(10) {
            0 => self.answer_dial(),
            1 => {
                if let Some(link) = self.any_link()
                    && self.links[&link].blocked
                {
                    self.take_output(link);
                    if !self.links[&link].blocked {
                        self.step(Event::LinkDrained { link });
                    }
                }
            }
            2..6 => self.node_reads(),
            _ => self.router_reads(),
        }
    }

    fn answer_dial(&mut self) {
        if self.dialled.is_empty() {
            return;
        }
        let at = self.prng.below(self.dialled.len() as u64) as usize;
        let (link, node, is_replica) = self.dialled.remove(at);
        if self.down[node] {
            let reason = "connection refused";
            return self.step(Event::LinkDown { link, reason });
        }
        let net = NetLink {
            node,
            is_replica,
            connection: Connection::new(),
            to_node: VecDeque::new(),
            kept: Vec::new(),
            blocked: false,
        };
        self.links.insert(link, net);
        self.step(Event::LinkUp { link });
    }

    fn node_reads(&mut self) {
        if let Some(own) = self.own {
            self.own_groups_work(own);
        }
        let has_work = |net: &NetLink| !net.to_node.is_empty() || !net.kept.is_empty();
        if let Some(link) = self.link_with(has_work)
            && !self.silent[self.links[&link].node]
        {
            let net = self.links.get_mut(&link).expect("a link");
            read_some((link, net), &mut self.cluster, &mut self.prng);
        }
        if self.prng.chance(1, 4) && !self.orphans.is_empty() {
            let at = self.prng.below(self.orphans.len() as u64) as usize;
            let orphan = (LinkId::default(), &mut self.orphans[at]);
            read_some(orphan, &mut self.cluster, &mut self.prng);
            if self.orphans[at].to_node.is_empty() {
                self.orphans.swap_remove(at);
            }
        }
    }

    /// Nodes tell those for whom there is something now. A push may be lost with its link.
    fn notify_ready(&mut self) {
        while let Some(ready) = self.cluster.take_ready() {
            if let Some(net) = self.links.get_mut(&ready.link) {
                net.connection.push_in(Some(Version::Resp3), |replies| {
                    replies.push(2);
                    replies.bulk(b"kvorum.ready");
                    replies.integer(ready.number as i64);
                });
            }
        }
    }

    /// Nodes tell who listens what was published.
    fn deliver_published(&mut self) {
        for message in std::mem::take(&mut self.cluster.published) {
            for (link, net) in &mut self.links {
                self.cluster.listeners.each(&message, |conn, pattern| {
                    if conn == conn_of(*link) {
                        net.connection
                            .push(|replies| message.write_reply(pattern, replies));
                    }
                });
            }
        }
    }

    fn router_reads(&mut self) {
        self.notify_ready();
        self.deliver_published();
        let has_answers = |net: &NetLink| net.connection.output_bytes() > 0;
        let Some(link) = self.link_with(has_answers) else {
            return;
        };
        if self.silent[self.links[&link].node] {
            return;
        }
        let out = self
            .links
            .get_mut(&link)
            .expect("a link")
            .connection
            .output();
        if out.is_empty() {
            return;
        }
        let bytes = out.to_vec();
        let len = 1 + self.prng.below(bytes.len() as u64) as usize;
        out.advance(len);
        let data = &bytes[..len];
        self.step(Event::LinkBytes { link, data });
    }

    /// Breaks a link, or all links of a node.
    pub(crate) fn break_links(&mut self, node: Option<usize>) {
        let broken: Vec<LinkId> = match node {
            None => self.any_link().into_iter().collect(),
            Some(node) => {
                let of_node = self.links.iter().filter(|(_, net)| net.node == node);
                of_node.map(|(link, _)| *link).collect()
            }
        };
        for link in broken {
            let net = self.links.remove(&link).expect("a link");
            // A node that is alive may have got the bytes, and works on them; a dead one does not.
            if node.is_none() && self.prng.chance(1, 2) {
                self.orphans.push(net);
            }
            let reason = "reset by peer";
            self.step(Event::LinkDown { link, reason });
        }
    }

    /// A misfortune: links break, nodes die and come back, primaries change, slots move.
    pub(crate) fn trouble(&mut self) {
        let cluster = &mut self.cluster;
        let prng = &mut self.prng;
        let (nodes, shards) = (cluster.nodes() as u64, cluster.truth.primary.len() as u64);
        let shard = prng.below(shards) as usize;
        match prng.below(12) {
            0 => self.break_links(None),
            // A node dies, and comes back some time.
            1 => {
                let node = prng.below(nodes) as usize;
                self.down[node] = true;
                for primary in &mut cluster.truth.primary {
                    if *primary == Some(node) {
                        *primary = None;
                    }
                }
                self.break_links(Some(node));
            }
            2 | 3 => {
                let node = prng.below(nodes) as usize;
                self.down[node] = false;
            }
            4..7 => {
                let node = prng.below(nodes) as usize;
                if !self.down[node] {
                    cluster.truth.primary[shard] = Some(node);
                }
            }
            7 | 8 => {
                let node = prng.below(nodes) as usize;
                cluster.views[node] = cluster.truth.clone();
            }
            9 => {
                let key = format!("key-{}", prng.below(KEYS));
                let slot = kvorum_base::slot::slot_of(key.as_bytes());
                let mut slots = SlotSet::none();
                slots.insert(slot);
                let more = prng.below(2000) as u16;
                for near in slot.get()..(slot.get() + more).min(16383) {
                    slots.insert(Slot(near));
                }
                cluster.begin_move(slots, shard);
            }
            _ => {
                let happens = prng.chance(3, 4);
                cluster.end_move(happens);
            }
        }
    }

    /// Lets everything run without faults until nothing is on its way, and for long enough that every
    /// deadline is over.
    pub(crate) fn calm(&mut self) {
        self.cluster.whims = 0;
        while !self.cluster.moving.is_empty() {
            self.cluster.end_move(true);
        }
        for shard in 0..self.cluster.truth.primary.len() {
            let primary = &mut self.cluster.truth.primary[shard];
            primary.get_or_insert(shard % self.down.len());
        }
        self.down.fill(false);
        self.cluster.notify_all();
        for _ in 0..3 * DEADLINE_TICKS {
            for _ in 0..20 {
                self.network();
            }
            self.step(Event::Tick);
        }
        // What is left in broken links reaches its node now or never.
        self.orphans.clear();
        let status = self.front.status();
        assert_eq!(status.requests, 0, "requests are left: {:?}", self.notes);
    }
}

/// A node reads and answers a part of what has come.
fn read_some((link, net): (LinkId, &mut NetLink), cluster: &mut Cluster, prng: &mut Prng) {
    let at = (net.node, net.is_replica);
    if !cluster.is_slow {
        for (seq, args) in std::mem::take(&mut net.kept) {
            let from = (link, &mut net.connection);
            cluster.serve(at, from, seq, args.as_args(), prng);
        }
    }
    let len = prng.below(net.to_node.len() as u64 + 1) as usize;
    let bytes: Vec<u8> = net.to_node.drain(..len).collect();
    let (mut data, mut scratch) = (&bytes[..], Scratch::new());
    loop {
        let request =
            net.connection
                .next_request_or_reply(&InputLimits::default(), &mut data, &mut scratch);
        let Some(request) = request else { return };
        net.connection.set_authenticated(true);
        let (seq, args) = (request.seq, ArgsBuf::from(request.args));
        let is_of_shards = kvorum_kv::find(request.args).is_ok_and(|spec| spec.is_of_shards());
        let is_overtaken =
            SETUP.get() != Setup::Ordered && is_of_shards && !cluster.is_slow && prng.chance(1, 10);
        if is_overtaken || cluster.keeps(args.as_args()) {
            net.kept.push((seq, args));
        } else {
            let from = (link, &mut net.connection);
            cluster.serve(at, from, seq, args.as_args(), prng);
        }
    }
}

/// The first reply in these bytes, and its length.
fn parse(bytes: &[u8]) -> Option<(Reply, usize)> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let line = std::str::from_utf8(&bytes[1..end]).expect("text");
    let body = end + 2;
    Some(match bytes[0] {
        b'+' => (Reply::Simple(line.to_owned()), body),
        b'-' => (Reply::Error(line.to_owned()), body),
        b':' => (Reply::Integer(line.parse().expect("a number")), body),
        b'$' if line == "-1" => (Reply::Bulk(None), body),
        b'_' => (Reply::Bulk(None), body),
        b'*' if line == "-1" => (Reply::Bulk(None), body),
        b'$' => {
            let len: usize = line.parse().expect("a length");
            let value = bytes.get(body..body + len)?.to_vec();
            bytes.get(body + len + 1)?;
            (Reply::Bulk(Some(value)), body + len + 2)
        }
        b'*' | b'>' => {
            let mut at = body;
            let mut elements = Vec::new();
            for _ in 0..line.parse().expect("a count") {
                let (element, len) = parse(&bytes[at..])?;
                elements.push(element);
                at += len;
            }
            (Reply::Array(elements), at)
        }
        other => panic!("a reply of type {other}"),
    })
}
