//! The driver of a router: it ends the turns of its sockets, and publishes the status.

use std::cell::{RefCell, RefMut};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_front::{Event, PortMode, RouterCore};
use tokio::task::AbortHandle;

use super::http::RouterState;
use crate::control::standby::Role;
use crate::sockets::accept::{Bound, accept_clients};
use crate::sockets::{Keeper, Options, Sockets, await_mail, run_driver, runtime, tick};

const PUBLISH_INTERVAL: Duration = Duration::from_millis(250);

struct Hub {
    sockets: RefCell<Sockets<RouterCore>>,
    shared: Arc<RouterState>,
}

impl Keeper for Hub {
    type Host = RouterCore;

    fn sockets(&self) -> RefMut<'_, Sockets<RouterCore>> {
        self.sockets.borrow_mut()
    }
}

/// Runs a router to its end on the calling thread.
///
/// # Errors
/// If the runtime or the listener cannot be started.
pub(crate) fn run(
    router: RouterCore,
    clients: Bound,
    options: Options,
    shared: Arc<RouterState>,
) -> io::Result<()> {
    let runtime = runtime()?;
    let end = runtime.block_on(async {
        let sockets = Sockets::start(router, Vec::new(), options, shared.metrics.clone())?;
        let hub = Rc::new(Hub {
            sockets: RefCell::new(sockets),
            shared,
        });
        let accepting = accept_clients(&hub, clients, PortMode::Redis)?;
        tokio::task::spawn_local(tick(hub.clone()));
        tokio::task::spawn_local(await_mail(hub.clone()));
        tokio::task::spawn_local(hub.clone().watch_for_stop(accepting));
        let driven = hub.clone();
        run_driver(async move { driven.drive().await })
            .await
            .map(|()| hub)
    });
    runtime.shutdown_background();
    end.map(|hub| hub.sockets().post.stop_threads())
}

impl Hub {
    /// Runs one iteration of the event loop for each wake-up, until the router stops.
    async fn drive(self: &Rc<Self>) {
        let wakeup = self.sockets().wakeup.clone();
        let mut published = self.publish(&mut self.sockets());
        let mut stopped = false;
        while !stopped {
            wakeup.wait().await;
            let mut sockets = self.sockets();
            sockets.begin_turn(self);
            if sockets.maybe_tick() && published.elapsed() >= PUBLISH_INTERVAL {
                published = self.publish(&mut sockets);
            }
            stopped = sockets.end_turn(self);
        }
    }

    /// Waits for the control thread's shutdown signal, then stops accepting clients and notifies the router.
    async fn watch_for_stop(self: Rc<Self>, accepting: AbortHandle) {
        self.shared.stop.notified().await;
        tracing::info!("stopping: finishing the requests in flight");
        accepting.abort();
        self.sockets().step(Event::Shutdown);
    }

    /// Publishes the router's status to the control thread, and returns the current time.
    fn publish(&self, sockets: &mut Sockets<RouterCore>) -> Instant {
        sockets.report_process();
        let role = Role::of(sockets.host.front().catalog());
        self.shared.publish(sockets.host.status(), role);
        Instant::now()
    }
}
