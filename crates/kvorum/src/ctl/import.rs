//! `kvorum ctl import`: its flags and its output.

use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use kvorum_tls::{Role, Settings, Tls};
use kvorum_transfer::{Address, file, import, live};

use super::transfer::addresses;
use crate::login::LoginFlags;

/// What `--from` names.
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
    /// redis://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS
    #[arg(
        long,
        value_name = "PATH|URL",
        env = "KVORUM_IMPORT_FROM",
        hide_env_values = true
    )]
    from: Origin,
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
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Overwrite existing keys and libraries that differ. Use this flag to resume an interrupted
    /// import
    #[arg(long, conflicts_with = "skip")]
    replace: bool,
    /// With --replace: remove the keys that the source does not have [default: list them]
    #[arg(long, requires = "replace")]
    prune: bool,
    /// Copy all databases of a running server and keep their numbers [default: copy the URL's
    /// database into database 0]
    #[arg(long)]
    all_databases: bool,
    /// Write nothing: compare the cluster with a running server, and fail if they differ
    #[arg(long, conflicts_with_all = ["replace", "skip", "no_verify"])]
    compare: bool,
    /// Keep existing keys and libraries unchanged
    #[arg(long)]
    skip: bool,
    /// Succeed even if the source has data that kvorum does not support, such as module types
    #[arg(long)]
    ignore_unsupported: bool,
    /// Skip the comparison of all keys after the copy
    #[arg(long)]
    no_verify: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(cluster: &[String], options: &Options) -> Result<(), String> {
    options.login.use_for_http();
    let order = import::Options {
        to: addresses(cluster, &options.to, "--to")?,
        login: options.login.login(),
        pattern: options.pattern.clone(),
        replace: options.replace,
        skip: options.skip,
        no_verify: options.no_verify,
        prune: options.prune,
        all_databases: options.all_databases,
    };
    let report = match &options.from {
        Origin::Server(from) if options.compare => {
            live::compare(from, &source_tls(from, options)?, &order)?
        }
        Origin::Server(from) => live::import(from, &source_tls(from, options)?, &order)?,
        Origin::File(_) if options.compare => {
            return Err("--compare needs a running server: give --from redis://HOST".into());
        }
        Origin::File(path) => file::import(path, &order)?,
    };
    if options.json {
        let text = serde_json::to_string(&report).map_err(|error| error.to_string())?;
        println!("{text}");
    } else {
        print!("{report}");
    }
    let complaint = report.complaint(options.skip, options.ignore_unsupported);
    complaint.map_or(Ok(()), Err)
}

/// The source is another server than the cluster, with authorities of its own.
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
