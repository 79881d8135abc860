//! Front threads: each runs a whole front end for some clients, in a loop shaped like the event loop.
//!
//! The cores decide which client is where ([`kvorum_front::Mail`]). This module carries their mail, and with
//! it the sockets of the clients that move. A front thread makes the system calls of a move, in both
//! directions. The channels need no bound: the cores limit what their clients have in flight.

use std::cell::{RefCell, RefMut};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kvorum_base::ConnId;
use kvorum_front::{Mail, RouterCore};
use kvorum_tls::stream::Stream;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::demand::Demand;
use super::read::read;
use super::runtime::{run_driver, runtime};
use super::table::{Socket, SocketId};
use super::{Host, Keeper, Options, Sockets, TICK};
use crate::metrics::front::SocketMetrics;

/// The most front threads. This many saturate the event loop; more would only send it smaller batches.
const THREADS_MAX: usize = 8;

/// Threads that start by demand take no clients from a process with so few. The detour would only slow them.
const CLIENTS_FOR_LOOP_MAX: u64 = 16;

/// How long a thread's clients may take to read their last replies when the process ends.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The mail of one turn, with the sockets of its clients.
struct Parcel {
    /// The sender's index among the receiver's correspondents.
    from: usize,
    mail: Mail,
    sockets: Vec<(ConnId, Stream)>,
}

/// The way to the event loop or to a thread.
#[derive(Clone)]
struct Address {
    parcels: Sender<Parcel>,
    wake: Arc<Notify>,
}

/// One side's end of the mail between an event loop and its threads.
pub(crate) struct Post {
    /// The event loop's threads, or a thread's event loop.
    addresses: Vec<Address>,
    inbox: Receiver<Parcel>,
    wake: Arc<Notify>,
    role: Role,
    /// True once the event loop has told this thread to end.
    has_ended: bool,
}

enum Role {
    Loop {
        threads: Vec<JoinHandle<()>>,
        /// The load measurement that turns the threads on and off; `None` if they are always used.
        demand: Option<Demand>,
        are_used: bool,
    },
    Thread {
        index: usize,
        event_loop: Handle,
    },
}

struct FrontThread(RefCell<Sockets<RouterCore>>);

impl Keeper for FrontThread {
    type Host = RouterCore;

    fn sockets(&self) -> RefMut<'_, Sockets<RouterCore>> {
        self.0.borrow_mut()
    }
}

impl Post {
    /// Returns a post without correspondents, and the address at which it receives.
    fn new(role: Role) -> (Self, Address) {
        let ((parcels, inbox), wake) = (channel(), Arc::<Notify>::default());
        let post = Self {
            addresses: Vec::new(),
            inbox,
            wake: wake.clone(),
            role,
            has_ended: false,
        };
        (post, Address { parcels, wake })
    }

    /// Returns true if clients may move to front threads.
    pub(crate) fn are_threads_used(&self) -> bool {
        matches!(self.role, Role::Loop { are_used: true, .. })
    }

    /// Ends the threads, once they have written their last replies.
    pub(crate) fn stop_threads(&mut self) {
        for Address { parcels, wake } in self.addresses.drain(..) {
            drop(parcels);
            wake.notify_one();
        }
        if let Role::Loop { threads, .. } = &mut self.role {
            threads.drain(..).for_each(|thread| drop(thread.join()));
        }
    }
}

/// Wakes a thread's driver whenever urgent mail has come, for ever. Another thread must not wake the driver
/// itself, or that would run in the middle of a turn.
pub(crate) async fn await_mail(keeper: Rc<impl Keeper>) {
    let (wake, wakeup) = {
        let sockets = keeper.sockets();
        (sockets.post.wake.clone(), sockets.wakeup.clone())
    };
    loop {
        wake.notified().await;
        wakeup.notify();
    }
}

async fn serve(sockets: Sockets<RouterCore>) {
    let wakeup = sockets.wakeup.clone();
    let thread = Rc::new(FrontThread(RefCell::new(sockets)));
    tokio::task::spawn_local(await_mail(thread.clone()));
    while !thread.sockets().post.has_ended {
        wakeup.wait().await;
        let sockets = &mut *thread.sockets();
        sockets.begin_turn(&thread);
        sockets.end_turn(&thread);
    }
    let since = Instant::now();
    while thread.sockets().table.has_blocked() && since.elapsed() < STOP_TIMEOUT {
        tokio::time::sleep(TICK).await;
    }
}

impl<H: Host> Sockets<H> {
    /// Creates the sockets of an event loop, and starts a front thread for each further core. `effects` has
    /// the I/O actions that `host` has already requested.
    pub(crate) fn start(
        host: H,
        effects: Vec<H::Effect>,
        options: Options,
        metrics: Arc<SocketMetrics>,
    ) -> io::Result<Self> {
        let count = (usize::from(options.threads) - 1).min(THREADS_MAX);
        let (post, of_loop) = Post::new(Role::Loop {
            threads: Vec::new(),
            demand: (options.threads_on_demand && count > 0).then(|| Demand::new(options.threads)),
            are_used: false,
        });
        let is_on_demand = options.threads_on_demand;
        let mut sockets = Self::new(host, effects, options, metrics, post, Instant::now());
        for index in 0..count {
            sockets.start_thread(index, &of_loop)?;
        }
        sockets.use_threads(!is_on_demand);
        Ok(sockets)
    }

    fn start_thread(&mut self, index: usize, of_loop: &Address) -> io::Result<()> {
        let event_loop = Handle::current();
        let (mut post, address) = Post::new(Role::Thread { index, event_loop });
        post.addresses.push(of_loop.clone());
        let core = RouterCore::thread_of(self.host.front());
        let (metrics, began) = (self.metrics.clone(), self.clocks.began);
        let (tell, started) = channel();
        let thread = std::thread::Builder::new().name(format!("kvorum-front-{}", index + 1));
        let thread = thread.spawn(move || match runtime() {
            Ok(runtime) => {
                let _ = tell.send(Ok(()));
                let sockets =
                    Sockets::new(core, Vec::new(), Options::default(), metrics, post, began);
                let _ = runtime.block_on(run_driver(serve(sockets)));
            }
            Err(error) => drop(tell.send(Err(error))),
        })?;
        self.post.addresses.push(address);
        if let Role::Loop { threads, .. } = &mut self.post.role {
            threads.push(thread);
        }
        started.recv().map_err(io::Error::other)?
    }

    /// Starts or stops using the threads, as the load demands. Called about once a second.
    pub(super) fn follow_demand(&mut self) {
        if let Role::Loop {
            demand: Some(demand),
            ..
        } = &mut self.post.role
        {
            let are_wanted = demand.measure();
            self.use_threads(are_wanted && self.table.clients() > CLIENTS_FOR_LOOP_MAX);
        }
    }

    pub(crate) fn use_threads(&mut self, are_wanted: bool) {
        if let Role::Loop {
            threads, are_used, ..
        } = &mut self.post.role
        {
            *are_used = are_wanted && !threads.is_empty();
            self.host.front().use_threads(*are_used);
        }
    }

    pub(super) fn is_front_thread(&self) -> bool {
        matches!(self.post.role, Role::Thread { .. })
    }

    pub(super) fn send_mail(&mut self, to: usize) {
        let Some(mail) = self.host.front().take_mail(to) else {
            return;
        };
        let (mut from, mut sockets) = (0, Vec::new());
        for conn in mail.clients() {
            sockets.push((conn, self.table.move_out(conn)));
            // The receiver finds out by itself that the socket has failed.
            (self.dead).retain(|(id, _)| *id != SocketId::Client(conn));
        }
        if let Role::Thread { index, event_loop } = &self.post.role {
            from = *index;
            (sockets.iter_mut()).for_each(|(_, stream)| stream.move_to(event_loop));
        }
        let (is_urgent, address) = (mail.is_urgent(), &self.post.addresses[to]);
        // Sending fails only while the process ends.
        let _ = address.parcels.send(Parcel {
            from,
            mail,
            sockets,
        });
        if is_urgent {
            address.wake.notify_one();
        }
    }

    /// Passes all mail that has come to the core. Call it after reading a socket, and before passing in the
    /// bytes, which may depend on replies that followed this mail.
    #[inline]
    pub(super) fn take_mail(&mut self, keeper: &Rc<impl Keeper>) {
        while !self.post.addresses.is_empty() {
            match self.post.inbox.try_recv() {
                Ok(parcel) => self.take_parcel(keeper, parcel),
                Err(error) => {
                    self.post.has_ended = error == TryRecvError::Disconnected;
                    return;
                }
            }
        }
    }

    fn take_parcel(
        &mut self,
        keeper: &Rc<impl Keeper>,
        Parcel {
            from,
            mail,
            sockets,
        }: Parcel,
    ) {
        let moved = Vec::from_iter(sockets.iter().map(|(conn, _)| SocketId::Client(*conn)));
        for (conn, mut stream) in sockets {
            if self.is_front_thread() {
                stream.move_to(&Handle::current());
            }
            let socket = Socket::new(stream, read(keeper.clone(), SocketId::Client(conn)));
            self.table.move_in(conn, socket);
        }
        self.host.front().receive_mail(from, mail);
        // TLS may hold output that the core has long given up.
        for id in moved {
            self.output(keeper, id);
        }
    }
}
