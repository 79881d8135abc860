//! `kvorum up`: a whole cluster on this machine, every node a process of its own.
//!
//! The nodes are ordinary `kvorum node` processes, made a cluster by an ordinary `kvorum ctl init`:
//! nothing works here that would not work on three machines. They stop when this process does, however
//! that ends: each holds the other end of a pipe as its standard input.

mod certificates;
mod commands;
mod founding;
mod protection;
mod readiness;
mod router;

use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use clap::Args;
use kvorum_base::words::counted;
use kvorum_secret::without_credentials;
use kvorum_server::addresses::known_nodes;
use kvorum_server::config::{
    HTTP_PORT_OFFSET, Interval, NodeOptions, PEER_PORT_OFFSET, REDIS_PORT_OFFSET,
    REPLICA_PORT_OFFSET, SENTINEL_NAME, SENTINEL_PORT_OFFSET,
};
use kvorum_server::control::client::get;
use kvorum_server::control::health::START_COMMANDS;
use kvorum_server::control::status::ProcessStatus;
use kvorum_server::disk::make_dir;
use kvorum_server::identity::{Manifest, Plan, Shape, split_address};
use kvorum_server::secrets::SECRET_FILE;
use tokio::signal::unix::{SignalKind, signal};

use self::certificates::Certificates;
use self::commands::{command_line, process_of};
use self::founding::FoundingSecret;
use self::readiness::Ready;
use self::router::RouterProcess;
use crate::ctl::init::make_cluster;
use crate::ctl::ranges::{self, Keys};
use crate::ctl::summary::one_redis_line;
use crate::ctl::survey::Survey;
use crate::shards::{Shards, shape};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a primary; loading a large directory is slow.
const READY_TIMEOUT: Duration = Duration::from_secs(600);
/// After this time, `up` prints what the cluster is waiting for.
const SILENT_TIMEOUT: Duration = Duration::from_secs(10);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the router may take to end before it is killed: a little more than a request's deadline.
const ROUTER_STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);
const RESTART_PAUSE: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(crate) struct Options {
    /// Number of nodes; each node is a separate process
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=49))]
    nodes: u16,
    /// Number of shards of a new cluster, or `auto` to start with one and add more as load or data grows
    /// [default: auto]
    #[arg(long, value_name = "N")]
    shards: Option<Shards>,
    /// Number of replicas of each shard, each on a different node [default: 3, or the number of
    /// nodes if that is smaller]
    #[arg(long, value_name = "N")]
    replicas: Option<u16>,
    /// How database 0 spreads its keys over the shards [default: hashed, or an existing cluster's setting]
    #[arg(long, value_name = "HOW")]
    keys: Option<Keys>,
    /// Base directory. Node i keeps its data in DIR/node-<i> and logs to DIR/node-<i>.log
    #[arg(long, value_name = "DIR", default_value = "./kvorum-data")]
    dir: PathBuf,
    /// Base port. Node i (from 1) serves cluster clients on PORT + i, replica reads on PORT + 50 + i, the
    /// other nodes on PORT + 100 + i, the whole cluster as a single Redis on PORT + 150 + i, and HTTP on
    /// PORT + 200 + i
    #[arg(long, value_name = "PORT", default_value_t = 7000)]
    port: u16,
    /// Port of a router, which presents the cluster as a single Redis server. The router serves
    /// HTTP on the next port. 0 starts no router
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = 7379,
        value_parser = clap::value_parser!(u16).range(0..=65534)
    )]
    router_port: u16,
    /// Open a Sentinel port for node i on PORT + 250 + i, with the master name mymaster
    #[arg(long)]
    sentinel: bool,
    /// Restart a node or the router when its process dies
    #[arg(long)]
    supervise: bool,
    /// Encrypt all connections, with certificates that the command creates in DIR/tls
    #[arg(long)]
    tls: bool,
    /// Password that clients must send. Repeat it at every start. Prefer the variable, since other users can
    /// see a process's flags
    #[arg(long, env = "KVORUM_PASSWORD", value_name = "TEXT")]
    password: Option<String>,
    /// Number of cores that each node, and the router, may keep busy [default: the cores of this
    /// process, divided by the number of nodes]
    #[arg(long, env = "KVORUM_THREADS", value_name = "N")]
    threads: Option<u16>,
    /// Write a backup every hour to this folder, or to s3://BUCKET/FOLDER [default: as at the last
    /// start]
    #[arg(long, env = "KVORUM_BACKUP_TO", value_name = "FOLDER|URL")]
    backup_to: Option<String>,
    /// Also keep a journal of all changes beside the backups, written at this interval, such as 1s
    /// [default: as at the last start]
    #[arg(long, env = "KVORUM_JOURNAL_EVERY", value_name = "TIME")]
    journal_every: Option<Interval>,
    /// Do not enable a new version's features until `kvorum ctl upgrade finish`, so that the old version can
    /// still run this cluster
    #[arg(long, env = "KVORUM_HOLD_UPGRADE")]
    hold_upgrade: bool,
    /// Extra arguments for each node
    #[arg(skip)]
    node_arguments: Vec<String>,
    /// The binary that the nodes run, if not this one
    #[arg(skip)]
    program: Option<PathBuf>,
    /// Print nothing
    #[arg(skip)]
    quiet: bool,
}

impl Options {
    /// Returns the options for a benchmark's cluster: one thread per node, and no router.
    pub(crate) fn measured(
        nodes: u16,
        shards: u16,
        dir: PathBuf,
        port: u16,
        program: Option<PathBuf>,
        node_arguments: Vec<String>,
    ) -> Self {
        Self {
            nodes,
            shards: Some(Shards::Count(shards)),
            replicas: None,
            keys: None,
            dir,
            port,
            router_port: 0,
            sentinel: false,
            supervise: false,
            tls: false,
            password: None,
            threads: Some(1),
            backup_to: None,
            journal_every: None,
            hold_upgrade: false,
            node_arguments,
            program,
            quiet: true,
        }
    }

    fn certificates(&self) -> Option<Certificates> {
        self.tls.then(|| Certificates::of(&self.dir))
    }

    /// Returns the TLS flags for the nodes and the router.
    fn tls_arguments(&self) -> Vec<String> {
        (self.certificates()).map_or(Vec::new(), |certificates| certificates.arguments())
    }

    /// Returns a node's flags, other than its directory and its address.
    fn arguments_of(&self, number: u16) -> Vec<String> {
        let mut arguments = vec!["--nodes-here".to_owned(), self.nodes.to_string()];
        let redis_port = self.port + number + REDIS_PORT_OFFSET;
        if [self.router_port, self.router_port + 1].contains(&redis_port) {
            arguments.push("--redis-listen=off".to_owned());
        }
        if self.sentinel {
            arguments.push(format!("--sentinel-name={SENTINEL_NAME}"));
        }
        arguments.extend(self.threads.map(|threads| format!("--threads={threads}")));
        arguments.extend(
            self.backup_to
                .iter()
                .map(|place| format!("--backup-to={place}")),
        );
        let journal_ms = self.journal_every.map(|every| every.0.as_millis());
        arguments.extend(journal_ms.map(|ms| format!("--journal-every={ms}ms")));
        arguments.extend(self.hold_upgrade.then(|| "--hold-upgrade".to_owned()));
        arguments.extend(self.tls_arguments());
        arguments.extend_from_slice(&self.node_arguments);
        arguments
    }

    fn join_of(&self, number: u16) -> Option<String> {
        let others = (1..=self.nodes).filter(|other| *other != number);
        let http =
            others.map(|other| format!("127.0.0.1:{}", self.port + other + HTTP_PORT_OFFSET));
        (self.nodes > 1).then(|| format!("--join={}", Vec::from_iter(http).join(",")))
    }

    fn shape(&self) -> Shape {
        shape(self.shards, self.replicas, self.nodes)
    }

    /// Returns an error text if these options contradict the plan with which the cluster was created.
    fn contradicts(&self, plan: &Plan) -> Option<String> {
        let shards = if plan.grows {
            "a growing number of shards".to_owned()
        } else {
            counted(plan.shards.len(), "shards")
        };
        let replicas = plan.shards.first().map_or(0, |shard| shard.replicas.len());
        if self.shards.is_some_and(|asked| asked != Shards::of(plan)) {
            return Some(format!("{shards}: start it without --shards"));
        }
        let other = |asked: u16| usize::from(asked) != replicas;
        (self.replicas.is_some_and(other))
            .then(|| counted(replicas, "replicas") + " of each shard: start it without --replicas")
    }
}

struct Node {
    number: u16,
    port: u16,
    dir: PathBuf,
    more_arguments: Vec<String>,
    /// The flag with which the node joins the others if its directory is lost.
    join: Option<String>,
    child: Option<Child>,
    restart_at: Option<Instant>,
}

pub(crate) fn run(mut options: Options) -> Result<(), String> {
    check(&options)?;
    options.password = options.password.filter(|password| !password.is_empty());
    protection::keep(&mut options)?;
    crate::runtime()?.block_on(async {
        let mut cluster = Cluster::new(options)?;
        let result = tokio::select! {
            result = cluster.live() => result,
            () = stop_requested() => Ok(()),
        };
        cluster.stop().await;
        result
    })
}

async fn stop_requested() {
    let (Ok(mut terminate), Ok(mut interrupt), Ok(mut hang_up)) = (
        signal(SignalKind::terminate()),
        signal(SignalKind::interrupt()),
        signal(SignalKind::hangup()),
    ) else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        _ = hang_up.recv() => {}
    }
}

/// Validates the options and the directories before any process is started.
pub(crate) fn check(options: &Options) -> Result<(), String> {
    options.shape().check(usize::from(options.nodes))?;
    let offset = if options.sentinel {
        SENTINEL_PORT_OFFSET
    } else {
        HTTP_PORT_OFFSET
    };
    if options.port.checked_add(offset + options.nodes).is_none() {
        return Err(format!(
            "--port {} is too large: the cluster uses ports up to --port + {offset} + --nodes",
            options.port
        ));
    }
    let mut is_made = false;
    for number in 1..=options.nodes + 1 {
        let dir = node_dir(&options.dir, number);
        if number > options.nodes {
            // A directory beyond `--nodes` is an error, unless an earlier node's manifest shows that the
            // cluster was created with `--nodes` nodes. Then the extra node simply joined later.
            if !is_made && dir.join(kvorum_server::identity::MANIFEST_FILE).exists() {
                return Err(format!(
                    "{} holds a cluster of more than {}: start it with its own --nodes",
                    options.dir.display(),
                    counted(options.nodes, "nodes")
                ));
            }
            continue;
        }
        if !dir.exists() {
            continue;
        }
        let manifest = Manifest::load(&dir)?;
        let Some(manifest) = manifest else { continue };
        is_made = true;
        let made_with = manifest.plan.members.len();
        // The plan of a node that has replaced another also lists the nodes that joined later.
        if manifest.node == u64::from(number) && made_with != usize::from(options.nodes) {
            return Err(format!(
                "{} holds a cluster of {}: start it with --nodes {made_with}",
                options.dir.display(),
                counted(made_with, "nodes")
            ));
        }
        if let Some(text) = options.contradicts(&manifest.plan) {
            return Err(format!(
                "{} holds a cluster with {text}",
                options.dir.display()
            ));
        }
        let client = known_nodes(&dir, &manifest)?
            .remove(&manifest.node)
            .map(|known| known.client);
        let now = format!("127.0.0.1:{}", options.port + number);
        if client.as_deref() != Some(&now) {
            return Err(format!(
                "{} was made with another --port: its node {number} is at {}, and would be at {now}",
                options.dir.display(),
                client.unwrap_or_default()
            ));
        }
    }
    Ok(())
}

/// Applies `--keys` to database 0: shards it by key range, or checks that it is sharded by hash.
fn spread_keys(keys: Keys, http: &[String]) -> Result<(), String> {
    let is_ordered = ranges::of(&Survey::take(http), 0).next().is_some();
    match (keys, is_ordered) {
        (Keys::Hashed, true) => {
            Err("database 0 of this cluster is ordered: start it without --keys".to_owned())
        }
        (Keys::Ordered, false) => ranges::order(http, 0)
            .map_err(|why| format!("{why}. Start without --keys, or with another --dir")),
        _ => Ok(()),
    }
}

/// Returns the nodes' credentials and configuration file, which they find through their environment.
fn inherited_options(options: &Options) -> Result<NodeOptions, String> {
    let file = |name| std::env::var_os(name).map(PathBuf::from);
    let options = NodeOptions {
        config: file("KVORUM_CONFIG"),
        password: options.password.clone(),
        aclfile: file("KVORUM_ACLFILE"),
        secret_file: file("KVORUM_SECRET_FILE"),
        ..NodeOptions::default()
    };
    options.with_file()
}

fn node_dir(dir: &Path, number: u16) -> PathBuf {
    dir.join(format!("node-{number}"))
}

/// All processes of `kvorum up`: the nodes and the router.
pub(crate) struct Cluster {
    options: Options,
    program: PathBuf,
    nodes: Vec<Node>,
    router: Option<RouterProcess>,
}

impl Cluster {
    /// Prepares the processes, without starting them.
    pub(crate) fn new(options: Options) -> Result<Self, String> {
        let program = options.program.clone();
        let program = program
            .map_or_else(std::env::current_exe, Ok)
            .map_err(|error| {
                format!("cannot find the kvorum executable to start the nodes: {error}")
            })?;
        make_dir(&options.dir)
            .map_err(|error| format!("cannot make {}: {error}", options.dir.display()))?;
        if let Some(certificates) = options.certificates() {
            certificates.prepare()?;
        }
        let nodes: Vec<Node> = (1..=options.nodes)
            .map(|number| Node {
                number,
                port: options.port + number,
                dir: node_dir(&options.dir, number),
                more_arguments: options.arguments_of(number),
                join: options.join_of(number),
                child: None,
                restart_at: None,
            })
            .collect();
        let threads = kvorum_server::threads::settle(options.threads, options.nodes.into())?;
        let flags = [
            options.tls_arguments(),
            vec![format!("--threads={threads}")],
        ]
        .concat();
        let ports: Vec<u16> = nodes.iter().map(|node| node.port).collect();
        let port = Some(options.router_port).filter(|port| *port > 0);
        Ok(Self {
            router: port.map(|port| RouterProcess::new(port, &ports, &options.dir, flags)),
            options,
            program,
            nodes,
        })
    }

    /// Starts all processes, and supervises them until an error occurs.
    async fn live(&mut self) -> Result<(), String> {
        let Ready {
            http,
            client,
            notes,
        } = self.begin().await?;
        for note in notes {
            println!("{note}");
        }
        let statuses: Vec<_> = self.nodes.iter().filter_map(Node::status).collect();
        if let Some(line) = one_redis_line(statuses.iter()) {
            println!("{line}");
        }
        if self.options.sentinel {
            let address = |node: &Node| format!("127.0.0.1:{}", node.port + SENTINEL_PORT_OFFSET);
            let all: Vec<_> = self.nodes.iter().map(address).collect();
            println!(
                "Sentinel, for the master name {SENTINEL_NAME}: {}",
                all.join(", ")
            );
        }
        protection::record(&self.options)?;
        println!("ready");
        let mut client = match self.options.router_port {
            0 => format!("redis-cli -c -p {}", split_address(&client)?.1),
            port => format!("redis-cli -p {port}"),
        };
        let (mut status, mut scheme) = (format!("kvorum ctl status --cluster {http}"), "http");
        if let Some(certificates) = self.options.certificates() {
            client += &format!(" --tls --cacert {}", certificates.authority());
            status += &format!(" --tls-ca {}", certificates.authority());
            scheme = "https";
        }
        if self.options.password.is_some() {
            client += " --askpass";
        }
        println!("{client}   connects to the cluster; {status}   shows its state");
        println!("dashboard   {scheme}://{http}/");
        loop {
            tokio::time::sleep(POLL).await;
            self.check_nodes()?;
        }
    }

    /// Starts all processes, and returns when the cluster serves clients.
    pub(crate) async fn begin(&mut self) -> Result<Ready, String> {
        let dirs: Vec<PathBuf> = self.nodes.iter().map(|node| node.dir.clone()).collect();
        let founding = FoundingSecret::write(&self.options, &dirs)?;
        for place in 0..self.nodes.len() {
            self.start(place, founding.as_ref())?;
        }
        self.wait_for_answers().await?;
        let http: Vec<String> = self.nodes.iter().map(Node::http).collect();
        // This blocks, but briefly: the nodes are local and answer immediately.
        let secret = founding.as_ref().map(|founding| &founding.secret);
        make_cluster(&http, self.options.shape(), secret)?;
        drop(founding);
        if let Some(router) = &mut self.router {
            router.copy_secret(self.nodes.iter().map(|node| &*node.dir))?;
            router.start(&self.program, &self.options)?;
        }
        let ready = self.wait_until_ready(&http).await?;
        if let Some(keys) = self.options.keys {
            let spread = tokio::task::spawn_blocking(move || spread_keys(keys, &http)).await;
            spread.map_err(|error| error.to_string())??;
        }
        Ok(ready)
    }

    /// Returns the process id, the client address and the HTTP address of each running node.
    pub(crate) fn running(&self) -> Vec<(u32, String, String)> {
        let nodes = self.nodes.iter();
        let running = nodes.filter_map(|node| {
            let client = format!("127.0.0.1:{}", node.port);
            Some((node.child.as_ref()?.id(), client, node.http()))
        });
        running.collect()
    }

    /// Returns the value of [`START_COMMANDS`], with which the dashboard says how to start a dead process.
    fn start_commands(&self) -> String {
        let nodes = self
            .nodes
            .iter()
            .map(|node| (node.http(), node.arguments()));
        let router = self
            .router
            .iter()
            .map(|router| (router.http(), router.arguments()));
        let commands = nodes.chain(router).map(|(http, arguments)| {
            let line = command_line(&self.program, &self.options, arguments);
            (http, without_credentials(&line))
        });
        serde_json::Value::from_iter(commands).to_string()
    }

    fn say(&self, text: &str) {
        if !self.options.quiet {
            println!("{text}");
        }
    }

    fn start(&mut self, place: usize, founding: Option<&FoundingSecret>) -> Result<(), String> {
        let start_commands = self.start_commands();
        let node = &mut self.nodes[place];
        let log = format!("node-{}.log", node.number);
        // The nodes of a new cluster would only ask each other in vain.
        let mut arguments = node.arguments();
        let is_new = founding.is_some_and(|founding| founding.is_first);
        arguments.retain(|word| !is_new || Some(word) != node.join.as_ref());
        let child = process_of(&self.program, &self.options, &log)?
            .env(START_COMMANDS, start_commands)
            .args(arguments)
            .envs(founding.map(|founding| ("KVORUM_SECRET_FILE", &founding.file)))
            .arg("--stop-with-stdin")
            .spawn()
            .map_err(|error| format!("cannot start node {}: {error}", node.number))?;
        let line = format!(
            "node {}  pid {}  clients 127.0.0.1:{}  replica reads :{}  peers :{}  http :{}",
            node.number,
            child.id(),
            node.port,
            node.port + REPLICA_PORT_OFFSET,
            node.port + PEER_PORT_OFFSET,
            node.port + HTTP_PORT_OFFSET,
        );
        node.child = Some(child);
        node.restart_at = None;
        self.say(&line);
        Ok(())
    }

    async fn wait_for_answers(&mut self) -> Result<(), String> {
        let begin = Instant::now();
        for place in 0..self.nodes.len() {
            // `status` ignores answers from any leftover process on the same ports that is not our child.
            while self.nodes[place].status().is_none() {
                if begin.elapsed() > ANSWER_TIMEOUT {
                    return Err(format!("node {} does not answer", self.nodes[place].number));
                }
                self.nobody_may_end()?;
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    async fn wait_until_ready(&mut self, http: &[String]) -> Result<Ready, String> {
        let begin = Instant::now();
        let mut said = String::new();
        loop {
            let router = self.router.as_ref().map_or(Ok(()), RouterProcess::ready);
            let reason = match (readiness::check(http), router) {
                (Ok(ready), Ok(())) => return Ok(ready),
                (Ok(_), Err(reason)) => format!("the router is not ready: {reason}"),
                (Err(reason), _) => reason,
            };
            if begin.elapsed() > READY_TIMEOUT {
                return Err(reason);
            }
            if begin.elapsed() > SILENT_TIMEOUT && reason != said {
                self.say(&format!("waiting: {reason}"));
                said = reason;
            }
            self.nobody_may_end()?;
            tokio::time::sleep(POLL).await;
        }
    }

    /// Fails if a process has exited, which during the cluster's start is an error to report.
    fn nobody_may_end(&mut self) -> Result<(), String> {
        let ended = self.nodes.iter_mut().find_map(|node| {
            let status = node.ended()?;
            Some((
                format!("node {}", node.number),
                format!("node-{}.log", node.number),
                status,
            ))
        });
        let router = || {
            let status = self.router.as_mut()?.ended()?;
            Some(("the router".to_owned(), "router.log".to_owned(), status))
        };
        let Some((name, log, status)) = ended.or_else(router) else {
            return Ok(());
        };
        let log = self.options.dir.join(log);
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        let last = text.lines().last().unwrap_or_default();
        Err(format!(
            "{name} ended ({status}): {last}\n(see {})",
            log.display()
        ))
    }

    /// Detects nodes that have died, and restarts them with `--supervise`.
    fn check_nodes(&mut self) -> Result<(), String> {
        for place in 0..self.nodes.len() {
            let node = &mut self.nodes[place];
            if let Some(status) = node.ended() {
                println!("node {} ended ({status})", node.number);
                if self.options.supervise {
                    node.restart_at = Some(Instant::now() + RESTART_PAUSE);
                } else {
                    let line = command_line(&self.program, &self.options, node.arguments());
                    println!("start it again with: {line}");
                }
            }
            if self.nodes[place]
                .restart_at
                .is_some_and(|at| at <= Instant::now())
            {
                self.start(place, None)?;
            }
        }
        self.check_router()
    }

    fn check_router(&mut self) -> Result<(), String> {
        let Some(router) = &mut self.router else {
            return Ok(());
        };
        if self
            .nodes
            .iter()
            .any(|node| node.dir.join(SECRET_FILE).exists())
        {
            // Copy the nodes' secret to the router, in case it was rotated. A failure is retried later.
            let running = self.nodes.iter().filter(|node| node.child.is_some());
            let _ = router.copy_secret(running.map(|node| &*node.dir));
        }
        if let Some(status) = router.ended() {
            println!("router ended ({status})");
            if self.options.supervise {
                router.restart_at = Some(Instant::now() + RESTART_PAUSE);
            } else {
                let line = command_line(&self.program, &self.options, router.arguments());
                println!("start it again with: {line}");
            }
        }
        if router.restart_at.is_some_and(|at| at <= Instant::now()) {
            router.start(&self.program, &self.options)?;
        }
        Ok(())
    }

    /// Stops the processes by closing their standard input, which acts as a SIGTERM, and waits for them. The
    /// router goes first, since the nodes must still answer its requests in flight.
    pub(crate) async fn stop(&mut self) {
        self.say("stopping");
        if let Some(router) = &mut self.router {
            router.request_stop();
            let begin = Instant::now();
            while router.is_running() {
                if begin.elapsed() > ROUTER_STOP_TIMEOUT {
                    router.kill();
                }
                tokio::time::sleep(POLL).await;
            }
        }
        for node in &mut self.nodes {
            if let Some(child) = &mut node.child {
                drop(child.stdin.take());
            }
        }
        let begin = Instant::now();
        while self.nodes.iter_mut().any(Node::is_running) {
            if begin.elapsed() > STOP_TIMEOUT {
                for child in self.nodes.iter_mut().filter_map(|node| node.child.as_mut()) {
                    let _ = child.kill();
                }
            }
            tokio::time::sleep(POLL).await;
        }
        self.say("stopped");
    }
}

impl Node {
    fn http(&self) -> String {
        format!("127.0.0.1:{}", self.port + HTTP_PORT_OFFSET)
    }

    /// Fetches the node's status, if our own child process answers on its port.
    fn status(&self) -> Option<ProcessStatus> {
        let pid = self.child.as_ref().map(Child::id);
        let status = get::<ProcessStatus>(&self.http(), "/api/v1/status");
        status.ok().filter(|status| Some(status.pid) == pid)
    }

    /// Returns the arguments with which a user could start this node by hand.
    fn arguments(&self) -> Vec<String> {
        let dir = std::path::absolute(&self.dir).unwrap_or_else(|_| self.dir.clone());
        let (dir, listen) = (
            dir.display().to_string(),
            format!("127.0.0.1:{}", self.port),
        );
        let own = ["node", "--dir", &dir, "--listen", &listen].map(str::to_owned);
        [&own[..], self.join.as_slice(), &self.more_arguments].concat()
    }

    /// Returns the exit status if the process has ended, but only once.
    fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        self.child = None;
        Some(status)
    }

    fn is_running(&mut self) -> bool {
        self.ended();
        self.child.is_some()
    }
}
