//! The options of a router, from flags and the environment.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Arg, Args, Command};
use kvorum_secret::Secret;
use kvorum_tls::{Mode, Tls};

use crate::config::{CLIENTS_MAX_DEFAULT, Listen, LogFormat, LogLevel, NodeOptions};

/// Options of `kvorum router`.
#[derive(Args, Clone, Debug)]
pub struct RouterOptions {
    /// Address for clients
    #[arg(
        long,
        env = "KVORUM_ROUTER_LISTEN",
        value_name = "HOST:PORT",
        value_parser = listen_address,
        default_value = "127.0.0.1:7379"
    )]
    listen: SocketAddr,

    /// Client or HTTP addresses of some nodes. The router finds the other nodes through them. One
    /// address is enough, but more are safer
    #[arg(
        long,
        env = "KVORUM_ROUTER_CLUSTER",
        value_name = "HOST:PORT[,HOST:PORT]",
        value_delimiter = ',',
        required = true
    )]
    cluster: Vec<String>,

    /// Address for HTTP: health and metrics [default: --listen with port + 1]
    #[arg(long, env = "KVORUM_ROUTER_HTTP", value_name = "HOST:PORT", value_parser = listen_address)]
    http: Option<SocketAddr>,

    /// Password of the nodes, which clients must also send; required to listen beyond loopback. Prefer the
    /// environment, because other users of this machine can read flags
    #[arg(long, like_node())]
    password: Option<String>,

    /// File with the cluster's secret. With it, nodes may answer the router out of order, so a slow request
    /// delays no other request. Nodes with --links-need-secret refuse a router without the secret. The router
    /// reloads the file when it changes
    #[arg(long, env = "KVORUM_ROUTER_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,

    /// ACL file in the Redis format, for ACL LOAD and ACL SAVE. Unlike a node, a router does not
    /// read the file at startup
    #[arg(long, like_node())]
    aclfile: Option<PathBuf>,

    #[arg(long, like_node())]
    http_login: bool,
    #[arg(long, like_node())]
    tls_cert: Option<PathBuf>,
    #[arg(long, like_node())]
    tls_key: Option<PathBuf>,
    #[arg(long, like_node())]
    tls_ca: Option<PathBuf>,
    #[arg(long, like_node())]
    tls_mode: Option<Mode>,

    /// Time limit for a request, in milliseconds. After this time the router refuses the request or
    /// reports its outcome as unknown
    #[arg(
        long,
        env = "KVORUM_ROUTER_DEADLINE_MS",
        value_name = "MS",
        default_value_t = 5000
    )]
    deadline_ms: u64,

    /// Maximum number of client connections
    #[arg(long, like_node(), default_value_t = CLIENTS_MAX_DEFAULT)]
    max_clients: u32,

    /// Number of cores to use. Above 1, front threads serve the clients; without this flag, they do so
    /// only under load [default: the cores that the process may use]
    #[arg(long, like_node())]
    threads: Option<u16>,

    #[arg(long, like_node())]
    log_level: Option<LogLevel>,
    #[arg(long, like_node())]
    log_format: Option<LogFormat>,

    /// Stop, as on SIGTERM, when standard input is closed, so that the router does not outlive its parent
    #[arg(long, like_node())]
    stop_with_stdin: bool,
}

/// Lets a router's flag reuse its definition in [`NodeOptions`]. A common struct, flattened into both, would
/// reorder the help, and keep serde from naming the line of an error in a node's config file.
trait SharedFlag {
    /// Copies the definition of the node's flag with the same name, but keeps this flag's own help, if any.
    fn like_node(self) -> Self;
}

impl SharedFlag for Arg {
    fn like_node(self) -> Self {
        let node = NodeOptions::augment_args(Command::new("node"));
        let flag = node
            .get_arguments()
            .find(|flag| flag.get_id() == self.get_id());
        let flag = flag
            .expect("a node has this flag")
            .clone()
            .display_order(None);
        match self.get_help() {
            Some(help) => flag.help(help.clone()),
            None => flag,
        }
    }
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    text.parse().map(|listen: Listen| listen.address)
}

/// The settings of a router, complete and checked.
#[derive(Clone, Debug)]
pub struct RouterSettings {
    /// The listen address for clients.
    pub listen: SocketAddr,
    /// The listen address for HTTP.
    pub http: SocketAddr,
    /// The seed addresses of the cluster, each as `host:port`.
    pub cluster: Vec<String>,
    /// The password that clients must send, and that the router sends to nodes.
    pub password: Option<String>,
    /// The secret of the cluster, if the operator gave it.
    pub secret: Option<Secret>,
    /// The file from which the cluster's secret was read.
    pub secret_file: Option<PathBuf>,
    /// The file that ACL LOAD reads and ACL SAVE writes.
    pub aclfile: Option<PathBuf>,
    /// Whether HTTP requests that only read, such as the metrics, need a login.
    pub http_login: bool,
    /// How connections are encrypted.
    pub tls: Tls,
    /// How long a request may take, in milliseconds.
    pub deadline_ms: u64,
    /// The maximum number of client connections; at least 1.
    pub max_clients: u32,
    /// The number of cores that the router uses; at least 1.
    pub threads: u16,
    /// True if the operator gave no `--threads`. Front threads then work only under load.
    pub threads_on_demand: bool,
    /// The lowest level that is logged.
    pub log_level: LogLevel,
    pub log_format: LogFormat,
    /// Whether the end of standard input stops the router.
    pub stop_with_stdin: bool,
}

impl RouterOptions {
    /// Validates the options and fills in the defaults.
    ///
    /// # Errors
    /// With a sentence for the operator, if a file cannot be used or the settings contradict each other.
    pub fn settle(self) -> Result<RouterSettings, String> {
        let beside = || {
            let port = self.listen.port().checked_add(1).filter(|port| *port > 1);
            port.map(|port| SocketAddr::new(self.listen.ip(), port))
        };
        let http = self.http.or_else(beside).ok_or_else(|| {
            format!(
                "--http must be given: there is no port after {}",
                self.listen
            )
        })?;
        if http == self.listen {
            return Err(format!(
                "{http} is used twice: give clients and HTTP different ports"
            ));
        }
        let password = self.password.filter(|password| !password.is_empty());
        if password.is_none() && !self.listen.ip().is_loopback() {
            return Err(format!(
                "refusing to listen on {} (--listen) without authentication: any client that \
                 reaches this address could read and change all data. Set the password of the \
                 nodes (KVORUM_PASSWORD), or listen on 127.0.0.1",
                self.listen
            ));
        }
        if let Some(wrong) = self.cluster.iter().find(|node| !is_address(node)) {
            return Err(format!(
                "--cluster {wrong}: give each node as HOST:PORT, such as 127.0.0.1:7001"
            ));
        }
        if !(100..=600_000).contains(&self.deadline_ms) {
            return Err(format!(
                "--deadline-ms {} is out of range: 100 to 600000",
                self.deadline_ms
            ));
        }
        let files = [self.tls_ca, self.tls_cert, self.tls_key];
        Ok(RouterSettings {
            listen: self.listen,
            http,
            cluster: self.cluster,
            password,
            secret: self.secret_file.as_deref().map(Secret::read).transpose()?,
            secret_file: self.secret_file,
            aclfile: self.aclfile,
            http_login: self.http_login,
            tls: kvorum_tls::settings::for_server(files, self.tls_mode)?,
            deadline_ms: self.deadline_ms,
            max_clients: self.max_clients.max(1),
            threads: crate::threads::settle(self.threads, 1)?,
            threads_on_demand: self.threads.is_none(),
            log_level: self.log_level.unwrap_or(LogLevel::Info),
            log_format: self.log_format.unwrap_or(LogFormat::Text),
            stop_with_stdin: self.stop_with_stdin,
        })
    }
}

fn is_address(text: &str) -> bool {
    let port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
    text.rsplit_once(':')
        .is_some_and(|(host, number)| !host.is_empty() && port(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(listen: &str, cluster: &str) -> RouterOptions {
        RouterOptions {
            listen: listen.parse().expect("an address"),
            cluster: cluster.split(',').map(str::to_owned).collect(),
            http: None,
            password: None,
            secret_file: None,
            aclfile: None,
            http_login: false,
            tls_cert: None,
            tls_key: None,
            tls_ca: None,
            tls_mode: None,
            deadline_ms: 5000,
            max_clients: 1,
            threads: None,
            log_level: None,
            log_format: None,
            stop_with_stdin: false,
        }
    }

    #[test]
    fn http_is_on_the_next_port() {
        let settings = options("127.0.0.1:7379", "a:7001,b:7002").settle();
        let settings = settings.expect("settings");
        assert_eq!(settings.http.port(), 7380);
        assert_eq!(settings.cluster, ["a:7001", "b:7002"]);
        let refused = options("127.0.0.1:65535", "a:7001").settle();
        assert!(refused.expect_err("no port").contains("--http"));
    }

    #[test]
    fn what_cannot_be_is_refused() {
        let refused = options("10.0.0.1:7379", "a:7001").settle();
        assert!(
            refused
                .expect_err("open to all")
                .contains("KVORUM_PASSWORD")
        );
        for wrong in ["a", "a:", ":7001", "a:x", "a:0"] {
            let refused = options("127.0.0.1:7379", wrong).settle();
            assert!(refused.expect_err(wrong).contains("HOST:PORT"));
        }
    }
}
