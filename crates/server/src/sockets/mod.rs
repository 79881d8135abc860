//! The sockets of a front end, in a node and in a router: its clients, and its links to nodes.
//!
//! A connection here is a socket and a few flags. Its protocol state, its unfinished request and its pending
//! output belong to the front end: so a simulator sees them too, and an idle connection costs no buffer.
//!
//! The loop is fast because of its shape. All sockets that one poll of the kernel found ready are read first,
//! and each read steps the core immediately. Then the **driver** task runs once: it passes in the time, ends
//! the turn, and carries out the effects. So a turn batches the requests of all clients, and writes once to
//! each socket.
//!
//! While this loop is the bottleneck (`demand`), busy clients move to threads with loops of the same shape
//! (`front_threads`).

pub mod accept;
pub(crate) mod access;
mod demand;
mod dial;
mod front_threads;
mod greet;
pub(crate) mod hosts;
pub(crate) mod internal;
mod read;
mod runtime;
pub(crate) mod table;
mod time;
mod wakeup;
mod wire;
mod write;

use std::cell::RefMut;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use kvorum_base::ConnId;
use kvorum_front::{Effect, Event, Front, Process, RouterCore};

use crate::metrics::front::SocketMetrics;
use crate::secrets::Secrets;
use crate::usage;
pub(crate) use access::link_keys;
use front_threads::Post;
pub(crate) use front_threads::await_mail;
pub(crate) use runtime::{run_driver, runtime};
use table::{SocketId, Table};
use time::Clocks;
pub use time::TICK;
pub(crate) use time::tick;
pub(crate) use wakeup::Wakeup;
use wire::SCRATCH_BYTES;

#[derive(Default, Debug)]
pub struct Options {
    pub max_clients: u32,
    /// The number of cores that the process may use.
    pub threads: u16,
    /// True if front threads work only under load.
    pub threads_on_demand: bool,
    /// The file of ACL LOAD and ACL SAVE.
    pub aclfile: Option<PathBuf>,
}

/// A state machine that serves clients and does no I/O itself: a node or a router.
pub(crate) trait Host: 'static {
    /// The I/O actions that the state machine asks the event loop to perform.
    type Effect;

    /// Handles one event, and appends the resulting effects.
    fn receive(&mut self, event: Event<'_>, effects: &mut Vec<Self::Effect>);
    /// Returns the front end, the part that serves clients and buffers their output.
    fn front(&mut self) -> &mut Front;
}

/// Gives the event loop's tasks access to the [`Sockets`] that they share.
pub(crate) trait Keeper: 'static {
    type Host: Host;

    /// Borrows the sockets. The borrow must not be held across an `await`.
    fn sockets(&self) -> RefMut<'_, Sockets<Self::Host>>;
}

/// A node's or router's state machine, with the sockets of its clients and of its forwarded requests.
pub(crate) struct Sockets<H: Host> {
    pub(crate) host: H,
    /// The I/O actions that the event loop has yet to perform.
    pub(crate) effects: Vec<H::Effect>,
    pub(crate) scratch: Box<[u8]>,
    pub(crate) table: Table,
    pub(crate) post: Post,
    /// Wakes the driver, the task that runs each iteration of the event loop.
    pub(crate) wakeup: Rc<Wakeup>,
    clocks: Clocks,
    metrics: Arc<SocketMetrics>,
    /// The connection limit in force: from CONFIG SET, or else from the settings.
    max_clients: u32,
    max_clients_set: Option<u64>,
    max_clients_given: u32,
    /// The cluster secrets that were last passed to the state machine.
    pub(crate) secrets: Option<Arc<Secrets>>,
    aclfile: Option<PathBuf>,
    greeted: greet::Greeted,
    internal: BTreeMap<ConnId, internal::Collected>,
    /// Maps each address that was dialled but turned out to be a node's HTTP port to that node's Redis port.
    client_addresses: BTreeMap<String, String>,
    /// The clients paused by backpressure whose output is now all written. The node or router is yet to be
    /// told.
    drained: Vec<ConnId>,
    /// Sockets that ended while effects were carried out, and why.
    dead: Vec<(SocketId, String)>,
}

impl<H: Host> Sockets<H> {
    /// Creates the sockets of one thread. All threads of a process count the time from `began`.
    fn new(
        host: H,
        effects: Vec<H::Effect>,
        Options {
            max_clients,
            aclfile,
            ..
        }: Options,
        metrics: Arc<SocketMetrics>,
        post: Post,
        began: Instant,
    ) -> Self {
        let mut sockets = Self {
            host,
            effects,
            scratch: vec![0; SCRATCH_BYTES].into_boxed_slice(),
            table: Table::default(),
            post,
            wakeup: Rc::default(),
            clocks: Clocks::new(began),
            metrics,
            max_clients,
            max_clients_set: None,
            max_clients_given: max_clients,
            secrets: None,
            aclfile,
            greeted: greet::Greeted::default(),
            client_addresses: BTreeMap::new(),
            internal: BTreeMap::new(),
            drained: Vec::new(),
            dead: Vec::new(),
        };
        sockets.report_clocks();
        sockets
    }

    /// Passes an event to the node or router. Does not wake the loop's main task, which is the only caller.
    #[inline]
    pub(crate) fn deliver(&mut self, event: Event<'_>) {
        self.host.receive(event, &mut self.effects);
    }

    /// Passes an event to the state machine, and wakes the loop's main task to carry out the effects.
    pub(crate) fn step(&mut self, event: Event<'_>) {
        self.deliver(event);
        self.wakeup.notify();
    }

    /// Performs one I/O action on the sockets, as the state machine has requested.
    pub(crate) fn carry_out(&mut self, keeper: &Rc<impl Keeper>, effect: Effect) {
        match effect {
            Effect::Output(conn) if self.internal.contains_key(&conn) => self.collect(conn),
            // The client is internal, or its front thread has closed the socket.
            Effect::Close(conn) if self.table.get(SocketId::Client(conn)).is_none() => {
                self.dead.push((SocketId::Client(conn), String::new()));
            }
            Effect::Output(conn) => self.output(keeper, SocketId::Client(conn)),
            Effect::LinkOutput(link) => self.output(keeper, SocketId::Link(link)),
            Effect::Close(conn) => self.close_after_output(keeper, conn),
            Effect::Pause(conn) => self.pause(conn),
            Effect::Resume(conn) => self.resume(conn),
            Effect::Dial { link, address } => {
                tokio::task::spawn_local(dial::dial(keeper.clone(), link, address));
            }
            Effect::HangUp(link) => drop(self.table.remove(SocketId::Link(link))),
            Effect::Mail(to) => self.send_mail(to),
            Effect::ReadUsers(conn) => self.use_aclfile(keeper, conn, None),
            Effect::WriteUsers(conn, text) => self.use_aclfile(keeper, conn, Some(text)),
            Effect::Note(text) => tracing::warn!("{text}"),
            Effect::Audit(line) => crate::audit::write(&line),
            // The event loop's main task decides when the loop ends.
            Effect::Stop => {}
        }
    }

    /// Tells the node or router which sockets drained or closed while its I/O actions were performed.
    /// `emptied` is the vector that held those actions, passed back for reuse. Returns true if there may be
    /// more actions in this loop iteration.
    pub(crate) fn after_effects(&mut self, emptied: Vec<H::Effect>) -> bool {
        let again = !(self.effects.is_empty() && self.drained.is_empty() && self.dead.is_empty());
        if self.effects.is_empty() {
            self.effects = emptied;
        }
        for conn in std::mem::take(&mut self.drained) {
            self.step(Event::Drained { conn });
        }
        for (id, reason) in std::mem::take(&mut self.dead) {
            self.close(id, &reason);
        }
        again
    }

    /// Reports the process's resource usage to the state machine.
    pub(crate) fn report_process(&mut self) {
        self.follow_demand();
        let usage = usage::now();
        self.deliver(Event::Process(Process {
            id: std::process::id(),
            memory_bytes: usage.memory_bytes,
            machine_memory_bytes: usage.machine_memory_bytes,
            cpu_user_us: usage.cpu_user_us,
            cpu_system_us: usage.cpu_system_us,
            connections_max: u64::from(self.max_clients),
            connections_refused: self.metrics.clients_refused.get(),
            output_bytes: self.metrics.client_bytes_out.get(),
            reads: self.metrics.client_reads.get(),
            writes: self.metrics.client_writes.get(),
            turns: self.metrics.turns.get(),
            has_threads: self.post.are_threads_used(),
        }));
    }

    fn is_full(&self) -> bool {
        self.table.clients() >= u64::from(self.max_clients)
    }

    /// Closes a socket and tells the node or router, at most once. Only dialled sockets report `reason`.
    fn close(&mut self, id: SocketId, reason: &str) {
        let mut was_open = self.table.remove(id).is_some();
        if let SocketId::Client(conn) = id
            && self.table.release(conn)
        {
            was_open = true;
            self.finish_internal(conn);
            self.metrics.clients_open.set(self.table.clients());
        }
        if !was_open {
            return;
        }
        self.step(match id {
            SocketId::Client(conn) => Event::Closed { conn },
            SocketId::Link(link) => Event::LinkDown { link, reason },
        });
    }
}

impl Host for RouterCore {
    type Effect = Effect;

    fn receive(&mut self, event: Event<'_>, effects: &mut Vec<Effect>) {
        self.step(event, effects);
    }

    fn front(&mut self) -> &mut Front {
        Self::front(self)
    }
}

impl Sockets<RouterCore> {
    /// Ends a turn of a router or a front thread, and carries out its effects. Returns true if it stops.
    pub(crate) fn end_turn(&mut self, keeper: &Rc<impl Keeper>) -> bool {
        let mut has_stopped = false;
        while !has_stopped {
            self.deliver(Event::EndOfTurn);
            let mut effects = std::mem::take(&mut self.effects);
            for effect in effects.drain(..) {
                has_stopped |= effect == Effect::Stop;
                self.carry_out(keeper, effect);
            }
            if !self.after_effects(effects) {
                break;
            }
        }
        self.finish_turn();
        has_stopped
    }
}
