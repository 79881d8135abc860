//! `kvorum ctl export`: its flags and its output.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use kvorum_base::words::counted;
use kvorum_client::Login;
use kvorum_rdb::Kind;
use kvorum_tls::{Role, Settings, Tls};
use kvorum_transfer::export::{self, Server, server_of};
use kvorum_transfer::units::amount;
use kvorum_transfer::{Modules, serve};

use super::transfer::{addresses, connector_of};
use crate::login::LoginFlags;

#[derive(Clone, Copy, ValueEnum)]
enum Module {
    Json,
    Bloom,
}

#[derive(Args)]
pub(super) struct Options {
    /// RDB file to write. The command replaces an existing file only when the new one is complete
    #[arg(long, value_name = "FILE", required_unless_present = "serve")]
    to: Option<PathBuf>,
    /// Instead of writing a file, listen here for a Redis or Valkey that attaches with REPLICAOF, and for
    /// `redis-cli --rdb`
    #[arg(long, value_name = "[HOST:]PORT", conflicts_with_all = ["to", "json"])]
    serve: Option<String>,
    /// Password that replicas must send as `masterauth`; required if this command logs in to the cluster, or
    /// listens beyond loopback
    #[arg(
        long,
        value_name = "PASSWORD",
        env = "KVORUM_SERVE_PASSWORD",
        hide_env_values = true
    )]
    serve_password: Option<String>,
    /// With --serve: accept only TLS connections, with this certificate (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["serve", "serve_tls_key"])]
    serve_tls_cert: Option<PathBuf>,
    /// The private key of --serve-tls-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "serve_tls_cert")]
    serve_tls_key: Option<PathBuf>,
    /// Routers or nodes to read from [default: the nodes found through --cluster]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    from: Vec<String>,
    #[command(flatten)]
    login: LoginFlags,
    /// Export only keys that match this SCAN pattern, and no function libraries
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Server that will load the file, such as redis-8.8 or valkey-9.1. Servers differ in how they
    /// store expiring hash fields and some streams
    #[arg(long = "for", value_name = "SERVER", value_parser = server_of)]
    server: Option<Server>,
    /// Modules that the target server has for JSON documents and Bloom filters: json, bloom [without a value:
    /// both]. --serve stops at a key that needs another module
    #[arg(long, value_name = "MODULE,...", value_delimiter = ',')]
    #[arg(num_args = 0..=1, default_missing_value = "json,bloom")]
    with_modules: Vec<Module>,
    /// Skip JSON documents and Bloom filters unless --with-modules names their module
    #[arg(long)]
    skip_module_keys: bool,
    /// If no consistent snapshot can be taken, read each key at a different time, and leave out search
    /// indexes. While clients write, the file can then hold half of a transaction
    #[arg(long, conflicts_with = "serve")]
    allow_inconsistent: bool,
    /// Drop the TTLs of hash fields, and the state of XADD IDMP and XNACK, if the server of --for lacks them.
    /// With --serve, also leave out the search indexes
    #[arg(long)]
    i_accept_loss: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Options {
    fn modules(&self) -> Modules {
        let kinds = self.with_modules.iter().map(|module| match module {
            Module::Json => Kind::Json,
            Module::Bloom => Kind::Bloom,
        });
        Modules {
            present: kinds.collect(),
            skips_others: self.skip_module_keys,
        }
    }
}

pub(super) fn run(cluster: &[String], options: &Options) -> Result<(), String> {
    if options.from.iter().any(|address| address.contains("://")) {
        return Err("--from takes HOST:PORT of a router or a node, not a URL".into());
    }
    let named = if options.from.is_empty() {
        cluster
    } else {
        &options.from
    };
    match (&options.serve, &options.to) {
        (Some(address), _) => serve(named, address, options),
        (None, path) => write(
            cluster,
            named,
            path.as_ref().ok_or("--to names no file")?,
            options,
        ),
    }
}

fn serve(named: &[String], address: &str, options: &Options) -> Result<(), String> {
    let settings = Settings {
        cert: options.serve_tls_cert.clone(),
        key: options.serve_tls_key.clone(),
        role: Role::Export,
        ..Settings::default()
    };
    let order = serve::Options {
        address: match address.trim_start_matches(':').parse::<u16>() {
            Ok(port) => format!("127.0.0.1:{port}"),
            Err(_) => address.to_owned(),
        },
        password: options
            .serve_password
            .clone()
            .filter(|text| !text.is_empty()),
        tls: settings
            .has_files()
            .then(|| Tls::load(settings))
            .transpose()?
            .unwrap_or_default(),
        pattern: options.pattern.clone(),
        server: options.server.unwrap_or_default(),
        modules: options.modules(),
        accepts_loss: options.i_accept_loss,
    };
    let logs_in =
        options.login.login() != Login::Anonymous || kvorum_tls::of_process().has_certificate();
    if logs_in && order.password.is_none() {
        return Err("the cluster needs a login, but --serve would give its keys to anybody: set \
            KVORUM_SERVE_PASSWORD or --serve-password, and give the replica that password as masterauth"
            .into());
    }
    let (named, login) = (named.to_vec(), options.login.clone());
    Ok(serve::run(move || connector_of(&named, &login), order)?)
}

fn write(
    cluster: &[String],
    named: &[String],
    path: &Path,
    options: &Options,
) -> Result<(), String> {
    let text = path.to_string_lossy();
    if text == "-"
        || text.contains("://")
        || text.ends_with('/')
        || path.exists() && !path.is_file()
    {
        return Err("--to must name a regular file, such as dump.rdb".into());
    }
    let connector = connector_of(named, &options.login);
    let order = export::Options {
        from: addresses(cluster, &options.from, "--from")?,
        to: path.to_owned(),
        pattern: options.pattern.clone(),
        server: options.server.unwrap_or_default(),
        modules: options.modules(),
        allows_inconsistent: options.allow_inconsistent,
        accepts_loss: options.i_accept_loss,
    };
    let report = export::run(&connector, &order)?;
    if options.json {
        println!("{}", serde_json::json!(report));
        return Ok(());
    }
    let (keys, bytes, seconds) = (report.keys, amount(report.bytes), report.seconds);
    println!(
        "wrote {}, {bytes}, to {text} in {seconds:.1} s",
        counted(keys, "keys")
    );
    if let Some(why) = &report.no_moment {
        println!(
            "the file is not a point-in-time snapshot if clients wrote during the export: {why}"
        );
    }
    if report.libraries > 0 {
        println!(
            "wrote {} of functions",
            counted(report.libraries, "libraries")
        );
    }
    if let Some(path) = report.search_file.as_deref().map(Path::display) {
        println!("wrote the search indexes to {path}: pass that file to `redis-cli --pipe`");
    }
    if report.skips_indexes && path.with_added_extension("search").exists() {
        println!("search indexes are not exported: {text}.search is that of an earlier export");
    }
    print_lists(&report, options);
    Ok(())
}

/// Prints the keys that the loading server will not get exactly as they are.
fn print_lists(report: &export::Report, options: &Options) {
    let changed = "keys were changed while being read in parts";
    print!("{}", report.changed.listed(changed));
    print!("{}", report.endless.listed(export::ENDLESS));
    print!("{}", report.simplified.listed(export::SIMPLIFIED));
    let module_keys = match options.skip_module_keys {
        true => "keys are left out for needing the module for JSON or Bloom filters",
        false => {
            "keys need the module for JSON or Bloom filters, so a server without it refuses the whole file \
             (see --skip-module-keys and --with-modules)"
        }
    };
    print!("{}", report.module_keys.listed(module_keys));
}
