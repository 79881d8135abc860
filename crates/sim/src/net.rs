//! The network of MIT's 6.824 labs, in virtual time: RPCs over one-way links.
//!
//! An *end* is a link from one caller to one server; a reply comes back on the same call. A call over an end
//! that is disabled, or that has no server, fails after a random delay. An unreliable network delays and
//! drops requests, and drops replies. A reordering one holds replies back for up to two seconds, and then
//! delivers them even if the link is gone, which is how a reply from an old term arrives. Calls may be
//! reordered even on a reliable network.
//!
//! Payloads are opaque to the network.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kvorum_base::Prng;

use crate::world::{Joining, World, ms, promise};

/// A request or reply that the simulated network can carry.
pub trait Payload: 'static {
    /// Returns the size in bytes that the message would have if it were encoded.
    fn size(&self) -> usize;
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ServerId(pub usize);

/// Identifies a one-way link from one caller to one server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct EndId(usize);

/// The network's settings for loss and delay. They can change at any time, and apply to later calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Weather {
    /// Whether nothing is delayed or dropped on a link that is up.
    pub reliable: bool,
    /// Whether a call over a dead link takes up to seven seconds to fail, not a tenth of one.
    pub long_delays: bool,
    /// True if two out of three replies are delayed by 200 ms to 2.2 s.
    pub long_reordering: bool,
    /// The longest random delay added to each request, which reorders requests sent at the same instant. Zero
    /// in the 6.824 lab tests.
    pub jitter_max: Duration,
}

impl Default for Weather {
    fn default() -> Self {
        Self {
            reliable: true,
            long_delays: false,
            long_reordering: false,
            jitter_max: Duration::ZERO,
        }
    }
}

/// The requests that an unreliable network drops per thousand. It drops replies at the same rate.
const LOST_PER_THOUSAND: u64 = 100;
/// The longest delay of a request on a network that is not reliable.
const DELAY_MAX_MS: u64 = 26;
/// How often a call in progress checks whether its link and its server still exist.
const DEAD_CHECK: Duration = ms(100);

type Handler<Q, A> = Rc<dyn Fn(Q, Answering<Q, A>)>;
type Done<A> = Box<dyn FnOnce(Option<A>)>;

struct Server<Q: Payload, A: Payload> {
    handler: Handler<Q, A>,
    incoming: Cell<u64>,
}

struct End {
    server: Option<ServerId>,
    enabled: bool,
}

struct Inner<Q: Payload, A: Payload> {
    world: World,
    prng: RefCell<Prng>,
    weather: Cell<Weather>,
    ends: RefCell<Vec<End>>,
    servers: RefCell<BTreeMap<ServerId, Rc<Server<Q, A>>>>,
    calls: Cell<u64>,
    bytes: Cell<u64>,
}

/// A handle to a simulated RPC network. Clones share the network.
pub struct Net<Q: Payload, A: Payload> {
    inner: Rc<Inner<Q, A>>,
}

impl<Q: Payload, A: Payload> Clone for Net<Q, A> {
    fn clone(&self) -> Self {
        Self {
            inner: Rc::clone(&self.inner),
        }
    }
}

struct Call<Q: Payload, A: Payload> {
    net: Net<Q, A>,
    end: EndId,
    server: Rc<Server<Q, A>>,
    unreliable: bool,
    reordering: bool,
    done: RefCell<Option<Done<A>>>,
}

impl<Q: Payload, A: Payload> Call<Q, A> {
    fn finish(&self, answer: Option<A>) {
        if let Some(done) = self.done.borrow_mut().take() {
            done(answer);
        }
    }
}

/// A server's handle for answering one call. Dropping it without an answer fails the call.
pub struct Answering<Q: Payload, A: Payload> {
    call: Option<Rc<Call<Q, A>>>,
}

impl<Q: Payload, A: Payload> Answering<Q, A> {
    /// Sends the answer, which the network may still drop or delay.
    pub fn answer(mut self, answer: A) {
        if let Some(call) = self.call.take() {
            Net::returned(&call, answer);
        }
    }

    /// Returns whether the caller still waits. It gives up when its link or this server is gone.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.call
            .as_ref()
            .is_some_and(|call| call.done.borrow().is_some())
    }
}

impl<Q: Payload, A: Payload> Drop for Answering<Q, A> {
    fn drop(&mut self) {
        if let Some(call) = self.call.take() {
            let net = call.net.clone();
            net.inner
                .world
                .after(Duration::ZERO, move || call.finish(None));
        }
    }
}

impl<Q: Payload, A: Payload> Net<Q, A> {
    /// Creates a reliable network without servers.
    #[must_use]
    pub fn new(world: &World) -> Self {
        Self {
            inner: Rc::new(Inner {
                world: world.clone(),
                prng: RefCell::new(world.fork_prng()),
                weather: Cell::default(),
                ends: RefCell::default(),
                servers: RefCell::default(),
                calls: Cell::new(0),
                bytes: Cell::new(0),
            }),
        }
    }

    #[must_use]
    pub fn weather(&self) -> Weather {
        self.inner.weather.get()
    }

    /// Changes the settings for loss and delay. Calls in progress keep the old ones.
    pub fn set_weather(&self, weather: Weather) {
        self.inner.weather.set(weather);
    }

    /// Registers a server's request handler under `id`. If that replaces an earlier server, its calls in
    /// progress fail, and its call count is reset.
    pub fn add_server(&self, id: ServerId, handler: impl Fn(Q, Answering<Q, A>) + 'static) {
        let server = Rc::new(Server {
            handler: Rc::new(handler),
            incoming: Cell::new(0),
        });
        self.inner.servers.borrow_mut().insert(id, server);
    }

    pub fn delete_server(&self, id: ServerId) {
        self.inner.servers.borrow_mut().remove(&id);
    }

    /// Creates a link to `server`, which need not exist yet. The link starts out disabled.
    #[must_use]
    pub fn make_end(&self, server: ServerId) -> EndId {
        let mut ends = self.inner.ends.borrow_mut();
        ends.push(End {
            server: Some(server),
            enabled: false,
        });
        EndId(ends.len() - 1)
    }

    pub fn enable(&self, end: EndId, enabled: bool) {
        self.inner.ends.borrow_mut()[end.0].enabled = enabled;
    }

    /// Returns the number of calls made, including lost ones.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.inner.calls.get()
    }

    /// Returns the total size of all requests sent, and of the replies that arrived.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.inner.bytes.get()
    }

    /// Returns the number of calls that reached a server since it was added; 0 if it does not exist.
    #[must_use]
    pub fn incoming(&self, id: ServerId) -> u64 {
        self.inner
            .servers
            .borrow()
            .get(&id)
            .map_or(0, |server| server.incoming.get())
    }

    /// Sends a request and waits for the answer; `None` if either was lost.
    pub fn ask(&self, end: EndId, request: Q) -> impl Future<Output = Option<A>> + use<Q, A> {
        let (promise, joining): (_, Joining<Option<A>>) = promise();
        self.call(end, request, move |answer| promise.keep(answer));
        async move { joining.await.flatten() }
    }

    /// Sends a request, and later calls `done` once: with the answer, or `None` if either was lost.
    pub fn call(&self, end: EndId, request: Q, done: impl FnOnce(Option<A>) + 'static) {
        let inner = &self.inner;
        inner.calls.set(inner.calls.get() + 1);
        inner.bytes.set(inner.bytes.get() + request.size() as u64);
        let weather = inner.weather.get();
        let mut prng = inner.prng.borrow_mut();
        let Some(server) = self.server_behind(end) else {
            let pause = prng.below(if weather.long_delays { 7000 } else { 100 });
            inner.world.after(ms(pause), move || done(None));
            return;
        };
        let mut delay = match weather.jitter_max.as_micros() as u64 {
            0 => Duration::ZERO,
            most => Duration::from_micros(prng.below(most + 1)),
        };
        let mut lost = false;
        if !weather.reliable {
            delay += ms(prng.range(0, DELAY_MAX_MS));
            lost = prng.chance(LOST_PER_THOUSAND, 1000);
        }
        let call = Rc::new(Call {
            net: self.clone(),
            end,
            server,
            unreliable: !weather.reliable,
            reordering: weather.long_reordering,
            done: RefCell::new(Some(Box::new(done))),
        });
        inner.world.after(delay, move || {
            if lost {
                call.finish(None);
            } else {
                Self::handle(&call, request);
            }
        });
    }

    fn server_behind(&self, end: EndId) -> Option<Rc<Server<Q, A>>> {
        let ends = self.inner.ends.borrow();
        let end = &ends[end.0];
        let server = end.server.filter(|_| end.enabled)?;
        self.inner.servers.borrow().get(&server).cloned()
    }

    fn handle(call: &Rc<Call<Q, A>>, request: Q) {
        let server = &call.server;
        server.incoming.set(server.incoming.get() + 1);
        (server.handler)(
            request,
            Answering {
                call: Some(Rc::clone(call)),
            },
        );
        Self::watch(call);
    }

    /// Periodically checks a call in progress, and fails it if its link or server is gone.
    fn watch(call: &Rc<Call<Q, A>>) {
        let waiting = Rc::downgrade(call);
        call.net.inner.world.after(DEAD_CHECK, move || {
            let Some(call) = waiting
                .upgrade()
                .filter(|call| call.done.borrow().is_some())
            else {
                return;
            };
            if Self::is_dead(&call) {
                call.finish(None);
            } else {
                Self::watch(&call);
            }
        });
    }

    fn is_dead(call: &Call<Q, A>) -> bool {
        call.net
            .server_behind(call.end)
            .is_none_or(|server| !Rc::ptr_eq(&server, &call.server))
    }

    fn returned(call: &Rc<Call<Q, A>>, answer: A) {
        let inner = &call.net.inner;
        let mut prng = inner.prng.borrow_mut();
        let lost = call.unreliable && prng.chance(LOST_PER_THOUSAND, 1000);
        let mut hold = Duration::ZERO;
        if call.reordering && prng.chance(600, 900) {
            let longest = prng.range(1, 2000);
            hold = ms(200 + prng.below(longest));
        }
        drop(prng);
        let dead = Self::is_dead(call);
        // Take the callback now, so that a link that is cut while the reply is delayed cannot fail the call.
        let Some(done) = call.done.borrow_mut().take() else {
            return;
        };
        let net = call.net.clone();
        if dead || lost {
            inner.world.after(Duration::ZERO, move || done(None));
            return;
        }
        inner.world.after(hold, move || {
            let bytes = &net.inner.bytes;
            bytes.set(bytes.get() + answer.size() as u64);
            done(Some(answer));
        });
    }
}
