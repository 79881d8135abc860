//! The simulated sockets of a node or router: connections from clients, and its own (*links*) to nodes.

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use kvorum_base::ConnId;
use kvorum_front::{Effect, Event, Front, LinkId, PortMode};
use kvorum_resp::OutBuf;

use super::Cluster;
use super::client::{Connection, Listener, Received};
use super::options::port_at;
use super::threads::Threads;

/// A socket event that waits for the process's next event-loop iteration.
pub(super) enum Arrival {
    Opened(ConnId, PortMode),
    Closed(ConnId),
    Bytes(ConnId, Vec<u8>),
    Drained(ConnId),
    LinkUp(LinkId, Rc<Connection>),
    LinkDown(LinkId),
    LinkBytes(LinkId, Vec<u8>),
}

impl Arrival {
    /// Returns the connection of an event that its owner gets, which may be a front thread.
    pub(super) fn conn(&self) -> Option<ConnId> {
        match self {
            Self::Closed(conn) | Self::Bytes(conn, _) | Self::Drained(conn) => Some(*conn),
            Self::Opened(..) | Self::LinkUp(..) | Self::LinkDown(_) | Self::LinkBytes(..) => None,
        }
    }
}

/// A simulated machine that accepts connections: a node or a router.
pub(super) trait Server {
    /// Queues a socket event for the process, unless its incarnation `life` has already ended.
    fn arrived(self: Rc<Self>, life: u64, arrival: Arrival);

    /// Returns whether the process's incarnation `life` is still alive and not paused.
    fn is_running(&self, life: u64) -> bool;
}

pub(super) struct Sockets {
    server: Weak<dyn Server>,
    life: u64,
    pub(super) connections: BTreeMap<ConnId, Rc<Connection>>,
    /// The bytes that have arrived on connections from which the server has paused reading.
    unread: BTreeMap<ConnId, Vec<Vec<u8>>>,
    /// The ids of closed connections, ready for reuse with an incremented generation.
    free: Vec<ConnId>,
    links: BTreeMap<LinkId, Rc<Connection>>,
    pub(super) threads: Threads,
}

fn take_all(output: Option<&mut OutBuf>) -> Vec<u8> {
    output.map(std::mem::take).unwrap_or_default().to_vec()
}

impl Sockets {
    pub(super) fn new(server: Weak<dyn Server>, life: u64, threads: Threads) -> Self {
        Self {
            server,
            life,
            connections: BTreeMap::new(),
            unread: BTreeMap::new(),
            free: Vec::new(),
            links: BTreeMap::new(),
            threads,
        }
    }

    /// Accepts a connection. Returns the client's end, and the event that announces it to the process.
    pub(super) fn accept(
        &mut self,
        cluster: &Cluster,
        mode: PortMode,
        listener: Option<Listener>,
    ) -> (Rc<Connection>, Arrival) {
        let (index, generation) = (self.connections.len() as u32, 0);
        let conn = self.free.pop().unwrap_or(ConnId { index, generation });
        let connection = Rc::new(Connection::new(
            cluster,
            self.server.clone(),
            self.life,
            conn,
            listener,
        ));
        self.connections.insert(conn, Rc::clone(&connection));
        (connection, Arrival::Opened(conn, mode))
    }

    /// Converts a socket event into an event for the node or router. Returns `None` if the connection is
    /// already gone, or if bytes must wait because the process has paused reading.
    pub(super) fn event<'a>(&mut self, arrival: &'a Arrival) -> Option<Event<'a>> {
        Some(match *arrival {
            Arrival::Opened(conn, mode) => Event::Opened {
                conn,
                address: "127.0.0.1:1",
                local_address: "127.0.0.1:2",
                mode,
            },
            Arrival::Closed(conn) => {
                self.connections.remove(&conn)?;
                self.unread.remove(&conn);
                self.free.push(ConnId {
                    generation: conn.generation + 1,
                    ..conn
                });
                Event::Closed { conn }
            }
            Arrival::Bytes(conn, ref data) => {
                if let Some(unread) = self.unread.get_mut(&conn) {
                    unread.push(data.clone());
                    return None;
                }
                Event::Bytes { conn, data }
            }
            Arrival::Drained(conn) => Event::Drained { conn },
            Arrival::LinkUp(link, ref connection) => {
                self.links.insert(link, Rc::clone(connection));
                Event::LinkUp { link }
            }
            Arrival::LinkDown(link) => {
                self.links.remove(&link);
                Event::LinkDown {
                    link,
                    reason: "the node closed it",
                }
            }
            Arrival::LinkBytes(link, ref data) => Event::LinkBytes { link, data },
        })
    }

    /// Executes an effect of a node's or router's event loop. Returns the socket events that result from it.
    pub(super) fn carry_out(
        &mut self,
        effect: Effect,
        front: &mut Front,
        cluster: &Rc<Cluster>,
    ) -> Vec<Arrival> {
        match effect {
            Effect::Mail(to) => self.mail_to_thread(front, to, cluster),
            Effect::Close(conn) => self.threads.forget(conn),
            _ => {}
        }
        self.carry_out_at_socket(effect, front, cluster)
    }

    /// Returns the bytes that have arrived while a connection was paused, and ends its pause.
    pub(super) fn resume(&mut self, conn: ConnId) -> Vec<Arrival> {
        let unread = self.unread.remove(&conn).into_iter().flatten();
        unread.map(|bytes| Arrival::Bytes(conn, bytes)).collect()
    }

    pub(super) fn carry_out_at_socket(
        &mut self,
        effect: Effect,
        front: &mut Front,
        cluster: &Rc<Cluster>,
    ) -> Vec<Arrival> {
        match effect {
            Effect::Output(conn) | Effect::Close(conn) if !self.connections.contains_key(&conn) => {
            }
            Effect::Output(conn) => self.connections[&conn].answered(take_all(front.output(conn))),
            Effect::Close(conn) => {
                self.connections[&conn].broken_by_server();
                return vec![Arrival::Closed(conn)];
            }
            Effect::Pause(conn) => drop(self.unread.entry(conn).or_default()),
            Effect::Resume(conn) => return self.resume(conn),
            Effect::Mail(_) | Effect::Audit(_) => {}
            Effect::Dial { link, address } => self.dial(link, &address, cluster),
            Effect::LinkOutput(link) => {
                if let Some(connection) = self.links.get(&link) {
                    connection.send(&take_all(front.link_output(link)));
                }
            }
            Effect::HangUp(link) => self.links.remove(&link).iter().for_each(Connection::close),
            Effect::Note(text) => cluster.trace(|| format!("a front end: {text}")),
            Effect::ReadUsers(_) | Effect::WriteUsers(..) => {
                unreachable!("no client uses the file")
            }
            Effect::Stop => unreachable!("the machine ends the process"),
        }
        Vec::new()
    }

    /// Opens a connection to the node at `address`, after one network delay.
    fn dial(&self, link: LinkId, address: &str, cluster: &Rc<Cluster>) {
        let ((node, mode), server, life) = (port_at(address), self.server.clone(), self.life);
        let tell = move |arrival| {
            if let Some(server) = server.upgrade() {
                server.arrived(life, arrival);
            }
        };
        let (host, listener) = (cluster.hosts().get(node).cloned(), tell.clone());
        cluster.world.after(cluster.options.latency, move || {
            let listener = Box::new(move |heard| match heard {
                Received::Bytes(bytes) => listener(Arrival::LinkBytes(link, bytes)),
                Received::Broken => listener(Arrival::LinkDown(link)),
            });
            tell(
                match host.and_then(|host| host.connect(mode, Some(listener))) {
                    Some(connection) => Arrival::LinkUp(link, connection),
                    None => Arrival::LinkDown(link),
                },
            );
        });
    }

    /// Closes all connections of a process that has ended, as its operating system would.
    pub(super) fn close_all(&self) {
        self.connections
            .values()
            .for_each(Connection::broken_by_server);
        self.links.values().for_each(Connection::close);
    }
}
