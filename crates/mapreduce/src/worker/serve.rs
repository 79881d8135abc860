//! A worker's session with one coordinator: join, request a task, run it, report, until it is dismissed.
//!
//! The task has the main thread. A second thread reads the coordinator's messages, a third renews the lease.
//! For a worker of one job, the end of the connection ends the process immediately, whatever the task does. A
//! worker of a cluster only abandons the task. And if an abandoned attempt does not stop, because its
//! function hangs, its process exits.

use std::io::BufReader;
use std::net::TcpStream;
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::coordinator::{AttemptId, Phase};
use crate::counters::Counters;
use crate::error::{Error, Result};
use crate::job::{Job, Layout};
use crate::proof;
use crate::wire::{self, ToCoordinator, ToWorker};
use crate::worker::pulse::Pulse;
use crate::worker::station::Station;
use crate::worker::task::Task;
use kvorum_secret::Secret;
use kvorum_tls::blocking::Stream;

/// How long a worker waits for a coordinator to appear.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(10);
const CONTACT_PAUSE: Duration = Duration::from_millis(20);
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// How many times a worker renews its lease within one lease period.
const BEATS_PER_LEASE: u32 = 5;
/// The label mixed into the handshake's MAC when worker and coordinator are on the same machine.
pub(crate) const LOCAL_PURPOSE: &str = "job on this machine";

/// The coordinator's address and secret for workers on the same machine: the file `_job/coordinator`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Contact {
    pub(crate) address: String,
    pub(crate) secret: String,
}

/// What a worker does when its coordinator is gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AtEnd {
    /// The process exits.
    Exit,
    /// The worker's session returns, and the worker looks for another job.
    Return,
}

struct WorkerState {
    stream: Mutex<Stream>,
    at_work: Mutex<Option<(AttemptId, Arc<Pulse>)>>,
    over: AtomicBool,
}

impl WorkerState {
    fn say(&self, message: &ToCoordinator) -> std::io::Result<()> {
        let mut stream = self.stream.lock().unwrap_or_else(PoisonError::into_inner);
        wire::send(&mut *stream, message)
    }

    /// Sends the attempt's log if it has changed. Keeps the log locked, so that updates go out in order.
    fn maybe_send_log(&self, attempt: AttemptId, pulse: &Pulse) {
        let mut log = pulse.log();
        if let Some(news) = log.news(attempt) {
            // Ignore a failure: sending the next message will also find that the connection has ended.
            let _ = self.say(&news);
        }
    }

    fn at_work(&self) -> Option<(AttemptId, Arc<Pulse>)> {
        self.at_work
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn set_at_work(&self, work: Option<(AttemptId, Arc<Pulse>)>) {
        *self.at_work.lock().unwrap_or_else(PoisonError::into_inner) = work;
    }

    fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Cancels the running attempt, and exits the process if the attempt does not stop within `timeout`.
    fn abandon(&self, timeout: Duration) {
        if let Some((_, pulse)) = self.at_work() {
            insist(pulse, timeout);
        }
    }
}

/// Works for the job in this output directory, until it is over.
///
/// # Errors
/// If there is no such job, or its coordinator does not want this worker.
pub(crate) fn run(output: &Path, apps: &[App]) -> Result<ExitCode> {
    raise_file_limit();
    let layout = Layout::new(output);
    let Some((secret, mut stream)) = find(&layout)? else {
        return Ok(ExitCode::SUCCESS);
    };
    let proved = proof::dial(&secret, &mut stream, LOCAL_PURPOSE);
    proved.map_err(Error::io("speak with the coordinator"))?;
    let station = Station::local(layout);
    let Some(joined) = join(stream, station.place())? else {
        return Ok(ExitCode::SUCCESS);
    };
    session(joined, apps, &station, AtEnd::Exit)?;
    Ok(ExitCode::FAILURE)
}

/// Connects to the coordinator of the job in this directory; `None` if the job is over.
fn find(layout: &Layout) -> Result<Option<(Secret, Stream)>> {
    let began = Instant::now();
    loop {
        if layout.success().exists() {
            return Ok(None);
        }
        let contact = std::fs::read(layout.contact())
            .ok()
            .and_then(|text| serde_json::from_slice::<Contact>(&text).ok());
        let connected = contact.and_then(|contact| {
            let stream = Stream::plain(TcpStream::connect(&contact.address).ok()?);
            Some((Secret::from_hex(&contact.secret)?, stream))
        });
        if connected.is_some() {
            return Ok(connected);
        }
        if began.elapsed() > CONTACT_TIMEOUT {
            let output = layout.output().display();
            return Err(Error::new(format!(
                "no coordinator works for a job in {output}"
            )));
        }
        std::thread::sleep(CONTACT_PAUSE);
    }
}

/// A connection that the coordinator has welcomed, with its job.
pub(crate) struct Joined {
    job: Job,
    stream: Stream,
    reader: BufReader<Stream>,
}

/// Sends the hello over an authenticated connection. Returns `None` if the job is already over.
pub(crate) fn join(stream: Stream, place: &str) -> Result<Option<Joined>> {
    let what = || Error::io("speak with the coordinator");
    stream.socket().set_nodelay(true).map_err(what())?;
    wire::watch(stream.socket()).map_err(what())?;
    let timeout = Some(WELCOME_TIMEOUT);
    stream.socket().set_read_timeout(timeout).map_err(what())?;
    let mut writer = stream.try_clone().map_err(what())?;
    let hello = ToCoordinator::Hello {
        version: wire::VERSION,
        pid: std::process::id(),
        place: place.to_owned(),
    };
    wire::send(&mut writer, &hello).map_err(what())?;
    let mut reader = BufReader::new(stream);
    match wire::receive(&mut reader).map_err(what())? {
        Some(ToWorker::Welcome(job)) => {
            writer.socket().set_read_timeout(None).map_err(what())?;
            Ok(Some(Joined {
                job: *job,
                stream: writer,
                reader,
            }))
        }
        Some(ToWorker::Refused(reason)) => Err(Error::new(reason)),
        Some(ToWorker::Dismiss) | None => Ok(None),
        Some(other) => Err(Error::new(format!("the coordinator opened with {other:?}"))),
    }
}

/// Works until the connection ends, or the coordinator ends it.
///
/// # Errors
/// If the coordinator sends an invalid message.
pub(crate) fn session(
    joined: Joined,
    apps: &[App],
    station: &Station,
    at_end: AtEnd,
) -> Result<()> {
    let Joined {
        job,
        stream,
        mut reader,
    } = joined;
    let shared = Arc::new(WorkerState {
        stream: Mutex::new(stream),
        at_work: Mutex::new(None),
        over: AtomicBool::new(false),
    });
    let lease = Duration::from_millis(job.lease_ms);
    let (tasks, orders) = channel();
    let hearing = {
        let (shared, station) = (Arc::clone(&shared), station.clone());
        std::thread::spawn(move || {
            let good = receive(&mut reader, &shared, &station, &tasks, lease);
            if at_end == AtEnd::Exit {
                std::process::exit(i32::from(!good));
            }
            shared.over.store(true, Ordering::SeqCst);
            shared.abandon(lease);
        })
    };
    {
        let shared = Arc::clone(&shared);
        std::thread::spawn(move || renew(&shared, lease / BEATS_PER_LEASE));
    }
    let result = work(&job, apps, station, &shared, &orders);
    // Closing the connection ends the other threads. The lease thread ends soon. The thread that reads the
    // coordinator's messages ends at once, so it passes on no more tasks.
    shared.over.store(true, Ordering::SeqCst);
    if let Ok(stream) = shared.stream.lock() {
        let _ = stream.socket().shutdown(std::net::Shutdown::Both);
    }
    let _ = hearing.join();
    result
}

/// Reads the coordinator's messages until the connection ends. Returns true if one said that the job is over.
fn receive(
    reader: &mut BufReader<Stream>,
    shared: &WorkerState,
    station: &Station,
    tasks: &Sender<ToWorker>,
    timeout: Duration,
) -> bool {
    loop {
        match wire::receive(reader) {
            Ok(Some(ToWorker::Abandon { attempt })) => {
                if let Some((at_work, pulse)) = shared.at_work()
                    && at_work == attempt
                {
                    insist(pulse, timeout);
                }
            }
            Ok(Some(ToWorker::Forget { attempt })) => {
                let at_work = shared.at_work().is_some_and(|(id, _)| id == attempt);
                if !at_work {
                    let _ = std::fs::remove_file(station.file(attempt));
                }
            }
            Ok(Some(ToWorker::Dismiss)) => return true,
            Ok(Some(message)) => {
                if tasks.send(message).is_err() {
                    return false;
                }
            }
            Ok(None) | Err(_) => return false,
        }
    }
}

/// Cancels an attempt, and exits the process if the attempt still runs after `timeout`. Only the first call
/// starts a timer. The timer checks the reference count of `pulse`, which a second timer would inflate.
fn insist(pulse: Arc<Pulse>, timeout: Duration) {
    if !pulse.abandon() {
        return;
    }
    std::thread::spawn(move || {
        std::thread::sleep(timeout);
        // A second reference to `pulse` means that the task is still running.
        if Arc::strong_count(&pulse) > 1 {
            eprintln!("an abandoned task did not stop, so its worker exits");
            std::process::exit(1);
        }
    });
}

fn renew(shared: &WorkerState, pause: Duration) {
    loop {
        std::thread::sleep(pause.max(Duration::from_millis(5)));
        if shared.is_over() {
            return;
        }
        if let Some((attempt, pulse)) = shared.at_work() {
            shared.maybe_send_log(attempt, &pulse);
            let units = pulse.units();
            if shared
                .say(&ToCoordinator::Progress { attempt, units })
                .is_err()
            {
                return;
            }
        }
    }
}

fn work(
    job: &Job,
    apps: &[App],
    station: &Station,
    shared: &WorkerState,
    orders: &Receiver<ToWorker>,
) -> Result<()> {
    loop {
        if shared.say(&ToCoordinator::Ask).is_err() {
            return Ok(());
        }
        let Ok(order) = orders.recv() else {
            return Ok(());
        };
        let (attempt, is_last) = match &order {
            ToWorker::Map {
                attempt, is_last, ..
            }
            | ToWorker::Reduce {
                attempt, is_last, ..
            } => (*attempt, *is_last),
            other => return Err(Error::new(format!("the coordinator said {other:?}"))),
        };
        let pulse = Arc::new(Pulse::default());
        shared.set_at_work(Some((attempt, Arc::clone(&pulse))));
        if shared.is_over() {
            // The coordinator's connection ended before this attempt was registered, so cancel it here.
            pulse.abandon();
        }
        let task = Task {
            job,
            apps,
            station,
            attempt,
            pulse: &pulse,
            is_last,
        };
        let result = match &order {
            ToWorker::Map { split, .. } => task.map(split),
            ToWorker::Reduce { inputs, .. } => task.reduce(inputs),
            _ => continue,
        };
        shared.set_at_work(None);
        if let Err(error) = &result
            && !matches!(error, Error::Abandoned)
        {
            // Print only the first line of the error: the others repeat the command's standard error.
            let error = error.to_string();
            let first = error
                .lines()
                .next()
                .unwrap_or_default()
                .trim_end_matches("; it said:");
            pulse.log().write(format!("failed: {first}\n").as_bytes());
        }
        shared.maybe_send_log(attempt, &pulse);
        drop(pulse);
        if let Some(report) = report(attempt, result, station)
            && shared.say(&report).is_err()
        {
            return Ok(());
        }
    }
}

/// Builds the report for a finished attempt. Removes a failed attempt's files; the coordinator does that
/// again, in case the worker has died.
fn report(
    attempt: AttemptId,
    result: Result<Counters>,
    station: &Station,
) -> Option<ToCoordinator> {
    let error = match result {
        Ok(counters) => {
            let memory_bytes = peak_memory();
            return Some(ToCoordinator::Done {
                attempt,
                counters,
                memory_bytes,
            });
        }
        Err(error) => error,
    };
    let _ = std::fs::remove_file(station.file(attempt));
    match error {
        Error::Abandoned => None,
        Error::InputLost {
            input,
            reason,
            unreachable,
        } if attempt.task.phase == Phase::Reduce => Some(ToCoordinator::InputLost {
            attempt,
            input,
            error: reason,
            unreachable,
        }),
        other => Some(ToCoordinator::Failed {
            attempt,
            error: other.to_string(),
            lasting: matches!(other, Error::Lasting(_) | Error::BadRecord(_)),
        }),
    }
}

/// Returns the most memory that this process has had, in bytes; 0 where the system does not tell.
fn peak_memory() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse().ok());
    kilobytes.unwrap_or(0u64) * 1024
}

/// Raises the limit on open files, since a merge may hold a file of each map open.
pub(crate) fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
}
