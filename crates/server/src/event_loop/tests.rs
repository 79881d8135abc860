//! Tests that count the loop's turns, reads and writes. The clients share the event loop's thread and write
//! while it is stopped, so the events of a turn do not depend on thread scheduling.

use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream as StdStream};

use kvorum_base::ConnId;
use kvorum_node::log::LogOptions;
use tokio::runtime::LocalRuntime;

use super::*;
use crate::config::{NodeOptions, SyncMode};
use crate::disk::bulk::SNAPSHOT_DIR;
use crate::disk::faults::Faults;
use crate::disk::segments::SegmentFiles;
use crate::disk::{DiskOptions, startup};
use crate::identity::{KeptManifest, Manifest, Plan, Shape};

use crate::metrics::front::SocketMetrics;
use crate::sockets::TICK;
use crate::sockets::accept::bind;
use crate::sockets::table::SocketId;
use crate::testing::TempDir;
use kvorum_secret::Secret;

const TIMEOUT: Duration = Duration::from_secs(20);
/// The first connection of an event loop.
const FIRST: SocketId = SocketId::Client(ConnId {
    index: 0,
    generation: 1,
});

struct Rig {
    runtime: LocalRuntime,
    event_loop: Rc<EventLoop>,
    address: SocketAddr,
    dir: TempDir,
}

/// The name of the file that says what goes wrong with the disk.
const FAULTS: &str = "faults";

fn rig(max_clients: u32) -> Rig {
    rig_in(TempDir::new("event-loop"), max_clients, 1, 1 << 20)
}

/// Runs a test without front threads, and with three.
fn with_any_threads(test: impl Fn(Rig)) {
    for threads in [1, 4] {
        test(rig_in(TempDir::new("event-loop"), 10, threads, 1 << 20));
    }
}

fn rig_in(dir: TempDir, max_clients: u32, threads: u16, segment_bytes: u32) -> Rig {
    let runtime = runtime().expect("a runtime");
    let mail_wake = Arc::new(Notify::new());
    let (mailbox, mail) = Mailbox::new(mail_wake.clone());
    let metrics = Arc::new(Metrics::default());
    let (settings, manifest) = lone_node(&dir);
    let log = LogOptions {
        salt: manifest.log_salt,
        ..LogOptions::small(segment_bytes)
    };
    let faults = Faults::with_file(dir.path().join(FAULTS));
    let files =
        SegmentFiles::open(dir.path(), 0, segment_bytes.into(), faults.clone()).expect("files");
    let snapshots = dir.path().join(SNAPSHOT_DIR);
    let secrets = crate::secrets::Secrets::new(manifest.secret(), None);
    let started = startup::start(&settings, &manifest, &secrets, log, &files, &snapshots);
    let options = DiskOptions {
        nodes_here: None,
        sync: SyncMode::Auto,
        snapshot_bandwidth: 1 << 30,
        faults,
    };
    let kept = KeptManifest::new(dir.path(), manifest.clone());
    let disk =
        Disk::start(files, kept, &snapshots, options, metrics.clone(), &mailbox).expect("a disk");
    let any = || bind(SocketAddr::from(([127, 0, 0, 1], 0)), "listen").expect("a port");
    let clients = any();
    let address = clients.address;
    let parts = Parts {
        started: started.expect("a core"),
        disk,
        mail,
        mailbox,
        mail_wake,
        available_bytes: u64::MAX,
        metrics,
        clients,
        replicas: any(),
        redis: None,
        sentinel: None,
        peers: any(),
        sockets: Options {
            max_clients,
            threads,
            threads_on_demand: false,
            aclfile: None,
        },
        identity: Identity {
            cluster: manifest.cluster(),
            node: NodeId(1),
            secrets,
        },
        members: Vec::new(),
        publish: Box::new(|_| {}),
        managed: Box::new(|_, _| ()),
    };
    let start = async { EventLoop::start(parts) };
    let event_loop = runtime.block_on(start).expect("an event loop");
    let driver = event_loop.clone();
    runtime.spawn_local(async move { driver.drive().await });
    Rig {
        runtime,
        event_loop,
        address,
        dir,
    }
}

impl Rig {
    /// Runs the event loop until `done` returns true.
    fn run_until(&self, what: &str, done: impl Fn(&SocketMetrics) -> bool) {
        let begin = Instant::now();
        while !done(&self.event_loop.metrics.sockets) {
            assert!(begin.elapsed() < TIMEOUT, "waited for: {what}");
            self.runtime.block_on(tokio::task::yield_now());
        }
    }

    fn connect(&self, count: usize) -> Vec<StdStream> {
        let clients: Vec<StdStream> = (0..count)
            .map(|_| StdStream::connect(self.address).expect("connected"))
            .collect();
        for client in &clients {
            client.set_read_timeout(Some(TIMEOUT)).expect("a time-out");
        }
        self.run_until("all accepted", |metrics| {
            metrics.clients_open.get() == count as u64
        });
        clients
    }
}

#[test]
fn one_turn_carries_what_all_clients_sent() {
    const CLIENTS: usize = 500;
    const ITERATIONS: u64 = 20;
    let rig = rig(10_000);
    let mut clients = rig.connect(CLIENTS);
    let metrics = rig.event_loop.metrics.sockets.clone();
    let (turns, reads) = (metrics.turns.get(), metrics.client_reads.get());
    for iteration in 1..=ITERATIONS {
        for client in &mut clients {
            client.write_all(b"PING\r\n").expect("sent");
        }
        let wanted = 7 * CLIENTS as u64 * iteration;
        rig.run_until("all answered", |metrics| {
            metrics.client_bytes_out.get() == wanted
        });
        for client in &mut clients {
            let mut reply = [0; 7];
            client.read_exact(&mut reply).expect("a reply");
            assert_eq!(&reply, b"+PONG\r\n");
        }
    }
    let requests = CLIENTS as u64 * ITERATIONS;
    let turns = metrics.turns.get() - turns;
    let reads = metrics.client_reads.get() - reads;
    assert_eq!(reads, requests, "one read delivers one small request");
    assert!(
        turns <= requests / 20,
        "{turns} turns for {requests} requests"
    );
}

#[test]
fn many_events_cause_no_empty_turn() {
    let rig = rig(10);
    let turns = || rig.event_loop.metrics.sockets.turns.get();
    let turns_for_three_events = |_| {
        let before = turns();
        (0..3).for_each(|_| rig.event_loop.wakeup.notify());
        rig.run_until("a turn", |_| turns() > before);
        turns() - before
    };
    rig.run_until("the driver waits", |_| turns() > 0);
    // Take the minimum of 20 tries: a disk report may cause an extra loop iteration now and then.
    assert_eq!((0..20).map(turns_for_three_events).min(), Some(1));
}

#[test]
fn a_pipeline_is_one_read_and_one_write() {
    with_any_threads(|rig| {
        let mut clients = rig.connect(1);
        let reads = rig.event_loop.metrics.sockets.client_reads.get();
        clients[0]
            .write_all(&b"PING\r\n".repeat(1000))
            .expect("sent");
        rig.run_until("answered", |metrics| metrics.client_bytes_out.get() == 7000);
        assert_eq!(rig.event_loop.metrics.sockets.client_reads.get() - reads, 1);
    });
}

/// A process that was stopped for a while must not live through all the ticks that it missed: it would
/// stand for election before it had read what its peers sent meanwhile.
#[test]
fn missed_ticks_are_one_tick() {
    let rig = rig(10);
    let uptime = || rig.event_loop.sockets().host.status().uptime_ms;
    rig.run_until("a tick", |_| uptime() > 0);
    let before = uptime();
    let turns = rig.event_loop.metrics.sockets.turns.get();
    std::thread::sleep(20 * TICK);
    rig.run_until("a turn", |metrics| metrics.turns.get() > turns);
    assert!(
        uptime() - before <= 2 * TICK.as_millis() as u64,
        "{} ms",
        uptime() - before
    );
}

/// One sync commits many entries, whose apply takes many loop iterations. Between those, sockets must be read
/// and timers must fire, or the silent primary would be deposed.
#[test]
fn a_long_apply_leaves_room_for_everything_else() {
    const SETS: usize = 14;
    const VALUE: usize = 1 << 20;
    let rig = rig_in(TempDir::new("event-loop"), 10, 1, 32 << 20);
    let mut clients = rig.connect(1);
    let mut client = clients.remove(0);
    client.write_all(b"SET a 1\r\n").expect("sent");
    rig.run_until("the first", |metrics| metrics.client_bytes_out.get() == 5);
    std::fs::write(rig.dir.path().join(FAULTS), "sync-hang").expect("written");
    let writer = std::thread::spawn(move || {
        let value = "v".repeat(VALUE);
        let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${VALUE}\r\n{value}\r\n");
        client
            .write_all(&set.as_bytes().repeat(SETS))
            .expect("sent");
        client
    });
    rig.run_until("all read", |metrics| {
        metrics.client_bytes_in.get() > (SETS * VALUE) as u64
    });
    let _client = writer.join().expect("written");
    std::fs::write(rig.dir.path().join(FAULTS), "").expect("written");
    let mut pauses = 0;
    let out = 5 * (SETS as u64 + 1);
    while rig.event_loop.metrics.sockets.client_bytes_out.get() < out {
        rig.runtime.block_on(tokio::task::yield_now());
        let group = rig.event_loop.sockets().host.status().groups.remove(0);
        pauses += u32::from(group.applied < group.commit);
    }
    assert!(pauses >= 2, "the event loop paused {pauses} times");
}

#[test]
fn a_stale_snapshot_goes_once_the_log_has_started() {
    let dir = TempDir::new("event-loop");
    let snapshots = dir.path().join(SNAPSHOT_DIR);
    std::fs::create_dir(&snapshots).expect("made");
    let stale = snapshots.join("group-1-snapshot-7");
    std::fs::write(&stale, b"state").expect("written");
    std::fs::write(dir.path().join(FAULTS), "sync-hang").expect("written");
    let rig = rig_in(dir, 10, 1, 1 << 20);
    let turns = rig.event_loop.metrics.sockets.turns.get();
    rig.run_until("some ticks", |metrics| metrics.turns.get() > turns + 5);
    assert!(stale.exists(), "nothing is synced yet");
    std::fs::write(rig.dir.path().join(FAULTS), "").expect("written");
    rig.run_until("its end", |_| !stale.exists());
}

#[test]
fn a_client_too_many_is_told() {
    let rig = rig(2);
    let _clients = rig.connect(2);
    let mut third = StdStream::connect(rig.address).expect("connected");
    rig.run_until("refused", |metrics| metrics.clients_refused.get() == 1);
    let mut reply = String::new();
    third.read_to_string(&mut reply).expect("a reply");
    assert_eq!(reply, "-ERR max number of clients reached\r\n");
}

#[test]
fn a_place_is_used_again_under_another_generation() {
    with_any_threads(|rig| {
        let clients = rig.connect(1);
        drop(clients);
        rig.run_until("closed", |metrics| metrics.clients_open.get() == 0);
        let _again = rig.connect(1);
        assert!(rig.event_loop.core().sockets.table.get(FIRST).is_none());
        let fresh = ConnId {
            index: 0,
            generation: 2,
        };
        assert!(
            rig.event_loop
                .core()
                .sockets
                .table
                .get(SocketId::Client(fresh))
                .is_some()
        );
    });
}

/// If a client does not read, its socket and then its output buffer fill, and the server stops running its
/// requests. When the client reads again, it gets all replies.
#[test]
fn a_blocked_client_gets_everything_later() {
    const PINGS: usize = 2_000_000;
    let (asked, answered) = (6 * PINGS as u64, 7 * PINGS as u64);
    with_any_threads(|rig| {
        let mut client = rig.connect(1).remove(0);
        let writer = {
            let mut client = client.try_clone().expect("a clone");
            std::thread::spawn(move || client.write_all(&b"PING\r\n".repeat(PINGS)).expect("sent"))
        };
        let full = |metrics: &SocketMetrics| metrics.client_bytes_in.get() > 1 << 20;
        rig.run_until("the first megabyte", full);
        // The pause ends once the client counts as choked, and only the event loop's sockets show it.
        if !rig.event_loop.core().sockets.post.are_threads_used() {
            rig.run_until("a pause", |_| {
                let sockets = &mut rig.event_loop.core().sockets;
                sockets.table.get(FIRST).is_some_and(|client| client.paused)
            });
            assert!(
                rig.event_loop.metrics.sockets.client_bytes_in.get() < asked,
                "not read while nothing can be written"
            );
        }
        rig.run_until("all read", |metrics| metrics.client_bytes_in.get() == asked);
        let counters = *rig.event_loop.core().sockets.host.front().counters();
        assert!(counters.commands < PINGS as u64, "not run either");
        let reader = std::thread::spawn(move || {
            let mut replies = vec![0; 7 * PINGS];
            client.read_exact(&mut replies).expect("all replies");
            assert!(replies.chunks(7).all(|reply| reply == b"+PONG\r\n"));
        });
        rig.run_until("all written", |metrics| {
            metrics.client_bytes_out.get() == answered
        });
        writer.join().expect("written");
        reader.join().expect("read");
    });
}

#[test]
fn sockets_change_their_thread_under_traffic() {
    const ECHOES: u32 = 100_000;
    let rig = rig_in(TempDir::new("event-loop"), 10, 3, 1 << 20);
    let echo = |client: StdStream| {
        let mut writer = client.try_clone().expect("a clone");
        let writing = std::thread::spawn(move || {
            for first in (0..ECHOES).step_by(500) {
                let lines = (first..first + 500).map(|number| format!("ECHO {number:06}\r\n"));
                let lines = String::from_iter(lines);
                writer.write_all(lines.as_bytes()).expect("sent");
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        std::thread::spawn(move || {
            let (mut reader, mut reply) = (std::io::BufReader::new(client), [0; 12]);
            for number in 0..ECHOES {
                reader.read_exact(&mut reply).expect("a reply");
                assert_eq!(reply, format!("$6\r\n{number:06}\r\n").as_bytes());
            }
            writing.join().expect("written");
        })
    };
    let clients = Vec::from_iter(rig.connect(3).into_iter().map(echo));
    let (wants_threads, moves) = (Cell::new(true), Cell::new(0));
    rig.run_until("all echoes", |_| {
        let sockets = &mut rig.event_loop.core().sockets;
        if sockets.table.get(FIRST).is_none() == wants_threads.get() {
            wants_threads.set(!wants_threads.get());
            moves.set(moves.get() + 1);
        }
        sockets.use_threads(wants_threads.get());
        clients.iter().all(std::thread::JoinHandle::is_finished)
    });
    for client in clients {
        client.join().expect("every reply in its order");
    }
    assert!(moves.get() >= 3, "{moves:?}");
}

/// A client requests more output than may be buffered, so the node stops reading from it. The socket then
/// accepts everything in one write. The node must resume reading all the same.
#[test]
fn a_pause_ends_also_if_nothing_was_blocked() {
    const VALUE: usize = 60_000;
    const GETS: usize = 40;
    with_any_threads(|rig| {
        let mut client = rig.connect(1).remove(0);
        let set = format!(
            "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${VALUE}\r\n{}\r\n",
            "v".repeat(VALUE)
        );
        client.write_all(set.as_bytes()).expect("sent");
        rig.run_until("stored", |metrics| metrics.client_bytes_out.get() == 5);
        client.read_exact(&mut [0; 5]).expect("an OK");
        let reply = (VALUE + "$60000\r\n\r\n".len()) as u64;
        for iteration in 1..=20 {
            client.write_all(&b"GET k\r\n".repeat(GETS)).expect("sent");
            let mut reader = client.try_clone().expect("a clone");
            let reading = std::thread::spawn(move || {
                let mut replies = vec![0; GETS * reply as usize];
                reader.read_exact(&mut replies).expect("all replies");
            });
            let wanted = 5 + iteration * GETS as u64 * reply;
            rig.run_until("all answered", |metrics| {
                metrics.client_bytes_out.get() >= wanted
            });
            reading.join().expect("read");
        }
    });
}

/// Replies queue behind a slow write command, so the node stops reading from the client. The command
/// finishes, and the socket accepts all replies at once. The node must resume reading all the same.
#[test]
fn a_pause_ends_also_if_it_began_before_there_was_output() {
    const ECHOES: usize = 20;
    with_any_threads(|rig| {
        let client = rig.connect(1).remove(0);
        let word = "w".repeat(60_000);
        let asked = format!(
            "SET k v\r\n{}",
            format!("*2\r\n$4\r\nECHO\r\n$60000\r\n{word}\r\n").repeat(ECHOES)
        );
        let answered = format!("+OK\r\n{}", format!("$60000\r\n{word}\r\n").repeat(ECHOES));
        for iteration in 1..=20 {
            let (mut writer, asked) = (client.try_clone().expect("a clone"), asked.clone());
            let writing =
                std::thread::spawn(move || writer.write_all(asked.as_bytes()).expect("sent"));
            let (mut reader, len) = (client.try_clone().expect("a clone"), answered.len());
            let reading = std::thread::spawn(move || {
                let mut replies = vec![0; len];
                reader.read_exact(&mut replies).expect("all replies");
                replies
            });
            let wanted = iteration * answered.len() as u64;
            rig.run_until("all answered", |metrics| {
                metrics.client_bytes_out.get() >= wanted
            });
            writing.join().expect("written");
            assert!(reading.join().expect("read") == answered.as_bytes());
        }
    });
}

fn lone_node(dir: &TempDir) -> (crate::config::Settings, Manifest) {
    let options = NodeOptions {
        dir: Some(dir.path().to_owned()),
        ..NodeOptions::default()
    };
    let settings = options.settle().expect("settings");
    let shape = Shape {
        shards: 1,
        replicas: 1,
        grows: false,
    };
    let plan = Plan::draw(vec![settings.advertised.clone()], shape);
    (settings, Manifest::prepared(1, plan, &Secret::new([1; 32])))
}
