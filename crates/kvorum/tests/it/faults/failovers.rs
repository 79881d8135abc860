//! Kills, freezes and partitions under load: the clients of a router and of a surviving node only wait.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use crate::clients::libraries::{converse, node_js_with};
use crate::operations::node_states::wait_for_ctl;
use crate::packages::python_with;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TIMEOUT, TempDir, wait_for};
use crate::support::relay::{Network, id, others};
use crate::support::resp::{Client, Reply, bulk, request};

/// Three nodes, of which the first survives all faults, and a router.
struct Stage {
    nodes: Vec<Node>,
    network: Network,
    router: Router,
    _dir: TempDir,
}

impl Stage {
    fn new() -> Self {
        let (dir, network) = (TempDir::new(), Network::default());
        let relay = |port| {
            vec![format!(
                "--advertise-peer=127.0.0.1:{}",
                network.relay_to(port + 100)
            )]
        };
        let nodes = cluster_of(&dir, 3, 3, relay, &[]);
        Self {
            router: Router::start(&dir, &nodes, &[]),
            nodes,
            network,
            _dir: dir,
        }
    }

    fn ports(&self) -> [u16; 2] {
        [self.router.port, self.nodes[0].redis_port()]
    }

    /// Kills, freezes or cuts off a node that leads a shard.
    fn strike(&mut self, round: usize) {
        let (victim, shard) = (1 + round % 2, 1 + round / 2 % 3);
        wait_for("the victim to lead", || {
            let groups = self.nodes[victim].status()?.status?.groups;
            if groups[shard - 1].role == "leader" {
                return Some(());
            }
            wait_for_ctl(
                &self.nodes[0].http(),
                &[
                    "primary",
                    "transfer",
                    &shard.to_string(),
                    &id(victim).to_string(),
                ],
                &[],
            );
            None
        });
        match round % 3 {
            0 => self.nodes[victim].kill(),
            1 => self.nodes[victim].signal("-STOP"),
            _ => self.cut_off(victim),
        }
    }

    fn cut_off(&self, node: usize) {
        for other in others(node) {
            self.network.cut(id(node), id(other));
            self.network.cut(id(other), id(node));
        }
    }

    fn mend(&mut self, round: usize) {
        let victim = &mut self.nodes[1 + round % 2];
        match round % 3 {
            0 => victim.restart(),
            1 => victim.signal("-CONT"),
            _ => self.network.heal(),
        }
        self.nodes.iter().for_each(Node::wait_until_ready);
    }
}

/// Counts a key of each shard up, in all ways, until it is to stop. Gives its longest wait.
fn count(port: u16, own: usize, rounds: &AtomicU64, is_over: &AtomicBool) -> Duration {
    let (mut client, mut longest) = (Client::connect(port).unwrap(), Duration::ZERO);
    let mut ask = |lines: &[String]| {
        let (begin, args) = (
            Instant::now(),
            lines.iter().map(|line| line.split(' ').collect::<Vec<_>>()),
        );
        client
            .send_bytes(&args.flat_map(|args| request(&args)).collect::<Vec<_>>())
            .unwrap();
        let replies: Vec<_> = lines.iter().map(|_| client.reply().unwrap()).collect();
        longest = longest.max(begin.elapsed());
        replies
    };
    let keys = ["b", "c", "a"].map(|tag| format!("{{{tag}}}{own}"));
    let incrs = keys.clone().map(|key| format!("INCR {key}"));
    let all = |count| vec![Reply::Integer(count); 3];
    for done in (0..).step_by(4).take_while(|_| !is_over.load(Relaxed)) {
        assert_eq!(
            incrs.chunks(1).flat_map(&mut ask).collect::<Vec<_>>(),
            all(done + 1)
        );
        assert_eq!(
            ask(&[&incrs[..], &incrs].concat()),
            [all(done + 2), all(done + 3)].concat()
        );
        assert_eq!(
            ask(&[&["MULTI".into()], &incrs[..], &["EXEC".into()]].concat())[4],
            Reply::List(all(done + 4))
        );
        let list = format!("{}:jobs", keys[done as usize % 3]);
        let popped = Reply::List(vec![bulk(&list), bulk(&done.to_string())]);
        assert_eq!(
            ask(&[
                format!("RPUSH {list} {done}"),
                format!("BLPOP none {list} 0.1")
            ]),
            [Reply::Integer(1), popped]
        );
        assert_eq!(ask(&[format!("PUBLISH {list} x")]), [Reply::Integer(0)]);
        rounds.fetch_add(1, Relaxed);
    }
    longest
}

fn clients_count_through(faults: usize) {
    let mut stage = Stage::new();
    let shared = std::sync::Arc::new((<[AtomicU64; 8]>::default(), AtomicBool::new(false)));
    let clients = std::array::from_fn::<_, 8, _>(|own| {
        let (port, shared) = (stage.ports()[own % 2], shared.clone());
        thread::spawn(move || count(port, own, &shared.0[own], &shared.1))
    });
    let await_progress = || {
        for (rounds, client) in shared.0.iter().zip(&clients) {
            let before = rounds.load(Relaxed);
            wait_for("a client to count", || {
                assert!(!client.is_finished(), "a client has failed");
                (rounds.load(Relaxed) > before + 1).then_some(())
            });
        }
    };
    for round in 0..faults {
        await_progress();
        stage.strike(round);
        await_progress();
        stage.mend(round);
    }
    shared.1.store(true, Relaxed);
    println!(
        "longest waits: {:?}",
        clients.map(|client| client.join().unwrap())
    );
}

#[test]
#[ignore = "takes long"]
fn every_write_counts_once_through_kills_freezes_and_partitions() {
    clients_count_through(6);
}

#[test]
#[ignore = "takes long"]
fn a_routers_subscriber_gets_the_message_or_is_closed_whichever_node_is_cut_off() {
    let stage = Stage::new();
    for victim in 0..3 {
        let (text, port) = (
            victim.to_string(),
            stage.nodes[others(victim)[0]].redis_port(),
        );
        let message = Reply::List(["message", "news", &text].map(bulk).into());
        let subscribe = || {
            let mut listener = Client::connect_with_timeout(stage.router.port, TIMEOUT).unwrap();
            let reply = listener.query(&["SUBSCRIBE", "news"]);
            matches!(reply, Ok(Reply::List(_))).then_some(listener)
        };
        let mut listener = wait_for("a subscription", subscribe);
        stage.cut_off(victim);
        wait_for("an acknowledged message", || {
            let reply = crate::support::resp::ask(port, &["PUBLISH", "news", &text]).unwrap();
            matches!(reply, Reply::Integer(_)).then_some(())
        });
        match listener.reply() {
            Ok(reply) => assert_eq!(reply, message),
            Err(error) => {
                assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
                let mut listener = wait_for("a subscription at another node", subscribe);
                crate::support::resp::ask(port, &["PUBLISH", "news", &text]).unwrap();
                assert_eq!(listener.reply().unwrap(), message);
            }
        }
        stage.network.heal();
    }
}

#[test]
#[ignore = "takes a minute"]
fn soak_of_twenty_one_failovers() {
    clients_count_through(21);
}

/// Runs a script that keeps a worker busy at each port, and says "progress" whenever jobs were done.
fn workers_live_through(faults: usize, script: &str, mut binary: Command) {
    let mut stage = Stage::new();
    binary.arg(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/programs")
            .join(script),
    );
    let mut steps = 0..2 * faults;
    converse(
        binary.args(stage.ports().map(|port| port.to_string())),
        |line| {
            (line == "progress").then(|| {
                match steps.next() {
                    None => return "enough",
                    Some(step) if step % 2 == 0 => stage.strike(step / 2),
                    Some(step) => stage.mend(step / 2),
                }
                "again"
            })
        },
    );
}

fn all_workers_live_through(faults: usize) {
    let celery = [
        "celery[redis]==5.7.0",
        "celery-redbeat==2.4.2",
        "packaging==26.3",
    ];
    workers_live_through(faults, "celery_busy.py", python_with(&celery));
    workers_live_through(
        faults,
        "rq_busy.py",
        python_with(&["rq==3.1.0", "redis==5.3.1"]),
    );
    workers_live_through(
        faults,
        "bullmq_busy.js",
        node_js_with(&["bullmq@6.9.14", "ioredis@6.2.0"]),
    );
}

#[test]
#[ignore = "needs Python and Node.js"]
fn busy_celery_rq_and_bullmq_workers_lose_no_job() {
    all_workers_live_through(3);
}

#[test]
#[ignore = "needs Python and Node.js"]
fn soak_of_busy_workers() {
    all_workers_live_through(21);
}
