//! The process of a node: what `kvorum node` does, from its settings to its exit.
//!
//! A start makes its checks in this order: settings, directory lock, ports, identity, recovery. Nothing is
//! written before all checks have passed that could reveal a conflicting process. A new node then waits,
//! reachable by HTTP only, until `kvorum ctl init` makes it part of a cluster.

mod protection;
mod redis_port;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use kvorum_base::{NodeId, containment};
use kvorum_front::SentinelConfig;
use kvorum_node::Node;
use kvorum_secret::Secret;
use kvorum_tls::Tls;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Notify;

use crate::addresses::known_nodes;
use crate::allocator::Allocator;
use crate::config::{
    Advertised, LogFormat, LogLevel, NodeOptions, RedisListen, Settings, warn_of_placeholder,
};
use crate::control::backups::{self, Backups};
use crate::control::http::jobs::ReadJobs;
use crate::control::journal::{self, Journal};
use crate::control::membership::copies::check_not_stale;
use crate::control::membership::marker::Record;
use crate::control::membership::{floor, join, replace};
use crate::control::standby::{self, Standby};
use crate::control::status::NodeStatus;
use crate::control::{ControlState, http, lock};
use crate::crashes::notes;
use crate::credentials;
use crate::disk::bulk::SNAPSHOT_DIR;
use crate::disk::faults::Faults;
use crate::disk::presence::Presence;
use crate::disk::segments::SegmentFiles;
use crate::disk::{Disk, DiskOptions, startup};
use crate::event_loop::{End, Parts, run};
use crate::identity::{KeptManifest, MANIFEST_FILE, Manifest, State, split_address};
use crate::lock::{DirectoryLock, LOCK_FILE};
use crate::logs::Logs;
use crate::mail::Mailbox;
use crate::peers::dial::PeerAddress;
use crate::peers::handshake::Identity;
use crate::secrets::Secrets;
use crate::sockets::accept::{Bound, bind};
use crate::sockets::access::Access;

/// The file descriptors reserved for other uses than clients: log files, links, listeners, HTTP.
pub(crate) const DESCRIPTORS_BESIDE_CLIENTS: u64 = 256;

/// Runs a node until it exits. `warnings` are written to the log at startup. `jobs` creates the callback that
/// reads MapReduce jobs for the node's HTTP pages.
pub fn run_node(
    options: NodeOptions,
    warnings: &[String],
    jobs: impl FnOnce(&Settings) -> Arc<ReadJobs>,
) -> ExitCode {
    let settings = match options.settle() {
        Ok(settings) => settings,
        Err(error) => return refuse(&error),
    };
    crate::allocator::choose_page_size(settings.nodes_here);
    run_logged(settings.log_level, settings.log_format, |logs| {
        warn_of_settings(warnings, settings.password.as_deref());
        let jobs = jobs(&settings);
        match start(settings, logs, jobs)? {
            End::Shutdown => Ok(()),
            End::Broken(text) => {
                tracing::error!("{text}");
                Err(text)
            }
        }
    })
}

/// Sets up logging for a node or a router, runs `process`, and reports how it ended.
pub(crate) fn run_logged(
    level: LogLevel,
    format: LogFormat,
    process: impl FnOnce(&Logs) -> Result<(), String>,
) -> ExitCode {
    die_of_panics();
    let logs = match Logs::start(level, format) {
        Ok(logs) => logs,
        Err(error) => return refuse(&format!("cannot start a thread: {error}")),
    };
    let end = process(&logs).inspect(|()| tracing::info!("stopped"));
    logs.flush();
    end.map_or_else(|error| refuse(&error), |()| ExitCode::SUCCESS)
}

/// Makes a panic in any thread or task abort the process. If the runtime caught it, the node would go on
/// voting and acknowledging with a half-updated state.
///
/// The exception is work that runs [contained](containment). Its panic is logged, and becomes a fault.
fn die_of_panics() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !containment::is_inside() {
            notes::note_panic();
            report(panic);
            std::process::abort();
        }
        // Only the location goes into the status, which needs no login: the message may quote user data.
        let location = panic
            .location()
            .map(ToString::to_string)
            .unwrap_or_default();
        let message = panic.payload_as_str().unwrap_or_default();
        tracing::error!("a bug has failed one request, index or backup: {message} ({location})");
        FIRST_CONTAINED_PANIC.get_or_init(|| location);
    }));
    containment::enable();
}

/// The source location of the first panic that this process has survived.
pub(crate) static FIRST_CONTAINED_PANIC: OnceLock<String> = OnceLock::new();

/// Logs warnings about settings that are doubtful, but do not prevent the start.
pub(crate) fn warn_of_settings(warnings: &[String], password: Option<&str>) {
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    warn_of_placeholder(password);
}

/// Applies the TLS settings to all connections of this process, and logs each reload of their files.
pub(crate) fn install_tls(tls: &Tls) -> Result<(), String> {
    tls.clone().install(|news| match news {
        Ok(text) => tracing::info!("{text}"),
        Err(text) => tracing::error!("{text}"),
    })
}

pub(crate) fn refuse(text: &str) -> ExitCode {
    eprintln!("kvorum: {}", kvorum_secret::without_credentials(text));
    ExitCode::FAILURE
}

fn start(mut settings: Settings, logs: &Logs, jobs: Arc<ReadJobs>) -> Result<End, String> {
    install_tls(&settings.tls)?;
    let _lock = DirectoryLock::take(&settings.dir)?;
    let ports = Ports::bind(&settings)?;
    let http_port = bind(settings.http, "http")?;
    let replacing = Record::resume(&settings.dir)?;
    if let Some(record) = &replacing {
        settings.secret = Secret::from_hex(&record.secret);
    }
    let manifest = Manifest::load(&settings.dir)?;
    check_secret(&settings, manifest.as_ref())?;
    protection::close_directory(&settings.dir)?;
    if let Some(password) = &settings.password {
        // A new node queries other nodes before it has the secret, so it logs in with the password.
        credentials::set_login("default", password);
    }
    let access = settings.access()?;
    protection::check_password(&settings, &access.users)?;
    credentials::set_users(Arc::clone(&access.users));
    match &manifest {
        Some(manifest) => {
            join::check_cluster(&settings, manifest)?;
            floor::check_directory(&settings, manifest)?;
        }
        None if replacing.is_some() => {}
        None => warn_of_foreign_files(&settings.dir),
    }
    let clients_max = raise_descriptors(settings.max_clients);

    let (shared, starts) = ControlState::new(settings, manifest.clone());
    lock(&shared.replacement).joining = replacing;
    shared.load_moved()?;
    http::start(shared.clone(), http_port, logs.clone(), jobs)
        .map_err(|error| format!("cannot start the HTTP interface: {error}"))?;
    seek_cluster(&shared, manifest.as_ref())?;
    // Wait until this node is a member of a cluster. `shared` holds the sender, so the channel stays open.
    let member = starts
        .recv()
        .map_err(|_| "the control thread has ended".to_owned())?;
    if manifest.as_ref() != Some(&member) {
        // A new node learns its cluster's secret only when it joins, which it has just done.
        credentials::set_secrets(Secrets::load(&shared.dir, &member)?);
    }
    protection::record_password(&shared.settings);
    shared.watch_for_damage(&member)?;
    backups::start(&shared)?;
    journal::start(&shared)?;
    standby::start(&shared)?;
    let end = run_event_loop(&shared, &member, ports, clients_max, access);
    notes::remove(&shared.dir);
    if end == Ok(End::Shutdown) && shared.starts_anew() {
        logs.flush();
        return Err(replace::start_anew());
    }
    end
}

/// Joins a cluster, finishes an interrupted join, or says what a new node waits for.
fn seek_cluster(shared: &ControlState, manifest: Option<&Manifest>) -> Result<(), String> {
    let dir = shared.dir.display();
    match manifest {
        None if shared.joins() => shared.join()?,
        None => tracing::info!("{dir} is a new node: {}", join::NEW_NODE),
        Some(manifest) if shared.was_taken_in(manifest) => {
            shared.finish_joining(manifest.plan.cluster)?;
        }
        Some(manifest) if manifest.state == State::Prepared => {
            tracing::info!("{dir} is a new node: run the same `kvorum ctl init` again");
        }
        Some(_) => {}
    }
    // A replacement ends with the new node's manifest.
    Record::resume(&shared.dir).map(drop)
}

/// The event loop's sockets, bound but not yet listening.
struct Ports {
    clients: Bound,
    replicas: Bound,
    peers: Bound,
    /// The port that serves the whole cluster as a single Redis, if the operator chose its address.
    redis: Option<Bound>,
    sentinel: Option<Bound>,
}

impl Ports {
    fn bind(settings: &Settings) -> Result<Self, String> {
        let redis = settings.redis_listen.chosen();
        Ok(Self {
            clients: bind(settings.listen, "listen")?,
            replicas: bind(settings.replica_listen, "replica-listen")?,
            peers: bind(settings.peer_listen, "peer-listen")?,
            redis: redis.map(|at| bind(at, "redis-listen")).transpose()?,
            sentinel: settings
                .sentinel_listen()
                .map(|at| bind(at, "sentinel-listen"))
                .transpose()?,
        })
    }
}

/// Installs the cluster's secret, and checks `--secret-file` against the data directory. Without a secret,
/// refuses to listen beyond loopback: only the secret keeps strangers from posing as peers.
fn check_secret(settings: &Settings, manifest: Option<&Manifest>) -> Result<(), String> {
    let own = manifest
        .map(|manifest| Secrets::load(&settings.dir, manifest))
        .transpose()?;
    let given = settings
        .secret
        .clone()
        .map(|secret| Secrets::new(secret, None));
    own.clone()
        .or(given)
        .into_iter()
        .for_each(credentials::set_secrets);
    match (&settings.secret, manifest.zip(own)) {
        (Some(given), Some((_, own))) if own.has_ended(given) => {
            tracing::warn!(
                "--secret-file holds a retired secret: put the cluster's current secret in the file"
            );
            Ok(())
        }
        (Some(given), Some((manifest, own))) if own.accepted().all(|secret| secret != given) => {
            Err(format!(
                "--secret-file is not the secret of this directory's cluster {}. Give the right \
                 file, or leave out the flag to use the secret in the directory. If this node has \
                 missed a change of the secret, start it without the flag, then run `kvorum ctl \
                 secret change` again",
                manifest.plan.cluster_name()
            ))
        }
        (None, None) if settings.beyond_loopback() => Err(format!(
            "refusing to listen on {} and {} (--peer-listen, --http) without a secret: any client \
             that reaches these ports could add this node to its own cluster. Give all nodes the \
             same --secret-file (make one: umask 077; openssl rand -hex 32), or listen on 127.0.0.1",
            settings.peer_listen, settings.http
        )),
        _ => Ok(()),
    }
}

/// Warns if a new node's directory has unrelated files, since it is probably the wrong directory. The node
/// starts anyway, since it touches none of them. Files that every fresh volume has do not count.
fn warn_of_foreign_files(dir: &Path) {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let expected = [LOCK_FILE, MANIFEST_FILE, join::NUMBER_FILE, "lost+found"];
    let is_foreign = |name: &String| {
        !name.starts_with('.') && !expected.contains(&name.trim_end_matches(".tmp"))
    };
    if let Some(name) = names.find(is_foreign) {
        tracing::warn!(
            "{} holds other files, such as {name:?}, but no node. A new, empty node starts in this \
             directory and ignores those files. If you meant another directory, stop the node and \
             change --dir",
            dir.display()
        );
    }
}

/// Raises the limit on file descriptors for `clients` connections, as far as the system allows. Returns the
/// number of clients that fit.
pub fn raise_descriptors(clients: u32) -> u32 {
    let wanted = u64::from(clients) + DESCRIPTORS_BESIDE_CLIENTS;
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < wanted) {
        let current = limit.maximum.map_or(wanted, |maximum| maximum.min(wanted));
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(current),
                ..limit
            },
        );
    }
    let now = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    if now >= wanted {
        return clients;
    }
    let room = now.saturating_sub(DESCRIPTORS_BESIDE_CLIENTS).max(1);
    tracing::warn!(
        "only {now} open files are allowed, so this process accepts {room} clients instead of \
         {clients}: raise ulimit -n"
    );
    u32::try_from(room).unwrap_or(clients)
}

fn run_event_loop(
    shared: &Arc<ControlState>,
    manifest: &Manifest,
    ports: Ports,
    max_clients: u32,
    access: Access,
) -> Result<End, String> {
    let settings = &shared.settings;
    let secrets = Secrets::clone(&credentials::secrets().expect("a member has a secret"));
    let nodes = known_nodes(&shared.dir, manifest)?;
    let others = shared.check_place(manifest, &nodes)?;
    let mail_wake = Arc::new(Notify::new());
    let (mailbox, mail) = Mailbox::new(mail_wake.clone());
    let (mut started, disk) = recover(shared, manifest, &secrets, &mailbox)?;
    check_not_stale(&started.node.status(), &others)?;
    started.node.front().take_catalog(&access.catalog);
    if let Some(users) = access.first_users {
        started.node.front().offer_users(users);
    }
    shared.begin_to_remember()?;
    shared.event_loop_runs(&mailbox);
    shared.announce_itself(manifest)?;
    let (publish_to, answer_to) = (shared.clone(), shared.clone());
    let redis = take_redis_port(shared, &nodes, ports.redis);
    if let Some((port, bound)) = settings.sentinel.as_ref().zip(ports.sentinel.as_ref()) {
        started
            .node
            .front()
            .open_sentinel(sentinel_config(shared, manifest, &port.name, bound)?);
    }
    let (to_node, presence) = (mailbox.clone(), Arc::clone(&disk.presence));
    let allocator = Allocator::start(settings.nodes_here, move |mail| to_node.send(mail))
        .map_err(|error| format!("cannot start a thread: {error}"))?;
    let parts = Parts {
        started,
        disk,
        mail,
        mailbox,
        mail_wake,
        available_bytes: crate::memory::of_process(settings.nodes_here),
        metrics: shared.metrics.clone(),
        clients: ports.clients,
        replicas: ports.replicas,
        redis,
        sentinel: ports.sentinel,
        peers: ports.peers,
        sockets: crate::sockets::Options {
            max_clients,
            threads: settings.threads,
            threads_on_demand: settings.threads_on_demand,
            aclfile: settings.aclfile.clone(),
        },
        identity: Identity {
            cluster: manifest.plan.outward_id(),
            node: NodeId(manifest.node),
            secrets,
        },
        members: peers_of(manifest, &nodes),
        publish: Box::new(move |node: &Node| {
            let status = node.status();
            allocator.follow(&status, node.compactions());
            publish(node, NodeStatus::from(&status), &presence, &publish_to);
        }),
        managed: Box::new(move |token, answer| answer_to.managed(token, answer)),
    };
    run(parts).map_err(|error| format!("cannot start the node's event loop: {error}"))
}

/// Publishes the node's status, with the parts on backups, standby and missing files filled in.
fn publish(node: &Node, status: NodeStatus, presence: &Presence, shared: &ControlState) {
    standby::observe(node.catalog(), shared);
    let status = NodeStatus {
        backups: Backups::of(node.catalog(), shared),
        journal: Journal::of(node.catalog(), shared),
        standby: Standby::of(node.catalog(), shared),
        missing_file: presence.exchange(node.wal().snapshot_files()),
        closed: standby::closed_row(node.catalog()),
        ..status
    };
    shared.publish(status, node.cluster());
    shared.remember(node.catalog());
}

fn peers_of(manifest: &Manifest, nodes: &BTreeMap<u64, Advertised>) -> Vec<PeerAddress> {
    let others = nodes.iter().filter(|(node, _)| **node != manifest.node);
    others
        .map(|(node, addresses)| PeerAddress {
            node: NodeId(*node),
            address: addresses.peer.clone(),
        })
        .collect()
}

fn sentinel_config(
    shared: &ControlState,
    manifest: &Manifest,
    name: &str,
    bound: &Bound,
) -> Result<SentinelConfig, String> {
    let endpoint =
        |address: &str| split_address(address).map(|(host, port)| (host.to_owned(), port));
    let no_port = "the Sentinel port needs a one-Redis port: give --redis-listen a free address";
    Ok(SentinelConfig {
        name: name.to_owned(),
        node: NodeId(manifest.node),
        redis: endpoint(shared.redis.get().ok_or(no_port)?)?,
        sentinel: endpoint(&shared.settings.address_of(bound.address))?,
    })
}

/// Recovers the node's state from its data directory, and starts the disk threads.
fn recover(
    shared: &ControlState,
    manifest: &Manifest,
    secrets: &Secrets,
    mailbox: &Mailbox,
) -> Result<(startup::Started, Disk), String> {
    let settings = &shared.settings;
    let faults = Faults::from_env();
    let log = startup::log_options(manifest);
    let files = SegmentFiles::open(
        &settings.dir,
        0,
        u64::from(log.segment_bytes),
        faults.clone(),
    )
    .map_err(|error| format!("cannot open the log: {error}"))?;
    let snapshots = settings.dir.join(SNAPSHOT_DIR);
    let mut started = startup::start(settings, manifest, secrets, log, &files, &snapshots)?;
    *shared.crashes.blocking_lock() = std::mem::take(&mut started.crashes);
    let options = DiskOptions {
        sync: settings.sync,
        snapshot_bandwidth: settings.snapshot_bandwidth,
        faults,
        nodes_here: Some(settings.nodes_here),
    };
    let kept = KeptManifest::new(&settings.dir, manifest.clone());
    let disk = Disk::start(
        files,
        kept,
        &snapshots,
        options,
        shared.metrics.clone(),
        mailbox,
    )
    .map_err(|error| format!("cannot start the disk threads: {error}"))?;
    shared.manifest.get_or_init(|| disk.manifest());
    if let Some(late) = started.late.take() {
        late.start(mailbox.clone())
            .map_err(|error| format!("cannot start a thread: {error}"))?;
    }
    Ok((started, disk))
}

/// Binds the port that serves the cluster as a single Redis, if any, and records its address for the status.
fn take_redis_port(
    shared: &ControlState,
    nodes: &BTreeMap<u64, Advertised>,
    chosen: Option<Bound>,
) -> Option<Bound> {
    let settings = &shared.settings;
    let bound = if settings.redis_listen == RedisListen::Beside {
        let members: Vec<_> = nodes.values().cloned().collect();
        redis_port::take_default(settings, &members)?
    } else {
        chosen?
    };
    let _ = shared.redis.set(settings.address_of(bound.address));
    Some(bound)
}
