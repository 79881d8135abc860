//! A node's event loop: one thread with its connections, its groups and its log.
//!
//! The loop is that of [`crate::sockets`]. Its driver task also passes the disk threads' reports to the core,
//! and writes one batch of the log for the requests of all clients in a turn.
//!
//! A wake-up from another thread needs care: tokio puts such a task into a second queue, which it polls
//! first. A driver in that queue would run in the middle of a turn. So other threads wake a relay task, which
//! wakes the driver from the loop's own thread.
//!
//! Nothing else may live on this thread: HTTP, metrics, signals and log lines have their own.

use std::cell::{RefCell, RefMut};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use kvorum_base::{GroupId, NodeId};
use kvorum_front::{self as front, Front, PortMode};
use kvorum_node::format::manager::Answer;
use kvorum_node::{BatchSeq, Control, Effect, Event, Level, Link, Node, Note, StopReason};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use crate::cpu::Cpu;
use crate::disk::startup::Started;
use crate::disk::sync_policy::Turn;
use crate::disk::{Append, Disk};
use crate::mail::{DiskReport, Inspection, Mail, Mailbox};
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::peers::dial::{PeerAddress, accept_peers};
use crate::peers::frames::Frames;
use crate::peers::handshake::Identity;
use crate::peers::mesh::Mesh;
use crate::sockets::accept::{Bound, accept_clients};
use crate::sockets::{
    Host, Keeper, Options, Sockets, TICK, Wakeup, await_mail, run_driver, runtime, tick,
};
use crate::step_threads::StepThreads;

/// How often the status is published.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// A shutdown was requested, and the node has transferred its primaries.
    Shutdown,
    /// A fatal error occurred, so the node must send nothing more. The text is for the operator.
    Broken(String),
}

pub struct Parts {
    pub started: Started,
    pub disk: Disk,
    /// The receiver of messages from other threads.
    pub mail: Receiver<Mail>,
    pub mailbox: Mailbox,
    /// Notified by the mailbox when a message arrives.
    pub mail_wake: Arc<Notify>,
    /// The memory that the process may use, in bytes.
    pub available_bytes: u64,
    pub metrics: Arc<Metrics>,
    pub clients: Bound,
    pub replicas: Bound,
    /// The listener of the port that serves the whole cluster as a single Redis.
    pub redis: Option<Bound>,
    pub sentinel: Option<Bound>,
    pub peers: Bound,
    pub sockets: Options,
    /// The ids and secrets with which this node authenticates to its peers.
    pub identity: Identity,
    pub members: Vec<PeerAddress>,
    /// The callback that publishes the node's status to the control thread, once a second.
    pub publish: Box<dyn Fn(&Node)>,
    /// The callback that delivers the shard manager's answers to the control thread.
    pub managed: Box<dyn Fn(u64, Answer)>,
}

/// One event loop, shared by its tasks on its one thread.
pub(crate) struct EventLoop {
    core: RefCell<Core>,
    /// Wakes the driver, the task that runs each iteration of the loop.
    wakeup: Rc<Wakeup>,
    metrics: Arc<Metrics>,
}

/// The state that the event loop's tasks share; one task uses it at a time.
pub(crate) struct Core {
    /// The node's state machine, with its client sockets and its connections for forwarding requests.
    pub(crate) sockets: Sockets<Node>,
    /// The task that accepts connections on the port that serves the whole cluster as a single Redis.
    redis_listener: Option<AbortHandle>,
    pub(crate) peers: Peers,
    pub(crate) mesh: Mesh,
    pub(crate) metrics: Arc<Metrics>,
    /// The peer connections that failed while the node's I/O actions were being performed.
    pub(crate) broken_links: Vec<(NodeId, Link, u64, String)>,
    disk: Disk,
    steps: StepThreads,
    cpu: Cpu,
    /// Obsolete snapshot files, to be deleted after the log's first writes at startup have finished.
    stale_snapshots: Vec<(GroupId, u64)>,
    mail: Receiver<Mail>,
    /// The control thread's queries of the node's state. They wait until no other thread is using a keyspace.
    inspections: Vec<Inspection>,
    /// True if the node needs another `EndOfTurn` event in this iteration of the loop.
    ends_again: bool,
    /// True if the node has more work than fits into one iteration of the loop.
    goes_on: bool,
    synced_in_turn: bool,
    published: Instant,
    /// The time of a pending request to publish the status; `None` if there is no such request.
    status_wanted: Option<Instant>,
    publish_to: Box<dyn Fn(&Node)>,
    managed: Box<dyn Fn(u64, Answer)>,
    end: Option<End>,
}

/// Runs an event loop to its end on the calling thread.
///
/// # Errors
/// If the runtime or the listeners cannot be started.
pub fn run(parts: Parts) -> io::Result<End> {
    let runtime = runtime()?;
    let end = runtime.block_on(async {
        let event_loop = EventLoop::start(parts)?;
        let driven = event_loop.clone();
        let end = run_driver(async move { driven.drive().await }).await?;
        io::Result::Ok((end, event_loop))
    });
    // Dropping the runtime's tasks closes their sockets. Do it only after the loop has returned its result,
    // so that no peer sees a connection close before this process knows why it is exiting.
    runtime.shutdown_background();
    let (end, event_loop) = end?;
    let core = &mut *event_loop.core();
    if end == End::Shutdown {
        core.sockets.post.stop_threads();
    }
    core.disk.discard(core.sockets.host.take_states());
    Ok(end)
}

impl EventLoop {
    fn start(parts: Parts) -> io::Result<Rc<Self>> {
        let (node, effects) = (parts.started.node, parts.started.effects);
        let steps = StepThreads::new(parts.sockets.threads, parts.available_bytes, parts.mailbox);
        let sockets = Sockets::start(node, effects, parts.sockets, parts.metrics.sockets.clone())?;
        let wakeup = sockets.wakeup.clone();

        let core = Core {
            sockets,
            redis_listener: None,
            peers: Peers::new(),
            mesh: Mesh::new(Rc::new(parts.identity)),
            metrics: parts.metrics.clone(),
            broken_links: Vec::new(),
            disk: parts.disk,
            steps,
            cpu: Cpu::new(),
            stale_snapshots: parts.started.stale_snapshots,
            mail: parts.mail,
            inspections: Vec::new(),
            ends_again: false,
            goes_on: false,
            synced_in_turn: false,
            published: Instant::now(),
            status_wanted: None,
            publish_to: parts.publish,
            managed: parts.managed,
            end: None,
        };
        let event_loop = Rc::new(Self {
            core: RefCell::new(core),
            wakeup,
            metrics: parts.metrics,
        });
        event_loop.core().publish();

        event_loop.core().follow_peers(&event_loop, parts.members);
        let listener = parts.peers.listen()?;
        accept_clients(&event_loop, parts.clients, PortMode::Primary)?;
        accept_clients(&event_loop, parts.replicas, PortMode::Replica)?;
        if let Some(bound) = parts.redis {
            event_loop.core().redis_listener =
                Some(accept_clients(&event_loop, bound, PortMode::Redis)?);
        }
        if let Some(bound) = parts.sentinel {
            accept_clients(&event_loop, bound, PortMode::Sentinel)?;
        }
        tokio::task::spawn_local(accept_peers(event_loop.clone(), listener));
        tokio::task::spawn_local(tick(event_loop.clone()));
        tokio::task::spawn_local(await_mail(event_loop.clone()));
        tokio::task::spawn_local(relay(event_loop.clone(), parts.mail_wake));
        Ok(event_loop)
    }

    pub(crate) fn core(&self) -> RefMut<'_, Core> {
        self.core.borrow_mut()
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Runs one iteration of the event loop for each wake-up, until the loop ends.
    async fn drive(self: &Rc<Self>) -> End {
        loop {
            self.wakeup.wait().await;
            if let Some(end) = self.core().turn(self) {
                return end;
            }
            if std::mem::take(&mut self.core().goes_on) {
                // Yield first, or a pending wake-up would start the next iteration immediately. No socket
                // would be read and no timer would fire until all work is done, and a primary with much to
                // apply would be deposed.
                tokio::task::yield_now().await;
                self.wakeup.notify();
            }
        }
    }
}

/// Wakes the event loop's main task whenever another thread sends a message.
async fn relay(event_loop: Rc<EventLoop>, mail_wake: Arc<Notify>) {
    loop {
        mail_wake.notified().await;
        event_loop.wakeup.notify();
    }
}

impl Keeper for EventLoop {
    type Host = Node;

    fn sockets(&self) -> RefMut<'_, Sockets<Node>> {
        RefMut::map(self.core(), |core| &mut core.sockets)
    }
}

impl Host for Node {
    type Effect = Effect;

    #[inline]
    fn receive(&mut self, event: front::Event<'_>, effects: &mut Vec<Effect>) {
        // Timer and clock events go to the whole node, not only to the part that serves clients.
        let event = match event {
            front::Event::Tick => Event::Tick,
            front::Event::Clocks(now_us, wall) => Event::Clocks(now_us, wall),
            event => Event::Front(event),
        };
        self.step(event, effects);
    }

    fn front(&mut self) -> &mut Front {
        Self::front(self)
    }
}

impl Core {
    /// Passes an event to the node. Only the loop's main task calls this, so that task needs no wake-up.
    fn hand_in(&mut self, event: Event<'_>) {
        self.sockets.host.step(event, &mut self.sockets.effects);
    }

    /// Passes an event to the node, and wakes the loop's main task to carry out the effects.
    pub(crate) fn step(&mut self, event: Event<'_>) {
        self.hand_in(event);
        self.sockets.wakeup.notify();
    }

    /// Decodes the `len` bytes just read from a peer into the scratch buffer, and passes each frame to the
    /// node.
    pub(crate) fn peer_bytes(
        &mut self,
        from: NodeId,
        frames: &mut Frames,
        len: usize,
    ) -> Result<(), String> {
        self.metrics.peer_bytes_in.add(len as u64);
        let sockets = &mut self.sockets;
        sockets.report_clocks();
        sockets.wakeup.notify();
        frames.feed(&sockets.scratch[..len], |frame| {
            self.metrics.peer_frames_in.one();
            sockets
                .host
                .step(Event::Peer { from, frame }, &mut sockets.effects);
        })
    }

    /// Runs one iteration of the event loop. Returns `Some` if the loop must end.
    fn turn(&mut self, event_loop: &Rc<EventLoop>) -> Option<End> {
        self.synced_in_turn = false;
        self.sockets.begin_turn(event_loop);
        while let Ok(mail) = self.mail.try_recv() {
            self.take(mail);
            if self.end.is_some() {
                // Return without sending the pending output: after a failed fsync, nothing may be sent.
                return self.end.take();
            }
        }
        if self.sockets.maybe_tick() {
            let bandwidth = self
                .sockets
                .host
                .front()
                .tuning()
                .get(front::Setting::SnapshotBandwidth);
            self.disk
                .bulk
                .grant(self.sockets.host.snapshot_rate(), bandwidth);
            self.follow_secrets();
            if let Some(time) = self.cpu.maybe_measure() {
                self.hand_in(Event::Cpu(time));
            }
            if self.published.elapsed() >= PUBLISH_INTERVAL {
                self.want_status();
            }
        }
        loop {
            self.hand_in(Event::EndOfTurn);
            if !self.carry_out_all(event_loop) {
                break;
            }
        }
        self.sockets.finish_turn();
        self.maybe_publish();
        if !self.inspections.is_empty() && self.sockets.host.show_keys() {
            for Inspection(look) in self.inspections.drain(..) {
                look(&self.sockets.host);
            }
        }
        self.end.take()
    }

    fn take(&mut self, mail: Mail) {
        let event = match mail {
            Mail::Disk(DiskReport::Synced(upto)) => {
                self.disk.reported();
                return self.synced(upto);
            }
            Mail::MemoryExhausted(is_so) => Event::MemoryExhausted(is_so),
            Mail::Compact => {
                self.steps.replace_idle();
                Event::Compact
            }
            Mail::MemoryOverhead(bytes) => Event::MemoryOverhead(bytes),
            Mail::Disk(DiskReport::Space(bytes)) => Event::DiskSpace(bytes),
            Mail::Disk(DiskReport::NoRoom(batch)) => Event::NoRoom { batch },
            Mail::Disk(DiskReport::SegmentReady(segment)) => Event::SegmentReady { segment },
            Mail::Disk(DiskReport::SegmentRefused(segment)) => {
                tracing::error!(%segment, "the disk is full: there is no room for the next log segment");
                Event::SegmentRefused { segment }
            }
            Mail::Disk(DiskReport::SnapshotStored {
                group,
                number,
                result,
            }) => Event::SnapshotStored {
                group,
                number,
                result,
            },
            Mail::Disk(DiskReport::ChunkStored { group, number }) => {
                Event::ChunkStored { group, number }
            }
            Mail::Disk(DiskReport::LogRead(read)) => Event::LogRead(read),
            Mail::Disk(DiskReport::Scrubbed(scrub)) => Event::Scrubbed(scrub),
            Mail::Disk(DiskReport::GraphsLoaded(loaded)) => Event::GraphsLoaded(loaded),
            Mail::Disk(DiskReport::StateLoaded {
                group,
                result,
                stale_snapshots,
            }) => {
                self.stale_snapshots.extend(stale_snapshots);
                self.maybe_drop_stale_snapshots();
                Event::StateLoaded { group, result }
            }
            Mail::Disk(DiskReport::Failed(error)) => {
                self.end = Some(End::Broken(error));
                return;
            }
            Mail::Control(control) => {
                // On shutdown, stop listening, so that refused clients try another node's address.
                if let (Control::Shutdown, Some(listener)) = (&control, &self.redis_listener) {
                    listener.abort();
                }
                Event::Control(control)
            }

            Mail::LongStep(step, thread) => {
                self.steps.finished(thread);
                Event::LongStepEnded(step)
            }
            Mail::Pipeline(pipeline) => return self.sockets.open_internal(pipeline),
            Mail::Inspect(inspection) => return self.inspections.push(inspection),
            Mail::Publish => return self.want_status(),
        };
        self.hand_in(event);
    }

    /// Notifies the node that all batches up to `upto` are durable.
    fn synced(&mut self, upto: BatchSeq) {
        self.synced_in_turn = true;
        self.hand_in(Event::Synced { upto });
        self.maybe_drop_stale_snapshots();
    }

    fn maybe_drop_stale_snapshots(&mut self) {
        if !self.stale_snapshots.is_empty() && self.sockets.host.wal().is_started() {
            for (group, number) in std::mem::take(&mut self.stale_snapshots) {
                self.disk.bulk.remove(group, number);
            }
        }
    }

    /// Performs the I/O that the node has requested, in order. Returns true if that caused new events, after
    /// which the node needs another `EndOfTurn` event.
    fn carry_out_all(&mut self, event_loop: &Rc<EventLoop>) -> bool {
        // A write is answered only after an fsync, so in a loop iteration without one, all replies are to
        // reads.
        let answers = self
            .sockets
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::Front(front::Effect::Output(_))));
        if answers && !self.synced_in_turn {
            self.disk.saw_reads();
        }
        let mut inline = None;
        let mut effects = std::mem::take(&mut self.sockets.effects);
        for effect in effects.drain(..) {
            if let Effect::Append {
                segment,
                offset,
                upto,
                frame,
            } = effect
            {
                let turn = Turn {
                    peers: !self.mesh.is_empty(),
                    has_threads: self.sockets.post.are_threads_used(),
                    ..Turn::default()
                };
                let append = Append {
                    segment,
                    offset,
                    upto,
                    frame,
                };
                // An inline sync blocks the loop, so defer it until the other effects are carried out.
                inline = inline.or(self.disk.begin(append, turn));
            } else {
                self.carry_out(event_loop, effect);
            }
            if self.end.is_some() {
                return false;
            }
        }
        let mut again = self.sockets.after_effects(effects) | std::mem::take(&mut self.ends_again);
        if let Some(append) = inline {
            match self.disk.append_here(append) {
                Ok(Some(upto)) => self.synced(upto),
                Ok(None) => {}
                Err(error) => self.end = Some(End::Broken(error)),
            }
            if self.end.is_some() {
                return false;
            }
            again = true;
        }
        for (node, link, serial, reason) in std::mem::take(&mut self.broken_links) {
            self.link_down(node, link, serial, &reason);
            again = true;
        }
        again
    }

    fn carry_out(&mut self, event_loop: &Rc<EventLoop>, effect: Effect) {
        match effect {
            Effect::Append { .. } => unreachable!("appends are carried out by the caller"),
            Effect::RaiseLevel(level) => self.disk.raise_level(level),
            Effect::KeepEvidence(bytes) => self.disk.evidence.keep(bytes),
            Effect::PrepareSegment { segment } => self.disk.prepare(segment),
            Effect::FreeSegment { segment } => self.disk.free(segment),
            Effect::Send { to, link, frame } => self.send(event_loop, to, link, frame),
            Effect::Notify { to, frame } => self.notify(event_loop, to, frame),
            Effect::Front(effect) => self.sockets.carry_out(event_loop, effect),
            Effect::StoreSnapshot {
                group,
                number,
                writer,
            } => self.disk.bulk.store(group, number, writer),
            Effect::StoreChunk {
                group,
                number,
                chunk,
                is_last,
            } => {
                let started = self.disk.bulk.store_chunk((group, number), chunk, is_last);
                self.need_thread("a snapshot", started);
            }
            Effect::AbandonSnapshot { group, number } => self.disk.bulk.abandon(group, number),
            Effect::LoadState(reload) => self.need_thread("a state", self.disk.load_state(*reload)),
            Effect::ReadLog(read) => self.disk.read_log(read),
            Effect::Scrub(scrub) => self.disk.scrub(scrub),
            Effect::GraphFiles(job) => self.disk.work_on_graphs(*job),
            Effect::RunLongStep(step) => {
                let started = self.steps.run(step);
                self.need_thread("a request", started);
            }
            Effect::Discard(discarded) => self.disk.discard(discarded),
            Effect::DropSnapshot { group, number } => self.disk.bulk.remove(group, number),
            Effect::Peers(peers) => self.follow_peers(event_loop, addresses(&peers)),
            Effect::Again => self.ends_again = true,
            Effect::Continue => self.goes_on = true,
            Effect::Managed { token, answer } => (self.managed)(token, *answer),
            Effect::Note(note) => log_note(&note),
            Effect::Stop(reason) => {
                self.disk.evidence.finish();
                self.end = Some(match *reason {
                    StopReason::Shutdown => End::Shutdown,
                    StopReason::Broken(text) => End::Broken(text),
                });
            }
        }
    }

    /// Ends the event loop if a thread could not be started: the node would wait for its answer for ever.
    fn need_thread(&mut self, purpose: &str, started: io::Result<()>) {
        if let Err(error) = started {
            self.end = Some(End::Broken(format!(
                "no thread can be started for {purpose}: {error}"
            )));
        }
    }

    fn want_status(&mut self) {
        self.status_wanted.get_or_insert_with(Instant::now);
    }

    /// Publishes the status if that was requested. If a log entry is only partly applied, first waits up to a
    /// tick (10 ms) for it to finish, since the status would otherwise lack the state hashes.
    fn maybe_publish(&mut self) {
        let node = &self.sockets.host;
        let is_due = |since: &mut Instant| !node.is_within_entry() || since.elapsed() >= TICK;
        if self.status_wanted.take_if(is_due).is_some() {
            self.publish();
        }
    }

    /// Passes the process's resource usage to the node, and publishes the node's status to other threads.
    fn publish(&mut self) {
        let (links, waiting) = self.peers.links_and_bytes();
        self.metrics.peer_links.set(links);
        self.metrics.peer_queue_bytes.set(waiting);
        self.sockets.report_process();
        let secrets = self.mesh.identity.secrets.clone();
        let outdated = secrets.other.as_ref().map(|_| self.links_of_other_secret());
        crate::control::cluster::secret::publish(secrets, outdated.unwrap_or_default());
        (self.publish_to)(&self.sockets.host);
        // The interval begins now, so that slow periodic statuses cannot take all of the loop's time.
        self.published = Instant::now();
    }
}

fn addresses(peers: &[(NodeId, String)]) -> Vec<PeerAddress> {
    let peer = |(node, address): &(NodeId, String)| PeerAddress {
        node: *node,
        address: address.clone(),
    };
    peers.iter().map(peer).collect()
}

fn log_note(note: &Note) {
    let group = note.group.map(|group| group.0);
    match note.level {
        Level::Info => tracing::info!(group, "{}", note.text),
        Level::Warn => tracing::warn!(group, "{}", note.text),
        Level::Error => tracing::error!(group, "{}", note.text),
    }
}

#[cfg(test)]
mod tests;
