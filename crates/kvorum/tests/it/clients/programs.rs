//! Programs that are written for a Redis, unchanged, through a router and a node:
//! what docs/use/programs.md says of them.
//!
//! Each script in `tests/programs` uses one as its users do, with default settings and so with keys in all
//! shards. They are fetched in fixed versions, as in [`crate::clients::libraries`].

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use crate::clients::libraries::{converse, node_js_with, python_alone};
use crate::packages::python_with;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of, primary};
use crate::support::process::{TIMEOUT, TempDir};
use crate::support::retry::eventually;
use crate::topology::moves::{layout, orders};

/// Runs scripts against a node's one-Redis port, then against a router. There a script that says "midway"
/// repeats its job while the cluster changes.
fn runs(scripts: &[&str], program: &Command) {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs");
    for port in [nodes[0].redis_port(), router.port] {
        for script in scripts {
            eventually(port, &["FLUSHALL"]);
            let mut run = Command::new(program.get_program());
            run.envs(
                program
                    .get_envs()
                    .filter_map(|(name, value)| Some((name, value?))),
            );
            run.arg(sources.join(script)).arg(port.to_string());
            let mut stage = if port == router.port {
                Stage::Calm
            } else {
                Stage::Settled
            };
            let begin = Instant::now();
            converse(&mut run, |line| {
                (line == "midway").then(|| {
                    assert!(begin.elapsed() < TIMEOUT, "{script} stays at {stage:?}");
                    stage = stage.advance(&mut nodes);
                    if stage == Stage::Settled {
                        "enough"
                    } else {
                        "again"
                    }
                })
            });
        }
    }
}

/// How far the change of the cluster is.
///
/// The primary dies while jobs are unfinished. [`crate::faults::failovers`] has faults at random moments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Calm,
    ShardAdded,
    Killed(usize),
    Restarted,
    Settled,
}

impl Stage {
    fn advance(self, nodes: &mut [Node]) -> Self {
        let shards = nodes.iter().find_map(layout).expect("a layout").shards;
        match self {
            Self::Calm => {
                orders(nodes, &["shards", "add"]);
                Self::ShardAdded
            }
            Self::ShardAdded if shards.get(3).is_some_and(|added| added.slots > 0) => {
                let victim = primary(nodes);
                nodes[victim].kill();
                Self::Killed(victim)
            }
            Self::Killed(victim) => {
                nodes[victim].restart();
                nodes[victim].wait_until_ready();
                Self::Restarted
            }
            Self::Restarted if shards.iter().all(|shard| shard.slots == shard.slots_wanted) => {
                Self::Settled
            }
            _ => self,
        }
    }
}

#[test]
#[ignore = "needs Python"]
fn django_keeps_its_cache_and_its_sessions() {
    runs(
        &["django_cache.py"],
        &python_with(&["django==5.2.20", "redis==5.3.1"]),
    );
}

#[test]
#[ignore = "needs Python"]
fn flask_keeps_its_sessions() {
    let packages = ["flask==3.1.3", "flask-session==0.8.0", "redis==5.3.1"];
    runs(&["flask_sessions.py"], &python_with(&packages));
}

#[test]
#[ignore = "needs Python"]
fn langgraph_continues_from_its_checkpoints() {
    let packages = [
        "langgraph==1.3.6",
        "langgraph-checkpoint-redis==0.5.2",
        "redisvl==0.30.0",
        "redis==8.2.1",
    ];
    runs(&["langgraph_checkpoints.py"], &python_with(&packages));
}

#[test]
#[ignore = "needs Python"]
fn arq_does_its_jobs() {
    runs(
        &["arq_jobs.py"],
        &python_with(&["arq==0.28.0", "redis==5.3.1"]),
    );
}

#[test]
#[ignore = "needs Node.js"]
fn express_keeps_its_sessions() {
    let packages = [
        "connect-redis@11.0.0",
        "redis@6.4.0",
        "express-session@1.19.0",
    ];
    runs(&["connect_redis.js"], &node_js_with(&packages));
}

#[test]
#[ignore = "needs Node.js"]
fn bullmq_does_its_jobs() {
    runs(
        &["bullmq.js"],
        &node_js_with(&["bullmq@6.9.14", "ioredis@6.2.0"]),
    );
}

#[test]
#[ignore = "needs Python"]
fn celery_and_redbeat_do_their_jobs() {
    runs(
        &["redbeat_schedule.py", "celery_jobs.py"],
        &python_with(&[
            "celery[redis]==5.7.0",
            "celery-redbeat==2.4.2",
            "packaging==26.3",
        ]),
    );
}

#[test]
#[ignore = "needs Python"]
fn dramatiq_does_its_jobs() {
    let packages = ["dramatiq==2.2.1", "redis==5.3.1"];
    runs(&["dramatiq_jobs.py"], &python_with(&packages));
}

#[test]
#[ignore = "needs Python"]
fn rq_does_its_jobs() {
    runs(
        &["rq_jobs.py"],
        &python_with(&["rq==3.1.0", "redis==5.3.1"]),
    );
}

#[test]
#[ignore = "needs Python"]
fn redis_py_sends_its_pipelines() {
    runs(&["redis_py_pipelines.py"], &python_alone());
}

#[test]
#[ignore = "needs Python"]
fn saq_channels_and_aiocache_do_their_jobs() {
    let packages = [
        "saq==0.26.5",
        "typing-extensions==4.16.0",
        "channels-redis==4.3.0",
        "django==5.2.20",
        "aiocache==0.12.3",
        "redis==5.3.1",
    ];
    runs(
        &["saq_jobs.py", "django_channels.py", "aiocache_values.py"],
        &python_with(&packages),
    );
}

#[test]
#[ignore = "needs Node.js"]
fn bull_bee_queue_ioredis_and_node_redis_do_their_jobs() {
    let packages = [
        "bull@4.16.5",
        "bee-queue@2.0.0",
        "ioredis@6.2.0",
        "redis@6.4.0",
    ];
    runs(
        &["bull.js", "bee_queue.js", "multi.js"],
        &node_js_with(&packages),
    );
}
