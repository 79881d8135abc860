//! Programs that are written for a Redis, unchanged, through a router and a node:
//! what docs/PROGRAMS.md says of them.
//!
//! Each script in `tests/programs` uses one as its users do, and also tries what is said not to work, so that
//! the page stays true. They are fetched in fixed versions, as in [`crate::clients`].

use std::path::Path;
use std::process::Command;

use crate::clients::{converse, fetched, ignored};
use crate::cluster::eventually;
use crate::nodes::cluster_of;
use crate::process::{TempDir, my_turn};
use crate::routers::Router;

/// Runs a script against a router, and against a node's one-Redis port.
fn runs(script: &str, program: Result<Command, String>) {
    let _turn = my_turn();
    let program = match program {
        Ok(program) => program,
        Err(reason) => return ignored(&reason),
    };
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs");
    for port in [router.port, nodes[0].redis_port()] {
        eventually(port, &["FLUSHALL"]);
        let mut run = Command::new(program.get_program());
        run.envs(
            program
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        converse(run.arg(scripts.join(script)).arg(port.to_string()), |_| {
            None
        });
    }
}

/// A Python with these packages.
fn python(packages: &[&str]) -> Result<Command, String> {
    let library = fetched(&packages.join("-"), |dir| {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--target"]);
        pip.arg(dir).args(packages);
        pip
    })?;
    let mut command = Command::new("python3");
    command.env("PYTHONPATH", library);
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    Ok(command)
}

/// A Node.js with these packages.
fn node_js(packages: &[&str]) -> Result<Command, String> {
    let library = fetched(&packages.join("-"), |dir| {
        let mut npm = Command::new("npm");
        npm.args(["install", "--silent", "--no-audit", "--no-fund", "--prefix"]);
        npm.arg(dir).args(packages);
        npm
    })?;
    let mut command = Command::new("node");
    command.env("NODE_PATH", library.join("node_modules"));
    Ok(command)
}

#[test]
fn django_keeps_its_cache_and_its_sessions() {
    runs(
        "django_cache.py",
        python(&["django==5.2.20", "redis==5.3.1"]),
    );
}

#[test]
fn flask_keeps_its_sessions() {
    let packages = ["flask==3.1.3", "flask-session==0.8.0", "redis==5.3.1"];
    runs("flask_sessions.py", python(&packages));
}

#[test]
fn arq_does_its_jobs() {
    runs("arq_jobs.py", python(&["arq==0.28.0", "redis==5.3.1"]));
}

#[test]
fn express_keeps_its_sessions() {
    let packages = [
        "connect-redis@9.0.0",
        "redis@6.4.0",
        "express-session@1.19.0",
    ];
    runs("connect_redis.js", node_js(&packages));
}

#[test]
fn bullmq_does_its_jobs() {
    runs("bullmq.js", node_js(&["bullmq@6.7.12", "ioredis@6.0.0"]));
}

#[test]
fn celery_does_its_jobs() {
    runs(
        "celery_jobs.py",
        python(&["celery[redis]==5.7.0", "packaging==26.3"]),
    );
}

#[test]
fn dramatiq_does_its_jobs() {
    let packages = ["dramatiq==1.18.0", "redis==5.3.1"];
    runs("dramatiq_jobs.py", python(&packages));
}
