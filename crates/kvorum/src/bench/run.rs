//! One measurement from start to finish.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use kvorum_base::Prng;
use kvorum_client::Routes;
use kvorum_server::process::raise_descriptors;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::sleep;

use super::RunOptions;
use super::client::{Client, Source, query_once};
use super::cpu::Spent;
use super::keys::Keys;
use super::load::{Request, SCRIPT};
use super::report;
use super::tally::{Tally, Totals};

/// The number of clients that write every key before the measurement.
const FILLERS: u64 = 16;
/// The maximum number of kinds of error that are printed. Further ones are only counted.
const TROUBLES_MAX: usize = 5;
/// How long a run waits at its end for outstanding replies.
const LAST_REPLIES: Duration = Duration::from_secs(5);
/// The delay between the last connection and the first request.
const LEAD: Duration = Duration::from_millis(20);

/// The state that all clients of a run share. One thread runs them all.
pub(crate) struct RunState {
    pub(crate) options: RunOptions,
    pub(crate) keys: Keys,
    pub(crate) value: Vec<u8>,
    /// The SHA-1 by which EVALSHA calls the benchmark's Lua script; empty if the workload uses no script.
    pub(crate) script_sha: Vec<u8>,
    pub(crate) routes: RefCell<Routes>,
    pub(crate) tally: RefCell<Tally>,
    pub(crate) end: Cell<Instant>,
    troubles: RefCell<BTreeSet<String>>,
}

impl RunState {
    /// Prints an error, but only the first of each kind.
    pub(crate) fn note_trouble(&self, text: &str) {
        let mut troubles = self.troubles.borrow_mut();
        // Errors differ in slots and addresses, so only their first two words identify the kind.
        let kind = text.split(' ').take(2).collect::<Vec<_>>().join(" ");
        if troubles.len() < TROUBLES_MAX && troubles.insert(kind) {
            eprintln!("  {text}");
        }
    }
}

/// Writes every key if `--fill` is set, measures, and prints the result.
pub(crate) fn run(options: &RunOptions) -> Result<(), String> {
    let totals = measure(options)?;
    report::print(options, &totals)
}

/// Writes every key if `--fill` is set, and measures.
pub(super) fn measure(options: &RunOptions) -> Result<Totals, String> {
    let runtime = crate::runtime()?;
    let keys = Keys::new(options)?;
    let room = raise_descriptors(options.clients);
    if room < options.clients {
        return Err(format!(
            "the system allows {room} connections of this process: raise ulimit -n, or use fewer --clients"
        ));
    }
    let script_sha = match options.load.map(|load| load.request) {
        Some(Request::Script) => runtime.block_on(load_script(options))?,
        _ => Vec::new(),
    };
    let now = Instant::now();
    let shared = Rc::new(RunState {
        script_sha,
        value: vec![b'x'; options.value_size as usize],
        routes: RefCell::new(Routes::new(&options.address)),
        tally: RefCell::new(Tally::new(now)),
        end: Cell::new(now),
        troubles: RefCell::new(BTreeSet::new()),
        keys,
        options: options.clone(),
    });
    LocalSet::new().block_on(&runtime, async {
        if options.cluster {
            learn(&shared).await?;
        }
        if options.fill {
            fill(&shared).await?;
        }
        load(&shared).await
    })
}

async fn load_script(options: &RunOptions) -> Result<Vec<u8>, String> {
    let mut sha = Vec::new();
    for address in &options.address {
        let args: [&[u8]; 3] = [b"SCRIPT", b"LOAD", SCRIPT.as_bytes()];
        let reply = query_once(address, &options.login, &args).await?;
        let Some(line) = reply.strip_prefix(b"$40\r\n") else {
            let reply = String::from_utf8_lossy(reply.trim_ascii_end());
            return Err(format!("{address} refused the script: {reply}"));
        };
        sha = line.trim_ascii_end().to_vec();
    }
    Ok(sha)
}

/// Learns the owners of the slots from the first named server that answers CLUSTER SLOTS.
async fn learn(shared: &RunState) -> Result<(), String> {
    let mut wrong = String::new();
    for address in &shared.options.address {
        let reply = query_once(address, &shared.options.login, &[b"CLUSTER", b"SLOTS"]).await;
        let advise =
            |error| format!("{error}. If the server is not a cluster, leave out --cluster");
        match reply.and_then(|reply| shared.routes.borrow_mut().learn(&reply).map_err(advise)) {
            Ok(()) => {
                for (address, slots) in shared.routes.borrow().shares() {
                    let slots = slots.len();
                    eprintln!("  {address} serves {slots} slots");
                }
                return Ok(());
            }
            Err(error) => wrong = error,
        }
    }
    Err(wrong)
}

async fn fill(shared: &Rc<RunState>) -> Result<(), String> {
    // In effect no time limit: the fill ends when all keys are written.
    shared.end.set(Instant::now() + Duration::from_secs(86_400));
    let mut clients = JoinSet::new();
    for number in 0..FILLERS {
        let source = Source::Fill {
            next: number,
            step: FILLERS,
        };
        let mut client = Client::new(shared.clone(), source, number as usize, Prng::new(number));
        client.connect().await?;
        clients.spawn_local(client.work());
    }
    let mut written = 0;
    while !clients.is_empty() {
        tokio::select! {
            _ = clients.join_next() => continue,
            () = sleep(Duration::from_secs(1)) => {}
        }
        let mut tally = shared.tally.borrow_mut();
        let second = tally.close_second(Instant::now());
        written += second.writes.requests;
        eprintln!(
            "  filling: {written} keys, {:.0} a second",
            second.writes.per_second
        );
        if second.errors > 0 {
            return Err("the server refused writes while the benchmark filled in the keys".into());
        }
    }
    Ok(())
}

async fn load(shared: &Rc<RunState>) -> Result<Totals, String> {
    let options = &shared.options;
    let count = options.clients;
    let mut chance = Prng::new(options.seed);
    let mut waiting = Vec::new();
    for number in 0..count {
        let mut client = Client::new(
            shared.clone(),
            Source::Closed,
            number as usize,
            chance.fork(),
        );
        client.connect().await?;
        waiting.push(client);
    }
    let begin = Instant::now() + LEAD;
    shared
        .end
        .set(begin + options.warm_up + Duration::from_secs(u64::from(options.seconds)));
    sleep(LEAD).await;
    *shared.tally.borrow_mut() = Tally::new(begin);
    let mut clients = JoinSet::new();
    for (number, mut client) in waiting.into_iter().enumerate() {
        if let Some(rate) = options.rate {
            // Stagger the clients, so that their requests together are evenly spaced.
            let apart = Duration::from_secs(1) / rate;
            client.become_open(begin + apart * number as u32, apart * count);
        }
        clients.spawn_local(client.work());
    }
    if !options.warm_up.is_zero() {
        sleep(options.warm_up).await;
        *shared.tally.borrow_mut() = Tally::new(Instant::now());
    }
    let before = Spent::now(&options.servers);
    let spent = async {
        tokio::time::sleep_until(shared.end.get().into()).await;
        Spent::now(&options.servers).since(&before)
    };
    let ((), spent) = tokio::join!(watch(shared, clients), spent);
    let is_written = options.reads_percent() < 100;
    let tally = shared.tally.replace(Tally::new(begin));
    let mut totals = tally.close(Instant::now().min(shared.end.get()), is_written);
    totals.spent = spent;
    Ok(totals)
}

/// Prints the statistics of each second until all clients have ended.
async fn watch(shared: &RunState, mut clients: JoinSet<()>) {
    let end = shared.end.get();
    let mut next = Instant::now() + Duration::from_secs(1);
    while !clients.is_empty() {
        tokio::select! {
            _ = clients.join_next() => continue,
            () = tokio::time::sleep_until(next.into()) => {}
        }
        next += Duration::from_secs(1);
        if Instant::now() < end {
            report::progress(shared.tally.borrow_mut().close_second(Instant::now()));
        } else if Instant::now() > end + LAST_REPLIES {
            let left = clients.len();
            clients.abort_all();
            eprintln!("  {left} clients still had no reply {LAST_REPLIES:?} after the run ended");
            for _ in 0..left {
                shared.tally.borrow_mut().failed("UNANSWERED");
            }
            return;
        }
    }
    let now = Instant::now();
    report::progress(shared.tally.borrow_mut().close_second(now));
}
