//! A cluster without random faults, in which tests check exact replies and count messages between nodes.
//!
//! The nodes form a ring. Shard *n* is led by node *n*, and has replicas on the next two. The shard manager
//! lives on the first three nodes.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use kvorum_base::NodeId;
use kvorum_front::PortMode;
use kvorum_manager::Command;
use kvorum_node::Control;
use kvorum_node::format::manager::Answer;
use kvorum_node::format::peer::{self, PeerMessage};

use super::Cluster;
use super::client::{Connection, encode};
use super::host::{Host, Incoming};
use super::options::{Options, node_id};
use super::reply::Reply;
use super::workload::request;
use crate::world::{Time, ms};

/// The number of nodes, and of shards, in [`Options::about_scale`].
pub const NODES: u64 = 24;

/// How long a client waits for replies.
const TIMEOUT_MS: u64 = 3_000;

#[derive(Clone, Debug)]
pub struct Sent {
    pub at: Time,
    pub from: NodeId,
    pub to: NodeId,
    pub message: PeerMessage,
}

/// A running cluster for scripted tests, in which shard n has replicas on node n and the next two.
pub struct Ring {
    pub cluster: Rc<Cluster>,
    sent: Rc<RefCell<Vec<Sent>>>,
}

/// Where a client connects. Nodes count from 1, and routers from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    Redis(u64),
    Cluster(u64),
    Router(usize),
}

pub struct Session(Rc<Connection>);

impl Options {
    /// Adapts the options for a [`Ring`] of 24 nodes and one router.
    #[must_use]
    pub fn about_scale(self) -> Self {
        Self {
            nodes: NODES as usize,
            shards: NODES,
            is_ring: true,
            is_seated: true,
            is_exact: true,
            has_threads: false,
            latency: ms(1),
            tick_ms: 10,
            storm: ms(3_600_000),
            ..self.about_drills(&[])
        }
    }

    /// Adapts the options for a [`Ring`] of three nodes and two routers, one without the cluster secret.
    #[must_use]
    pub fn about_ports(self) -> Self {
        Self {
            nodes: 3,
            shards: 3,
            routers: 2,
            orders_by_key: false,
            ..self.about_scale()
        }
    }
}

impl Ring {
    /// Starts a cluster, waits six simulated seconds for it to settle, and runs `test` on it.
    ///
    /// # Panics
    /// If a checker fails.
    pub fn run<T>(options: Options, test: impl AsyncFnOnce(&Self) -> T) -> T {
        let ring = Self {
            cluster: Cluster::new(options, false),
            sent: Rc::default(),
        };
        let (sent, world) = (Rc::clone(&ring.sent), ring.cluster.world.clone());
        let record = move |from: usize, to: NodeId, frame: &Bytes| {
            let (_, messages) = peer::decode(&frame.slice(peer::PREFIX_BYTES..)).expect("a frame");
            let (at, from) = (world.now(), node_id(from));
            let all = messages.into_iter().map(|message| Sent {
                at,
                from,
                to,
                message,
            });
            sent.borrow_mut().extend(all);
        };
        *ring.cluster.frame_observer.borrow_mut() = Some(Box::new(record));
        ring.cluster.world.clone().run_to_end(async move {
            ring.cluster.hosts().iter().for_each(Host::start);
            ring.cluster
                .routers()
                .iter()
                .for_each(|router| router.start());
            ring.sent_within(6_000).await;
            let result = test(&ring).await;
            assert_eq!(ring.cluster.failure(), None);
            result
        })
    }

    #[must_use]
    pub fn host(&self, node: u64) -> Rc<Host> {
        Rc::clone(&self.cluster.hosts()[node as usize - 1])
    }

    pub fn upgrade(&self, node: u64) {
        self.host(node).replace_binary();
    }

    /// Asks a node to shut down in order.
    pub fn shut_down(&self, node: u64) {
        (self.host(node)).deliver_now(Incoming::Control(Control::Shutdown));
    }

    /// Delays the requests on a node's open connections, including those from other nodes and routers.
    pub fn stall_requests(&self, node: u64, milliseconds: u64) {
        (self.host(node).connections().iter()).for_each(|link| link.stall(ms(milliseconds)));
    }

    /// Delays the replies on a node's open connections.
    pub fn stall_answers(&self, node: u64, milliseconds: u64) {
        for link in self.host(node).connections() {
            link.stall_answers(ms(milliseconds));
        }
    }

    /// Drops all further replies on a node's open connections.
    pub fn lose_answers(&self, node: u64) {
        (self.host(node).connections().iter()).for_each(|link| link.is_deaf.set(true));
    }

    pub fn break_connections(&self, node: u64) {
        for link in self.host(node).connections() {
            link.broken_by_server();
            link.close();
        }
    }

    /// Breaks the connections whose replies [`Self::lose_answers`] drops.
    pub fn break_deaf_connections(&self, node: u64) {
        for link in (self.host(node).connections().iter()).filter(|link| link.is_deaf.get()) {
            link.broken_by_server();
            link.close();
        }
    }

    pub fn enable(&self, from: u64, to: u64, is_enabled: bool) {
        (self.cluster).enable(from as usize - 1, to as usize - 1, is_enabled);
    }

    /// Clears the checkers' failure, after a forced recovery has dropped acknowledged writes on purpose.
    pub fn accept_losses(&self) {
        self.cluster.failure.take();
    }

    /// Sleeps, and then returns the messages that nodes have sent each other since the last call.
    pub async fn sent_within(&self, milliseconds: u64) -> Vec<Sent> {
        self.cluster.world.sleep(ms(milliseconds)).await;
        self.sent.take()
    }

    /// Connects to a node's port that serves the whole cluster as a single Redis.
    #[must_use]
    pub fn connect(&self, node: u64) -> Session {
        self.connect_at(Port::Redis(node))
    }

    #[must_use]
    pub fn connect_router(&self) -> Session {
        self.connect_at(Port::Router(0))
    }

    ///
    /// # Panics
    /// If the port's node or router is down.
    #[must_use]
    pub fn connect_at(&self, port: Port) -> Session {
        let connection = match port {
            Port::Redis(node) => self.host(node).connect(PortMode::Redis, None),
            Port::Cluster(node) => self.host(node).connect(PortMode::Primary, None),
            Port::Router(index) => self.cluster.routers()[index].connect(None),
        };
        Session(connection.expect("a process that runs"))
    }

    /// Returns the ports that serve the cluster as a single Redis: those of all routers, then of all nodes.
    #[must_use]
    pub fn ports(&self) -> Vec<Port> {
        let options = &self.cluster.options;
        let nodes = (1..=options.nodes as u64).map(Port::Redis);
        (0..options.routers)
            .map(Port::Router)
            .chain(nodes)
            .collect()
    }

    /// Gives the shard manager a command. Returns whether it has replied.
    pub async fn manage(&self, command: Command) -> bool {
        matches!(
            self.cluster.manage(0, command.into()).await,
            Some(Answer::Replied(_))
        )
    }
}

impl Session {
    /// Sends a pipeline of commands, whose arguments are separated by spaces, and waits for their replies.
    pub async fn ask(&self, lines: &[&str]) -> Vec<Reply> {
        let requests = lines
            .iter()
            .map(|line| request(&Vec::from_iter(line.split(' '))));
        self.0
            .exchange(&Vec::from_iter(requests), ms(TIMEOUT_MS))
            .await
    }

    /// Runs one command whose arguments may contain spaces.
    pub async fn query_with_args(&self, args: &[&str]) -> Reply {
        let mut replies = self.0.exchange(&[request(args)], ms(TIMEOUT_MS)).await;
        replies.pop().expect("a reply")
    }

    /// Runs one command, and returns its reply and any earlier unread ones as [text](Reply::args).
    pub async fn say(&self, line: &str) -> String {
        Reply::Array(self.ask(&[line]).await).args()
    }

    pub async fn use_resp3(&self) {
        self.0.version.set(3);
        assert!(self.say("HELLO 3").await.contains("proto 3"));
    }

    /// Sends a pipeline of commands without waiting for replies.
    pub fn tell(&self, lines: &[&str]) {
        let mut bytes = Vec::new();
        for line in lines {
            encode(&request(&Vec::from_iter(line.split(' '))), &mut bytes);
        }
        self.send(&bytes);
    }

    pub fn send(&self, bytes: &[u8]) {
        self.0.send(bytes);
    }

    /// Returns the replies and pushed messages that have arrived and were not returned yet.
    pub async fn received(&self) -> Vec<Reply> {
        self.0.exchange(&[], ms(0)).await
    }

    /// Returns whether the server has closed the connection.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.is_broken()
    }

    pub fn close(&self) {
        self.0.close();
    }
}
