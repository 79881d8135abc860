//! `kvorum ctl import`: its flags and its output.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use kvorum_base::name::DATABASES;
use kvorum_base::words::counted;
use kvorum_tls::{Role, Settings, Tls};
use kvorum_transfer::follow::{self, Status};
use kvorum_transfer::progress::Event;
use kvorum_transfer::units::amount;
use kvorum_transfer::{Address, EfRuntime, Report, file, import, live, survey};

use super::transfer::{addresses, connector_of, show};
use crate::login::LoginFlags;

const STATUS_PAUSE: Duration = Duration::from_secs(1);

/// The source that `--from` names.
#[derive(Clone)]
enum Origin {
    Server(Address),
    File(PathBuf),
}

impl FromStr for Origin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(address) => Ok(Self::Server(address)),
            Err(error) if text.contains("://") => Err(error),
            Err(error) if matches!(std::fs::exists(text), Ok(false)) => Err(format!(
                "there is no such file; if you mean a server, {error}"
            )),
            Err(_) => Ok(Self::File(text.into())),
        }
    }
}

#[derive(Args)]
pub(super) struct Options {
    /// An RDB file, an AOF file or folder, or a running Redis or Valkey (for a cluster, any node):
    /// redis://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS. All databases keep their
    /// numbers. With /DATABASE, only that one is copied, into database 0
    #[arg(
        long,
        value_name = "PATH|URL",
        env = "KVORUM_IMPORT_FROM",
        hide_env_values = true,
        required_unless_present = "detach"
    )]
    from: Option<Origin>,
    /// With rediss://: trust the certificate authorities in this file (PEM) [default: the system's]
    #[arg(long, value_name = "FILE")]
    from_tls_ca: Option<PathBuf>,
    /// With rediss://: accept only a source that presents one of the certificates in this file
    /// (PEM), whoever signed it and whichever host it names
    #[arg(long, value_name = "FILE", conflicts_with = "from_tls_ca")]
    from_tls_pin: Option<PathBuf>,
    /// With rediss://: present this client certificate to the source (PEM)
    #[arg(long, value_name = "FILE")]
    from_tls_cert: Option<PathBuf>,
    /// The private key of --from-tls-cert (PEM)
    #[arg(long, value_name = "FILE")]
    from_tls_key: Option<PathBuf>,
    /// Routers or nodes to write to [default: the nodes found through --cluster]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    to: Vec<String>,
    #[command(flatten)]
    login: LoginFlags,
    /// Copy only keys that match this SCAN pattern, and no function libraries
    #[arg(long = "match", value_name = "PATTERN", value_parser = NonEmptyStringValueParser::new())]
    pattern: Option<String>,
    /// Copy only the keys of one database of a running server, into this database of the cluster. The URL
    /// names the source's database, by default 0
    #[arg(long, value_name = "N", conflicts_with_all = ["all_databases", "check", "detach", "ef_runtime"])]
    #[arg(value_parser = clap::value_parser!(u8).range(..i64::from(DATABASES)))]
    to_database: Option<u8>,
    /// Overwrite existing keys and libraries that differ. Use this flag to resume an interrupted
    /// import
    #[arg(long, conflicts_with = "skip")]
    replace: bool,
    /// With --replace: remove the keys that the source does not have [default: list them]
    #[arg(long, requires = "replace")]
    prune: bool,
    /// With --prune: also empty the databases in which a running server has no keys
    #[arg(long)]
    all_databases: bool,
    /// Only check a running server, without a cluster: list the commands and data that kvorum would refuse,
    /// and estimate the memory needed
    #[arg(long, conflicts_with_all = ["replace", "skip", "compare", "follow", "ignore_unsupported"])]
    check: bool,
    /// Write nothing: compare the cluster with a running server, and fail if they differ
    #[arg(long, conflicts_with_all = ["replace", "skip", "no_verify"])]
    compare: bool,
    /// Act as a replica of a running server: copy its keys, then apply its writes and show the lag. The
    /// cluster must not have those keys, and refuses clients' writes to them until --finish or --detach. Run
    /// the same command to resume
    #[arg(long, conflicts_with_all = ["skip", "compare"])]
    follow: bool,
    /// With --follow, after the source's writers have stopped: catch up, compare both sides, and end the
    /// migration
    #[arg(long, requires = "follow")]
    finish: bool,
    /// End a --follow without its source and without a comparison: the cluster keeps its keys, and takes
    /// clients' writes again
    #[arg(long, conflicts_with_all = ["follow", "check", "compare", "replace", "skip", "pattern"])]
    detach: bool,
    /// Keep existing keys and libraries unchanged
    #[arg(long)]
    skip: bool,
    /// Succeed even if the source has data that kvorum does not support, such as time series. With
    /// --follow, also go on after a key that cannot be copied again
    #[arg(long)]
    ignore_unsupported: bool,
    /// Succeed even if the cluster evicts keys during the import, as a full cache does
    #[arg(long)]
    allow_eviction: bool,
    /// EF_RUNTIME for imported HNSW vector fields, since Redis does not report it. INDEX=N sets it for one
    /// search index, and N for all fields that would get the default. You can repeat this flag [default: 10]
    #[arg(long, value_name = "[INDEX=]N", conflicts_with_all = ["check", "compare", "pattern"])]
    ef_runtime: Vec<EfRuntime>,
    /// Skip the comparison of all keys after the copy
    #[arg(long)]
    no_verify: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(cluster: &[String], options: &Options) -> Result<(), String> {
    let named = if options.to.is_empty() {
        cluster
    } else {
        &options.to
    };
    let Some(from) = options.from.as_ref().filter(|_| !options.detach) else {
        follow::detach(&connector_of(named, &options.login))?;
        println!("the cluster follows no source, and takes writes. Its keys were not compared");
        return Ok(());
    };
    if options.check {
        return check(from, options);
    }
    options.login.use_for_http();
    let order = import::Options {
        to: addresses(cluster, &options.to, "--to")?,
        login: options.login.login(),
        pattern: options.pattern.clone(),
        to_database: options.to_database,
        replace: options.replace,
        skip: options.skip,
        no_verify: options.no_verify,
        prune: options.prune,
        all_databases: options.all_databases,
        ef_runtime: options.ef_runtime.clone(),
    };
    let copy = |run: &dyn Fn() -> kvorum_transfer::Result<Report>| {
        watching_evictions(options, &order, run)
    };
    let report = match from {
        Origin::Server(from) if options.follow => follow(named, from, options, order)?,
        Origin::Server(from) if options.compare => {
            live::compare(from, &source_tls(from, options)?, &order)?
        }
        Origin::Server(from) => copy(&|| live::import(from, &source_tls(from, options)?, &order))?,
        Origin::File(_) if options.compare || options.follow || !options.ef_runtime.is_empty() => {
            return Err(
                "--follow, --compare and --ef-runtime need a running server: give --from redis://HOST".into(),
            );
        }
        Origin::File(_) if options.to_database.is_some() => {
            return Err("--to-database needs a running server: give --from redis://HOST".into());
        }
        Origin::File(path) => copy(&|| file::import(path, &order))?,
    };
    if options.json {
        let text = serde_json::to_string(&report).map_err(|error| error.to_string())?;
        println!("{text}");
    } else {
        print!("{report}");
    }
    let complaint = report.complaint(options.skip, options.ignore_unsupported);
    if options.finish && complaint.is_none() {
        eprintln!("the move is finished: point the application at kvorum");
    }
    complaint.map_or(Ok(()), Err)
}

fn check(from: &Origin, options: &Options) -> Result<(), String> {
    let Origin::Server(from) = from else {
        return Err("--check needs a running server: give --from redis://HOST".into());
    };
    let survey = survey::of_server(
        from,
        &source_tls(from, options)?,
        options.pattern.as_deref(),
    )?;
    match options.json {
        true => println!("{}", serde_json::json!(survey)),
        false => print!("{survey}"),
    }
    match survey.fits() {
        true => Ok(()),
        false => Err("kvorum would refuse some of what this server has or does".into()),
    }
}

fn follow(
    named: &[String],
    from: &Address,
    options: &Options,
    order: import::Options,
) -> Result<Report, String> {
    let order = follow::FollowOptions {
        from: from.clone(),
        tls: source_tls(from, options)?,
        options: order,
        finish: options.finish,
        ignore_unsupported: options.ignore_unsupported,
    };
    let mut shown: Option<(Instant, Status)> = None;
    let mut tell = |status: Status| {
        // Print the status at intervals, but immediately if the import falls behind its source again.
        let is_due = |(at, last): (Instant, Status)| {
            at.elapsed() >= STATUS_PAUSE || is_even(last) && !is_even(status)
        };
        if shown.is_none_or(is_due) {
            shown = Some((Instant::now(), status));
            match options.json && !options.finish {
                true => println!("{}", serde_json::json!(status)),
                false => show(Event::Advanced(&line_of(status))),
            }
        }
    };
    let target = order.options.clone();
    let run = || follow::run(order, &connector_of(named, &options.login), &mut tell);
    let report = watching_evictions(options, &target, run);
    show(Event::Ended);
    Ok(report?)
}

fn watching_evictions(
    options: &Options,
    order: &import::Options,
    run: impl FnOnce() -> kvorum_transfer::Result<Report>,
) -> kvorum_transfer::Result<Report> {
    match options.allow_eviction {
        true => run(),
        false => import::counting_evictions(order, run),
    }
}

fn is_even(status: Status) -> bool {
    status.lag_bytes == Some(0) && status.stale_keys == 0
}

fn line_of(status: Status) -> String {
    let lag = match (status.lag_bytes.zip(status.lag_ms), status.stale_keys) {
        _ if is_even(status) => "0".to_owned(),
        (None, _) => "unknown: the source does not answer".to_owned(),
        (Some((0, _)), stale) => counted(stale, "keys that are copied again"),
        (Some((bytes, ms)), _) => format!("{}, {ms} ms", amount(bytes)),
    };
    format!(
        "following: {} applied, lag {lag}",
        counted(status.commands, "commands")
    )
}

/// Builds the TLS settings for the source, which has its own certificate authorities, not the cluster's.
fn source_tls(from: &Address, options: &Options) -> Result<Tls, String> {
    let settings = Settings {
        ca: options.from_tls_pin.clone().or(options.from_tls_ca.clone()),
        cert: options.from_tls_cert.clone(),
        key: options.from_tls_key.clone(),
        role: match options.from_tls_pin {
            Some(_) => Role::PinnedImport,
            None => Role::Import,
        },
        ..Settings::default()
    };
    match from.is_encrypted {
        true => Tls::load(settings),
        false if settings.has_files() => {
            Err("the --from-tls flags need a source that begins with rediss://".into())
        }
        false => Ok(Tls::default()),
    }
}
