//! `kvorum ctl secret change`: gives a running cluster a new secret ([`kvorum_server::secrets`]).
//!
//! Every step may be repeated, so the same command goes on after an interruption, and brings in a node that
//! was left out.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use kvorum_secret::Secret;
use kvorum_server::control::client;
use kvorum_server::control::cluster::secret::{PATH, RotationRequest, Taken};
use kvorum_server::credentials;
use kvorum_server::secrets::{Secrets, Step, fingerprint};

use super::cluster::{Access, layout, print_json};

const PAUSE: Duration = Duration::from_millis(250);

#[derive(Subcommand)]
pub(super) enum Command {
    /// Change the secret of a running cluster without failing any request
    ///
    /// Nodes accept both secrets until every node and every router has the new one. The command
    /// sends the secret only over TLS or within this machine. Otherwise, first copy the new secret
    /// to each node, to the path of its --secret-file with .new appended. Routers reload their
    /// --secret-file automatically.
    Change {
        /// File with the new secret. If the file is missing, the command creates it with a random
        /// secret
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
        /// Retire the old secret without waiting for nodes and routers that lack the new one. The
        /// command lists them
        #[arg(long)]
        now: bool,
    },
}

struct Change<'a> {
    entrances: &'a [String],
    old: Option<Secret>,
    new: Secret,
    waits: bool,
    /// Nodes that have missed a step of the secret rotation. They are sent no later step.
    silent: BTreeSet<String>,
    /// The processes whose connections still use the old secret. The rotation's last step closes those.
    outdated: BTreeSet<String>,
}

pub(super) fn run(entrances: &[String], command: &Command, access: &Access) -> Result<(), String> {
    let Command::Change { to, now } = command;
    let mut change = Change {
        old: access.secret()?,
        entrances,
        new: read_or_draw(to)?,
        waits: !now,
        silent: BTreeSet::new(),
        outdated: BTreeSet::new(),
    };
    for (step, what) in [
        (Step::Accept, "1/3: nodes accept the new secret too"),
        (
            Step::Prove,
            "2/3: nodes and routers authenticate with the new secret",
        ),
        (Step::End, "3/3: nodes stop accepting the old secret"),
    ] {
        eprintln!("{what}");
        change.take(step)?;
    }
    // Of the processes still connected with the old secret, report only routers. Nodes reconnect unaided.
    let routers = change
        .outdated
        .into_iter()
        .filter(|name| name.contains("router"));
    let left_out: Vec<String> = change.silent.into_iter().chain(routers).collect();
    let fingerprint = fingerprint(&change.new);
    if access.json {
        return print_json(
            &serde_json::json!({ "fingerprint": fingerprint, "left_out": left_out }),
        );
    }
    println!(
        "the cluster has the secret in {} ({fingerprint})",
        to.display()
    );
    if !left_out.is_empty() {
        println!(
            "left out: {}. Give each router in this list the new file. For each node in this list, \
             run this command again when the node is up",
            left_out.join(", ")
        );
    }
    Ok(())
}

fn read_or_draw(path: &Path) -> Result<Secret, String> {
    if path.exists() {
        return Secret::read(path);
    }
    let secret = Secret::draw();
    let file = std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| writeln!(file, "{}", secret.to_hex()).and_then(|()| file.sync_all()))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    Ok(secret)
}

impl Change<'_> {
    /// Has all nodes take one step of the secret rotation, and waits for those that lag.
    fn take(&mut self, step: Step) -> Result<(), String> {
        /// With `--now`, the number of polls to wait for processes that are reconnecting with the new secret.
        const GRACE_POLLS: u32 = 8;
        let mut said = String::new();
        for poll in 0.. {
            let (mut silent, mut outdated, nodes) =
                (BTreeSet::new(), BTreeSet::new(), self.nodes()?);
            for (node, http) in &nodes {
                match self.order(http, step) {
                    Ok(taken) if step == Step::Prove => outdated.extend(taken.outdated),
                    Ok(_) => {}
                    Err(error) if error.is_refusal() => return Err(format!("{node}: {error}")),
                    Err(_) => drop(silent.insert(node.clone())),
                }
            }
            if silent.len() == nodes.len() {
                return Err(
                    "no node answers: start the nodes, then run the same command again".to_owned(),
                );
            }
            let lagging = Vec::from_iter(silent.union(&outdated).map(String::as_str)).join(", ");
            if lagging.is_empty() || !self.waits && (step != Step::Prove || poll >= GRACE_POLLS) {
                self.silent.extend(silent);
                self.outdated.extend(outdated);
                break;
            }
            if poll >= GRACE_POLLS && lagging != said {
                eprintln!(
                    "waiting for {lagging}. Each node must be running, and each router needs the \
                     new secret in its --secret-file. Use --now to continue without them"
                );
                said = lagging;
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Returns the name and HTTP address of each node in the secret rotation, freshly read, since nodes may
    /// join.
    fn nodes(&self) -> Result<Vec<(String, String)>, String> {
        let layout = layout(self.entrances).or_else(|_| {
            // With --http-login, a node that has retired the old secret needs the new one.
            credentials::set_secrets(Secrets::new(self.new.clone(), None));
            layout(self.entrances)
        })?;
        let nodes = layout
            .nodes
            .into_iter()
            .map(|node| (format!("node {}", node.node), node.http));
        Ok(nodes
            .filter(|(node, _)| !self.silent.contains(node))
            .collect())
    }

    fn order(&self, http: &str, step: Step) -> Result<Taken, client::Error> {
        let is_here = http
            .parse()
            .is_ok_and(|address: SocketAddr| address.ip().is_loopback());
        let is_safe = is_here || kvorum_tls::of_process().is_on();
        let order = RotationRequest {
            step,
            fingerprint: fingerprint(&self.new),
            overrides: !self.waits,
            secret: is_safe.then(|| self.new.to_hex()),
        };
        // Authenticate with the new secret, and fall back to the old one if the node does not accept it yet.
        client::post(http, PATH, &order, Some(&self.new)).or_else(|error| match &self.old {
            Some(old) if error.is_denied() => client::post(http, PATH, &order, Some(old)),
            _ => Err(error),
        })
    }
}
