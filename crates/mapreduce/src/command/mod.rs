//! The command line of MapReduce: jobs, workers, apps. kvorum offers it as `kvorum mr`; a program with its
//! own apps gets it through [`main`].

mod jobs;
mod logs;
mod run;
mod site;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use kvorum_tls::{Mode, Role};

use crate::app::App;
use crate::command::site::SiteOptions;
use crate::error::{Error, Result};
use crate::host::shared;
use crate::store::JobId;
use crate::worker::roam;
use crate::worker::serve;

/// The commands.
#[derive(Args)]
#[command(
    after_long_help = "Count the words of some files, with a worker process for each CPU:\n  \
    run --app wc --input 'books/*.txt' --output out\n  \
    sort -k2nr out/part-* | head\n\n\
    What else can be run: `apps` lists the functions of this program; any two commands that read and write \
    lines do as well (`run --help`).\n\n\
    Inputs and outputs are files, or keys of a running kvorum, as they were when the job began:\n  \
    run --app wc --input 'kv://127.0.0.1:7151/?match=book:*' --output 'kv://127.0.0.1:7151/?prefix=count:'\n\
    A build with object stores takes their URLs too, such as s3://BUCKET/NAME.\n\n\
    With workers on many machines, and the job's record in a kvorum cluster, so that any process may die:\n  \
    (umask 077; openssl rand -hex 32 > secret)\n  \
    worker --cluster 127.0.0.1:7379 --secret-file secret --dir /scratch/worker-1\n  \
    run --cluster 127.0.0.1:7379 --secret-file secret --app wc --input /data/books --output /data/out\n  \
    list --cluster 127.0.0.1:7379\n\n\
    What is promised, and how: docs/reference/mapreduce.md"
)]
pub struct Options {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    tls: kvorum_tls::Flags,
    /// TLS mode for connections between workers and coordinators [default: require]
    #[arg(
        long,
        global = true,
        env = "KVORUM_TLS_MODE",
        value_name = "MODE",
        help_heading = "TLS"
    )]
    tls_mode: Option<Mode>,
}

#[derive(Subcommand)]
enum Command {
    /// Run a job, with its own worker processes on this machine or with the workers of a cluster
    Run(Box<run::Options>),
    /// Run a worker: an extra one for a job on this machine, or one for all jobs of a cluster
    Worker(WorkerOptions),
    /// Take over a cluster job that has no coordinator. Workers run this command automatically
    Coordinate(CoordinateOptions),
    /// List the jobs of a cluster, including finished jobs
    List(jobs::ListOptions),
    /// Show one job of a cluster
    Status(jobs::StatusOptions),
    /// Show what the tasks of a job wrote to their standard error, and why attempts failed
    Logs(logs::LogsOptions),
    /// Stop a job of a cluster; the job produces no result
    Kill(jobs::KillOptions),
    /// List the built-in apps
    Apps {
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Args)]
struct WorkerOptions {
    /// The output directory of a job on this machine
    #[arg(long, value_name = "DIR")]
    job: Option<PathBuf>,
    #[command(flatten)]
    site: SiteOptions,
    /// Directory for this worker's map output. Give each worker its own directory, ideally on its own disk
    #[arg(long, value_name = "DIR", default_value = "./kvorum-mr-worker")]
    dir: PathBuf,
}

#[derive(Args)]
struct CoordinateOptions {
    /// The name of the job
    job: String,
    #[command(flatten)]
    site: SiteOptions,
}

#[derive(Parser)]
#[command(version, about = "MapReduce jobs over files")]
struct Program {
    #[command(flatten)]
    options: Options,
}

/// The entry point of a program with its own apps: parses the command line and runs it. The built-in apps are
/// included.
///
/// ```no_run
/// # use kvorum_mapreduce::{App, Emit, Map, Record, Reduce, Result, Values};
/// # struct Lengths;
/// # impl Map for Lengths {
/// #     fn map(&mut self, record: &Record<'_>, out: &mut Emit<'_>) -> Result<()> { Ok(()) }
/// # }
/// # impl Reduce for Lengths {
/// #     fn reduce(&mut self, _: &[u8], _: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()> { Ok(()) }
/// # }
/// fn main() -> std::process::ExitCode {
///     let lengths = App::new("lengths", "lines by their length", |_| Ok(Lengths), |_| Ok(Lengths));
///     kvorum_mapreduce::command::main(vec![lengths])
/// }
/// ```
pub fn main(apps: Vec<App>) -> ExitCode {
    let options = Program::parse().options;
    run(options, apps, &[]).unwrap_or_else(|error| {
        let _ = writeln!(
            std::io::stderr(),
            "error: {}",
            kvorum_client::printable(kvorum_secret::without_credentials(&error.to_string()))
        );
        ExitCode::FAILURE
    })
}

/// Runs a MapReduce subcommand. `prefix` holds the arguments that precede it on this program's command line,
/// such as `mr`; worker processes are started with the same prefix.
///
/// # Errors
/// With a message that says what failed, and where.
pub fn run(options: Options, mut apps: Vec<App>, prefix: &[&str]) -> Result<ExitCode> {
    for app in crate::apps::built_in() {
        if apps.iter().all(|own| own.name != app.name) {
            apps.push(app);
        }
    }
    apps.sort_by_key(App::name);
    let installed = options.tls.install(Role::Worker, options.tls_mode);
    installed.map_err(Error::new)?;
    match options.command {
        Command::Run(options) => run::run(*options, &apps, prefix),
        Command::Worker(options) => work(options, &apps, prefix),
        Command::Coordinate(options) => coordinate(options),
        Command::List(options) => jobs::list(&options),
        Command::Status(options) => jobs::status(&options),
        Command::Logs(options) => logs::show(&options),
        Command::Kill(options) => jobs::end(&options),
        Command::Apps { json } => show_apps(&apps, json),
    }
}

fn work(options: WorkerOptions, apps: &[App], prefix: &[&str]) -> Result<ExitCode> {
    match (options.job, options.site.site()?) {
        (Some(job), None) => serve::run(&job, apps),
        (None, Some(site)) => roam::run(&site, &options.dir, apps, prefix),
        _ => Err(Error::new("name the work: give either --job or --cluster")),
    }
}

fn coordinate(options: CoordinateOptions) -> Result<ExitCode> {
    let id = JobId::parse(&options.job)?;
    let site = options.site.site()?;
    let site = site.ok_or_else(|| Error::new("name the job's cluster with --cluster"))?;
    shared::take_over(&id, &site)?;
    Ok(ExitCode::SUCCESS)
}

fn show_apps(apps: &[App], json: bool) -> Result<ExitCode> {
    let mut text = String::new();
    if json {
        let list: Vec<_> = apps
            .iter()
            .map(|app| {
                let params: std::collections::BTreeMap<_, _> = app.params.iter().copied().collect();
                serde_json::json!({
                    "name": app.name,
                    "about": app.about,
                    "format": app.format,
                    "in_order": app.in_order,
                    "params": params,
                })
            })
            .collect();
        text = jobs::json(&list)?;
    } else {
        use std::fmt::Write as _;
        for app in apps {
            let _ = writeln!(
                text,
                "{:10} {} (input: {})",
                app.name, app.about, app.format
            );
            for (name, about) in &app.params {
                let _ = writeln!(text, "{:10}   --param {name}=...: {about}", "");
            }
        }
    }
    print(&text)
}

/// Writes to standard output. A closed pipe is not an error.
fn print(text: &str) -> Result<ExitCode> {
    match std::io::stdout().write_all(kvorum_client::printable(text).as_bytes()) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(ExitCode::SUCCESS),
        Err(error) => Err(Error::io("write the report")(error)),
    }
}
