//! The simulator's command line.
//!
//! Exits with an error if anything failed, and prints how to reproduce it. [`USAGE`] lists the options.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use kvorum_base::Bug;
use kvorum_sim::cluster::coverage::{Coverage, Mark};
use kvorum_sim::cluster::drills::Drill;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::scenario::{self, Report};
use kvorum_sim::planted;

/// A faster allocator, since the system's takes a seventh of a simulation's run time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// With at least this many seeds, the simulator fails if any tracked scenario occurred in none of them.
const COVERED_FROM: u64 = 200;
/// The coverage events that only about one seed in a hundred reaches. They are required only in runs of at
/// least `RARE_COVERED_FROM` seeds. A separate test uses seeds that are tailored to them.
const RARE: [Mark; 2] = [Mark::BroughtTogether, Mark::BundlesRebalanced];
const RARE_COVERED_FROM: u64 = 1000;

const USAGE: &str = "\
Runs clusters of kvorum in a simulated world, through faults of all kinds, and judges every history.

kvorum-sim [--seeds N] [--first-seed S] [--jobs J]          N seeds, from S on or fresh random ones
kvorum-sim --seed S [--trace]                               one seed; --trace prints each event
kvorum-sim --loans ...                                      either, with nearly all requests over shards
kvorum-sim --marks ...                                      either, with marks for backups among transfers
kvorum-sim --ranges ...                                     either, with ordered databases
kvorum-sim --documents ...                                  either, with documents and Bloom filters
kvorum-sim --search ...                                     either, with searches that are compared with scans
kvorum-sim --databases ...                                  either, with flushes, listings and searches
kvorum-sim --readers ...                                    either, with scripts that only read
kvorum-sim --crowds ...                                     either, with shared reads and epochs
kvorum-sim --failovers ...                                  either, with single faults and no error allowed
kvorum-sim --caches ...                                     either, with client tracking and eviction
kvorum-sim --local-reads ...                                either, with reads of bounded staleness
kvorum-sim --workers ...                                    either, with blocked workers on many queues
kvorum-sim --healing ...                                    either, with writers that never stop
kvorum-sim --threads ...                                    any of these, with front threads
kvorum-sim --seed S --dangers-of NAME [--trace]             one seed as that bug is hunted, without the bug
kvorum-sim --planted NAME|all [--first-seed S] [--jobs J]   must catch injected bugs (feature `planted`)

Exits with an error if anything failed, and prints how to see it again.";

struct Args {
    seeds: u64,
    first: u64,
    jobs: u64,
    is_traced: bool,
    has_threads: bool,
    /// The flag that selects the workload, such as ` --loans`, with a leading space; empty for the default.
    about: &'static str,
    planted: Option<String>,
    dangers_of: Option<Bug>,
}

impl Args {
    fn options(&self, seed: u64) -> Options {
        let options = match (self.dangers_of, self.about) {
            (Some(bug), _) => planted::options(seed, bug),
            (_, " --loans") => Options::draw(seed).about_loans(),
            (_, " --marks") => Options::draw(seed).about_marks(),
            (_, " --documents") => Options::draw(seed).about_documents(),
            (_, " --search") => Options::draw(seed).about_search(),
            (_, " --databases") => Options::draw(seed).about_databases(),
            (_, " --readers") => Options::draw(seed).about_readers(),
            (_, " --crowds") => Options::draw(seed).about_crowds(),
            (_, " --ranges") => Options::draw(seed).about_ranges(),
            (_, " --failovers") => Options::draw(seed).about_drills(Drill::FAILOVERS),
            (_, " --caches") => Options::draw(seed).about_caches(),
            (_, " --local-reads") => Options::draw(seed).about_local_reads(),
            (_, " --workers") => Options::draw(seed).about_workers(),
            (_, " --healing") => Options::draw(seed).about_healing(),
            _ => Options::draw(seed),
        };
        Options {
            front_threads: 2 * usize::from(self.has_threads),
            ..options
        }
    }

    /// Returns whether these arguments require the coverage event `mark` to happen at least once.
    fn demands(&self, mark: Mark) -> bool {
        let from = if RARE.contains(&mark) {
            RARE_COVERED_FROM
        } else {
            COVERED_FROM
        };
        let about = match mark {
            Mark::MarksCounted | Mark::MarksSpoiled => " --marks",
            Mark::DocumentsOverShards => " --documents",
            Mark::SearchesVerified | Mark::SearchesAfterEviction => " --search",
            Mark::LargeWrites | Mark::WritePauses => " --databases",
            Mark::ClientsMoved | Mark::ThreadsPaused => return self.has_threads,
            Mark::StaleReads => " --local-reads",
            _ if Mark::OF_CACHES.contains(&mark) => " --caches",
            _ if Mark::OF_HEALING.contains(&mark) => " --healing",
            _ => "",
        };
        self.seeds >= from && self.about == about
    }
}

fn parse() -> Result<Args, String> {
    let mut parsed = Args {
        seeds: 100,
        first: fresh_seed(),
        jobs: 2,
        is_traced: false,
        has_threads: false,
        about: "",
        planted: None,
        dangers_of: None,
    };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        if arg == "--trace" {
            parsed.is_traced = true;
            continue;
        }
        if arg == "--threads" {
            parsed.has_threads = true;
            continue;
        }
        if let Some(about) = [
            " --loans",
            " --marks",
            " --ranges",
            " --documents",
            " --search",
            " --databases",
            " --readers",
            " --crowds",
            " --failovers",
            " --caches",
            " --local-reads",
            " --workers",
            " --healing",
        ]
        .into_iter()
        .find(|flag| flag[1..] == arg)
        {
            parsed.about = about;
            continue;
        }
        let value = args.next().ok_or(format!("{arg}: a value is missing"))?;
        let number = || {
            value
                .parse::<u64>()
                .map_err(|error| format!("{arg} {value}: {error}"))
        };
        match arg.as_str() {
            "--seeds" => parsed.seeds = number()?,
            "--first-seed" => parsed.first = number()?,
            "--seed" => (parsed.first, parsed.seeds) = (number()?, 1),
            "--jobs" => parsed.jobs = number()?.max(1),
            "--dangers-of" => parsed.dangers_of = Some(planted::named(&value)?),
            "--planted" => parsed.planted = Some(value),
            _ => return Err(format!("no such option: {arg}\n{USAGE}")),
        }
    }
    Ok(parsed)
}

/// Returns a seed from the clock. Six digits are easy to type, and seldom repeat.
fn fresh_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(1, |now| u64::from(now.subsec_nanos())) / 1_000
}

fn main() -> ExitCode {
    if std::env::args().any(|arg| arg == "--help" || arg == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let args = match parse() {
        Ok(args) => args,
        Err(text) => {
            eprintln!("{text}");
            return ExitCode::FAILURE;
        }
    };
    if !args.is_traced {
        // Silence the panic hook: a panic in a simulation is caught and reported like any other failure.
        std::panic::set_hook(Box::new(|_| ()));
    }
    match &args.planted {
        Some(name) => judge_the_judge(name, args.first, args.jobs),
        None => judge(&args),
    }
}

/// Runs the seeds on several threads, one simulation per thread at a time, and prints the results.
fn judge(args: &Args) -> ExitCode {
    let begun = Instant::now();
    let last = args.first + (args.seeds - 1);
    println!("seeds {} to {last}", args.first);
    let next = AtomicU64::new(args.first);
    let (reports, received) = mpsc::channel::<(u64, Report)>();
    let (mut coverage, mut failures) = (Coverage::default(), Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..args.jobs.min(args.seeds) {
            let (next, reports) = (&next, reports.clone());
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed > last {
                        return;
                    }
                    let report = scenario::run(args.options(seed), args.is_traced);
                    if reports.send((seed, report)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(reports);
        for (seed, report) in received {
            coverage.merge(&report.coverage);
            if let Some(failure) = report.failure {
                println!("seed {seed}: FAILED {}: {}", failure.checker, failure.text);
                failures.push(seed);
            }
        }
    });
    let mut missing = coverage.missing();
    missing.retain(|mark| args.demands(*mark));
    print!("{}", coverage.report());
    for mark in &missing {
        println!("FAILED coverage: no {}", mark.name());
    }
    let seconds = begun.elapsed().as_secs_f64();
    println!(
        "{} seeds, {} failed; {} operations, {:.1} simulated hours, {:.0} events/s, {:.0} \
         seeds/minute",
        args.seeds,
        failures.len(),
        coverage.operations,
        coverage.simulated_us as f64 / 3.6e9,
        coverage.events as f64 / seconds,
        args.seeds as f64 * 60.0 / seconds,
    );
    // Print the commands that reproduce failures last, so that they survive a truncated log.
    let about = [args.about, if args.has_threads { " --threads" } else { "" }].concat();
    for seed in &failures {
        println!("  cargo run --release -p kvorum-sim -- --seed {seed}{about} --trace");
    }
    if failures.is_empty() && missing.is_empty() {
        println!("PASSED");
        ExitCode::SUCCESS
    } else {
        println!("FAILED");
        ExitCode::FAILURE
    }
}

fn judge_the_judge(name: &str, first: u64, jobs: u64) -> ExitCode {
    match planted::hunt(name, first, jobs as usize, |line| println!("{line}")) {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            println!("FAILED {text}");
            ExitCode::FAILURE
        }
    }
}
