//! Drives a job's coordinator: reads all events, steps, writes once, syncs once, then sends.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant, UNIX_EPOCH};

use crate::coordinator::{AttemptId, Coordinator, Effect, Event, Outcome, Phase, Rules, WorkerId};
use crate::counters::{Counters, SKIPPED_RECORDS};
use crate::error::{Error, Result};
use crate::host::connections::{Door, Received, listen, publish};
use crate::host::ledger::Ledger;
use crate::host::progress::Progress;
use crate::host::results::Results;
use crate::host::workers::{Recipe, Workers};
use crate::host::{Begun, Report, resume};
use crate::input::split::{Chunk, Split};
use crate::job::Job;
use crate::keys::reporter::Reporter;
use crate::keys::view::Keeper;
use crate::keys::write::Exporter;
use crate::logs::{self, Logs};
use crate::store::jobs::{Finish, Standing};
use crate::store::lease::News;
use crate::wire::{self, Input, ToCoordinator, ToWorker};
use crate::worker::serve::Contact;
use kvorum_base::Planted;

const TICK: Duration = Duration::from_millis(50);
/// The minimum running time before a slow task gets a second, speculative attempt.
const BACKUP_AFTER: Duration = Duration::from_secs(10);

struct Connection {
    stream: kvorum_tls::blocking::Stream,
    pid: u32,
}

impl Connection {
    fn close(&self) {
        let _ = self.stream.socket().shutdown(std::net::Shutdown::Both);
    }
}

/// Drives a running job: feeds events to the coordinator state machine, and does the I/O that it requests.
struct Driver {
    results: Results,
    /// The job's description, without its splits.
    job: Job,
    splits: Vec<Split>,
    ledger: Ledger,
    address: String,
    coordinator: Coordinator,
    connections: BTreeMap<WorkerId, Connection>,
    workers: Workers,
    progress: Progress,
    reporter: Reporter,
    logs: Logs,
    checksums: BTreeMap<String, u32>,
    began: Instant,
    memory_bytes: u64,
    /// Writes the results as keys of the store, if the output is a `kv://` URL.
    exporter: Option<Exporter>,
    /// The queued events for the coordinator state machine, such as the results of its I/O requests.
    events: Vec<Event>,
    /// The sequence number of the last appended record, if it is not synced yet.
    unsynced: Option<u64>,
    outcome: Option<Outcome>,
}

/// Coordinates a job to its end, and starts `workers` local worker processes for it. Returns `None` if
/// another coordinator takes over.
///
/// # Errors
/// If the job fails, or its directory or its store does.
pub(crate) fn run(
    begun: Begun,
    door: &Door,
    recipe: Recipe,
    workers: u32,
    progress: Progress,
) -> Result<Option<Report>> {
    let (to, heard) = channel();
    let address = listen(door, to.clone())?;
    let Begun {
        layout,
        mut job,
        mut ledger,
        records,
    } = begun;
    if matches!(ledger, Ledger::File(_)) {
        let contact = Contact {
            address: address.clone(),
            secret: door.secret.to_hex(),
        };
        publish(&layout, &contact)?;
    }
    let results = Results::open(layout, job.objects.clone(), !records.is_empty())?;
    let workers = Workers::start(recipe, workers)?;
    let checksums = resume::checksums(&job);
    let splits = std::mem::take(&mut job.splits);
    job.maps = splits.len() as u32;
    let keeper = Keeper::start(&splits);
    let id = ledger.lease().map(|lease| lease.store().1.clone());
    let reporter = Reporter::start(id, &job, &splits);
    let (maps, reduces) = (splits.len() as u32, job.partitioner.count());
    let (planted, mut effects) = (Planted::default(), Vec::new());
    let coordinator = Coordinator::new(maps, reduces, rules(&job), planted, &records, &mut effects);
    let exporter = job.keys.clone().map(|target| {
        let written = move |reduce, result| drop(to.send(Received::Written { reduce, result }));
        Exporter::start(target, coordinator.epoch(), reduces, written)
    });
    let mut driver = Driver {
        results,
        exporter,
        job,
        splits,
        ledger,
        address,
        coordinator,
        connections: BTreeMap::new(),
        workers,
        progress,
        reporter,
        logs: Logs::default(),
        checksums,
        began: Instant::now(),
        memory_bytes: 0,
        events: Vec::new(),
        unsynced: None,
        outcome: None,
    };
    driver.take_over(effects)?;
    driver.serve(&heard)?;
    let report = driver.close()?;
    if let Some(keeper) = keeper.filter(|_| report.is_some()) {
        keeper.let_go();
    }
    Ok(report)
}

fn rules(job: &Job) -> Rules {
    let ticks = |ms: u64| (ms / TICK.as_millis() as u64).max(2);
    Rules {
        lease_ticks: ticks(job.lease_ms),
        stall_ticks: ticks(job.stall_ms),
        attempts_max: job.attempts_max,
        backup_ticks_min: ticks(BACKUP_AFTER.as_millis() as u64),
        backups: job.backups,
    }
}

impl Driver {
    /// Takes the job's lease, if it runs in a cluster, and carries out the new coordinator's first effects.
    fn take_over(&mut self, effects: Vec<Effect>) -> Result<()> {
        if let Some(lease) = self.ledger.lease() {
            lease.claim(self.coordinator.epoch())?;
        }
        self.carry_out(effects)?;
        self.settle()?;
        self.renew()
    }

    fn serve(&mut self, heard: &Receiver<Received>) -> Result<()> {
        let mut next_tick = Instant::now() + TICK;
        while self.outcome.is_none() {
            let wait = next_tick.saturating_duration_since(Instant::now());
            match heard.recv_timeout(wait) {
                Ok(first) => {
                    self.receive(first);
                    // All messages that arrived meanwhile share one write and one sync.
                    while let Ok(more) = heard.try_recv() {
                        self.receive(more);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(Error::new(
                        "the coordinator has stopped listening for workers",
                    ));
                }
            }
            if Instant::now() >= next_tick {
                // Missed ticks collapse into one, so a pause of this process expires no leases.
                next_tick = Instant::now() + TICK;
                self.events.push(Event::Tick);
                self.workers.replace_dead()?;
                self.progress.show(&self.coordinator.status());
                self.reporter.report(self.standing(), None);
                if self.ledger.lease().is_some_and(|lease| lease.is_due()) {
                    self.renew()?;
                }
            }
            self.settle()?;
        }
        Ok(())
    }

    fn standing(&self) -> Standing {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        Standing {
            began_ms: now.saturating_sub(self.began.elapsed()).as_millis() as u64,
            epoch: self.coordinator.epoch(),
            address: self.address.clone(),
            program: self.job.program_name().to_owned(),
            output: self.results.name().display().to_string(),
            workers: self.connections.len() as u32,
            seconds: self.began.elapsed().as_secs_f64(),
            ..Standing::of(self.coordinator.status())
        }
    }

    /// Renews the coordinator's lease in the store, and checks for a kill or a takeover. Only in a cluster.
    fn renew(&mut self) -> Result<()> {
        let standing = self.standing();
        let Some(lease) = self.ledger.lease() else {
            return Ok(());
        };
        match lease.renew(&standing)? {
            News::Nothing => {}
            News::Kill => self.events.push(Event::Kill),
            News::Deposed => self.events.push(Event::Deposed),
        }
        Ok(())
    }

    fn receive(&mut self, heard: Received) {
        match heard {
            Received::Joined {
                worker,
                pid,
                place,
                stream,
            } => {
                self.workers.joined(pid);
                if !place.is_empty() {
                    self.events.push(Event::Serves { worker, place });
                }
                self.connections.insert(worker, Connection { stream, pid });
                self.say(worker, &ToWorker::Welcome(Box::new(self.job.clone())));
            }
            Received::Ended { worker } => {
                let Some(connection) = self.connections.remove(&worker) else {
                    return;
                };
                let why = self.workers.cause_of_death(connection.pid);
                self.events.push(Event::Gone { worker, why });
                // Replace a dead worker immediately, not at the next tick.
                let _ = self.workers.replace_dead();
            }
            Received::Written { reduce, result } => self.events.push(match result {
                Ok(()) => Event::Published(reduce),
                Err(Error::Lasting(reason)) => Event::OutputRefused(reason),
                Err(error) => Event::OutputLost {
                    reduce,
                    error: error.to_string(),
                },
            }),
            Received::Said {
                message:
                    ToCoordinator::Log {
                        attempt,
                        text,
                        warning,
                    },
                ..
            } => self.keep_log(attempt, &text, &warning.unwrap_or_default()),
            Received::Said { worker, message } => {
                if let Some(event) = self.event_of(worker, message) {
                    self.events.push(event);
                } else {
                    self.hang_up(worker, "the worker sent an unexpected message");
                }
            }
        }
    }

    /// Saves an attempt's log. No result depends on it, so a failure only causes a warning.
    fn keep_log(&mut self, attempt: AttemptId, text: &str, warnings: &str) {
        let kept = match self.ledger.lease() {
            Some(lease) => {
                let (store, id) = lease.store();
                self.logs.store(store, id, attempt, text)
            }
            None => logs::write_file(self.results.layout(), attempt, text),
        };
        let lost = kept
            .err()
            .map(|error| format!("cannot save a task's log: {error}"));
        for warning in warnings.lines().chain(lost.as_deref()) {
            self.logs.maybe_warn(warning);
        }
    }

    /// Converts a worker's message to an event; `None` if it is no event, or names an unknown task.
    fn event_of(&mut self, worker: WorkerId, message: ToCoordinator) -> Option<Event> {
        let known = |id: AttemptId| self.coordinator.knows(id.task).then_some(id);
        Some(match message {
            ToCoordinator::Hello { .. } | ToCoordinator::Log { .. } => return None,
            ToCoordinator::Ask => Event::Ask(worker),
            ToCoordinator::Progress { attempt, units } => {
                let attempt = known(attempt)?;
                Event::Progress {
                    worker,
                    attempt,
                    units,
                    counters: Counters::new(),
                }
            }
            ToCoordinator::Done {
                attempt,
                counters,
                memory_bytes,
            } => {
                let attempt = known(attempt)?;
                self.memory_bytes = self.memory_bytes.max(memory_bytes);
                Event::Done {
                    worker,
                    attempt,
                    counters,
                }
            }
            ToCoordinator::Failed {
                attempt,
                error,
                lasting,
            } => {
                let attempt = known(attempt)?;
                let error = self.name_input(attempt, &error);
                Event::Failed {
                    worker,
                    attempt,
                    error,
                    lasting,
                }
            }
            ToCoordinator::InputLost {
                attempt,
                input,
                error,
                unreachable,
            } => {
                let (attempt, input) = (known(attempt)?, known(input)?);
                Event::InputLost {
                    worker,
                    attempt,
                    input,
                    error,
                    unreachable,
                }
            }
        })
    }

    /// Adds the task's input to an error, unless the error already names a position in it.
    fn name_input(&self, attempt: AttemptId, error: &str) -> String {
        let split = self.splits.get(attempt.task.index as usize);
        let names = |chunk: &Chunk| {
            [", line ", ", byte ", " is ", " changed "]
                .iter()
                .any(|behind| error.contains(&(chunk.name() + behind)))
        };
        let split = split.filter(|split| !split.0.iter().any(names));
        match (attempt.task.phase, split) {
            (Phase::Map, Some(split)) => format!("{error}, at {}", split.describe()),
            _ => error.to_owned(),
        }
    }

    /// Steps the coordinator until no event is left: the effects of one step may cause further events.
    fn settle(&mut self) -> Result<()> {
        loop {
            for event in std::mem::take(&mut self.events) {
                let event = match event {
                    Event::Gone { worker, why } => Event::Gone {
                        worker,
                        why: self.name_of_work(worker, &why),
                    },
                    other => other,
                };
                let mut effects = Vec::new();
                self.coordinator.step(event, &mut effects);
                self.carry_out(effects)?;
            }
            if let Some(seq) = self.unsynced.take() {
                if self.ledger.sync()? {
                    self.events.push(Event::Recorded(seq));
                } else {
                    // Another coordinator has taken over, so the unrecorded decisions are void.
                    self.outcome = Some(Outcome::Deposed);
                }
            }
            if self.events.is_empty() || self.outcome.is_some() {
                return Ok(());
            }
        }
    }

    fn name_of_work(&self, worker: WorkerId, why: &str) -> String {
        match self.coordinator.at_work(worker) {
            Some(attempt) => self.name_input(attempt, why),
            None => why.to_owned(),
        }
    }

    fn carry_out(&mut self, effects: Vec<Effect>) -> Result<()> {
        for effect in effects {
            match effect {
                Effect::Record { seq, record } => {
                    self.ledger.append(record)?;
                    self.unsynced = Some(seq);
                }
                Effect::Assign {
                    worker,
                    attempt,
                    inputs,
                } => {
                    let is_last = self.coordinator.is_at_last_attempt(attempt.task);
                    let message = match attempt.task.phase {
                        Phase::Map => {
                            let split = self.splits[attempt.task.index as usize].clone();
                            ToWorker::Map {
                                attempt,
                                split,
                                is_last,
                            }
                        }
                        Phase::Reduce => {
                            let is_read = |map: &AttemptId| {
                                !self.job.partitioner.is_per_map()
                                    || map.task.index == attempt.task.index
                            };
                            let inputs = inputs
                                .into_iter()
                                .filter(is_read)
                                .map(|input| self.input(input));
                            let inputs = inputs.collect();
                            ToWorker::Reduce {
                                attempt,
                                inputs,
                                is_last,
                            }
                        }
                    };
                    self.say(worker, &message);
                }
                Effect::Abandon { worker, attempt } => {
                    self.say(worker, &ToWorker::Abandon { attempt });
                }
                Effect::Discard(attempt) => self.discard(attempt),
                Effect::Publish(attempt) => self.publish(attempt)?,
                Effect::Seal => self.seal()?,
                Effect::End(outcome) => self.outcome = Some(outcome),
            }
        }
        Ok(())
    }

    fn input(&self, attempt: AttemptId) -> Input {
        let place = self.coordinator.place_of(attempt);
        let place = place.unwrap_or_default().to_owned();
        Input { attempt, place }
    }

    /// Removes an attempt's files, if any. Any that remain are deleted later with the job's working folders.
    fn discard(&mut self, attempt: AttemptId) {
        let kept_by_workers = self.ledger.lease().is_some() && attempt.task.phase == Phase::Map;
        if !kept_by_workers {
            self.results.discard(attempt);
            return;
        }
        // It is not known which worker ran an attempt that was never accepted, so ask all workers to delete
        // the attempt's files. This is rare.
        let all: Vec<WorkerId> = self.connections.keys().copied().collect();
        for worker in all {
            self.say(worker, &ToWorker::Forget { attempt });
        }
    }

    fn say(&mut self, worker: WorkerId, message: &ToWorker) {
        let Some(connection) = self.connections.get_mut(&worker) else {
            return;
        };
        if wire::send(&mut connection.stream, message).is_err() {
            self.hang_up(worker, "the coordinator cannot send to the worker");
        }
    }

    fn hang_up(&mut self, worker: WorkerId, why: &str) {
        if let Some(connection) = self.connections.remove(&worker) {
            connection.close();
            self.events.push(Event::Gone {
                worker,
                why: why.to_owned(),
            });
        }
    }

    /// Gives a reduce task's accepted output its final name. For a `kv://` output, also stores it as keys.
    fn publish(&mut self, winner: AttemptId) -> Result<()> {
        match (self.results.publish(winner)?, &self.exporter) {
            (Event::Published(reduce), Some(exporter)) => {
                exporter.write(reduce, self.results.path(reduce));
            }
            (event, _) => self.events.push(event),
        }
        Ok(())
    }

    /// Writes `_SUCCESS`.
    fn seal(&mut self) -> Result<()> {
        self.results.seal(&self.report(), &self.skipping())?;
        self.events.push(Event::Sealed);
        Ok(())
    }

    /// Returns the accepted map attempts that have left out bad records.
    fn skipping(&self) -> Vec<AttemptId> {
        let winners = self.coordinator.map_winners();
        winners
            .filter(|(_, counters)| counters.get(SKIPPED_RECORDS) > 0)
            .map(|(map, _)| map)
            .collect()
    }

    fn report(&self) -> Report {
        let status = self.coordinator.status();
        let winners: Vec<AttemptId> = self.coordinator.winners().flatten().collect();
        Report {
            output: self.results.name(),
            maps: status.maps,
            reduces: status.reduces,
            attempts: status.attempts,
            failures: status.failures,
            backups: status.backups,
            epoch: self.coordinator.epoch(),
            seconds: self.began.elapsed().as_secs_f64(),
            worker_memory_bytes: self.memory_bytes,
            counters: status.counters,
            winners: winners.iter().map(AttemptId::to_string).collect(),
            files: winners.iter().map(|id| self.results.file(*id)).collect(),
            skipped: self.results.skipped(&self.skipping()),
            checksums: self.checksums.clone(),
        }
    }

    /// Dismisses the workers and deletes the job's working files. A failed job keeps them, for `--resume`.
    fn close(mut self) -> Result<Option<Report>> {
        self.progress.show(&self.coordinator.status());
        self.progress.end();
        let durable = self.ledger.sync()?;
        if !durable || self.outcome == Some(Outcome::Deposed) {
            // Workers that lose this connection search for the new coordinator.
            self.connections.values().for_each(Connection::close);
            return Ok(None);
        }
        let report = self.report();
        self.renew()?;
        self.report_end(&report)?;
        for connection in self.connections.values_mut() {
            let _ = wire::send(&mut connection.stream, &ToWorker::Dismiss);
        }
        self.workers.dismiss();
        let (output, remains) = (self.results.name(), self.results.remains());
        let output = output.display();
        match self.outcome {
            Some(Outcome::Succeeded) => {
                self.results.clear()?;
                Ok(Some(report))
            }
            Some(Outcome::Failed(reason)) if self.ledger.lease().is_some() => Err(Error::new(
                format!("{reason}\nThe job is over; remove {remains}"),
            )),
            Some(Outcome::Failed(reason)) => Err(Error::new(format!(
                "{reason}\nThe finished tasks are kept: resume with run --resume --output \
                 {output}. To change inputs or functions, remove {remains}"
            ))),
            Some(Outcome::Deposed) | None => Err(Error::new("the job did not end")),
        }
    }

    /// Records the job's outcome in the store. Call it before removing the job's working folder, so that a
    /// coordinator that takes over finds either the outcome or the folder.
    fn report_end(&mut self, report: &Report) -> Result<()> {
        let finish = match &self.outcome {
            Some(Outcome::Succeeded) => Finish::Succeeded {
                report: Box::new(report.clone()),
            },
            Some(Outcome::Failed(reason)) => Finish::Failed {
                reason: reason.clone(),
            },
            Some(Outcome::Deposed) | None => return Ok(()),
        };
        self.reporter.report(self.standing(), Some(finish.clone()));
        match self.ledger.lease() {
            Some(lease) => lease.finish(&finish),
            None => Ok(()),
        }
    }
}
