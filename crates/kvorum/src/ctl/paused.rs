//! `kvorum ctl paused`: gets a shard past a command that crashes its nodes ([`kvorum_server::crashes`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use clap::Subcommand;
use kvorum_secret::Secret;
use kvorum_server::control::client;
use kvorum_server::control::cluster::paused::{PATH, PausedRequest, Report, Step};
use kvorum_server::crashes::{Crash, Record, Stage};

use super::cluster::{Access, print_json};
use super::survey::Survey;

/// How long a shard may make no progress after a retry or skip. Loading its state counts as progress.
const TIMEOUT: Duration = Duration::from_secs(120);
/// A process that has not answered for this long counts as dead.
const SILENCE: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(250);

const OTHER_WAYS: &str = "If the shard stays paused, give a node more memory or a corrected binary, and \
    run `kvorum ctl paused retry`. Or run `kvorum ctl restore --from LOCATION` on a new cluster";

#[derive(Subcommand)]
pub(super) enum Command {
    /// Show the commands at which replicas are paused, and those that were skipped
    List,
    /// Let one paused replica of a shard run its command again. If it succeeds, the others copy its state
    Retry {
        /// Number of the shard
        #[arg(long, value_name = "N")]
        shard: u64,
        /// Node whose replica runs the command [default: the one that has been paused longest]
        #[arg(long, value_name = "N")]
        node: Option<u64>,
    },
    /// Make all replicas of a shard skip the command at which they are paused. If interrupted, run this again
    Skip {
        /// Number of the shard
        #[arg(long, value_name = "N")]
        shard: u64,
        /// Log index of the command's entry, as `list` shows it
        #[arg(long, value_name = "INDEX")]
        entry: u64,
        /// Skip the command, and accept the loss of its writes
        #[arg(long)]
        i_accept_loss: bool,
        /// Do not wait for this node. Its data directory must never be started again
        #[arg(long, value_name = "N")]
        without_node: Vec<u64>,
    },
}

struct Nodes<'a> {
    named: &'a [String],
    secret: Option<Secret>,
    /// The HTTP address and the crash records of each node that answers.
    answering: BTreeMap<u64, (String, Vec<Record>)>,
    /// The running nodes that cannot retry or skip a crashing command: they are too old, or refuse this tool.
    unable: BTreeSet<u64>,
    /// Each node's id and restart count before the retry or skip. A change means that it has crashed again.
    processes: BTreeSet<(u64, u64)>,
}

pub(super) fn run(named: &[String], command: &Command, access: &Access) -> Result<(), String> {
    let nodes = Nodes::query(named, access.secret()?)?;
    let (crash, outcome) = match command {
        Command::List => return nodes.list(access.json),
        Command::Retry { shard, node } => (nodes.retry(*shard, *node)?, "applied"),
        Command::Skip {
            shard,
            entry,
            i_accept_loss,
            without_node,
        } => {
            let crash = nodes.paused_at(*shard)?;
            if crash.entry != *entry {
                return Err(format!("nothing was done. The pause is at {crash}"));
            }
            if super::upgrade::keeps_way_back(&Survey::take(named)) {
                return Err(
                    "nothing was done. The upgrade is held, and the old version would run the \
                    command. Go back to that version, or run `kvorum ctl upgrade finish` first"
                        .to_owned(),
                );
            }
            nodes.skip(&crash, without_node, *i_accept_loss)?;
            (crash, "skipped")
        }
    };
    nodes.await_service(&crash)?;
    if access.json {
        return print_json(&BTreeMap::from([(outcome, crash)]));
    }
    println!("{outcome} {crash}\nshard {} serves again", crash.shard);
    Ok(())
}

impl<'a> Nodes<'a> {
    fn query(named: &'a [String], secret: Option<Secret>) -> Result<Self, String> {
        let survey = Survey::take_answered(named)?;
        let processes = processes_of(&survey);
        let (mut answering, mut unable) = (BTreeMap::new(), BTreeSet::new());
        for (node, answer) in survey.members {
            let is_running = answer.status.as_ref().is_some_and(|process| {
                (process.status.as_ref()).is_none_or(|status| status.lost.is_none())
            });
            let report: Result<Report, String> = match answer.error {
                Some(error) => Err(error),
                None => client::post(
                    &answer.http,
                    PATH,
                    &PausedRequest { node, step: None },
                    secret.as_ref(),
                )
                .map_err(String::from),
            };
            unable.extend((is_running && report.is_err()).then_some(node));
            match report {
                Ok(report) => drop(answering.insert(node, (answer.http, report.records))),
                Err(error) => eprintln!("no answer from node {node}: {error}"),
            }
        }
        match answering.is_empty() {
            true => Err("no node answers".to_owned()),
            false => Ok(Self {
                named,
                secret,
                answering,
                unable,
                processes,
            }),
        }
    }

    fn records(&self) -> impl Iterator<Item = (u64, &Record)> {
        self.answering
            .iter()
            .flat_map(|(node, (_, records))| records.iter().map(|record| (*node, record)))
    }

    fn pauses(&self, shard: u64) -> impl Iterator<Item = (u64, &Record)> {
        self.records().filter(move |(_, record)| {
            record.crash.shard == shard && record.stage != Stage::Skipped
        })
    }

    /// Returns the crashing command at which the shard's most advanced paused replica has stopped. If other
    /// replicas are paused at an earlier command, this one has applied it successfully.
    fn paused_at(&self, shard: u64) -> Result<Crash, String> {
        let crashes = self.pauses(shard).map(|(_, record)| &record.crash);
        let furthest = crashes
            .max_by_key(|crash| (crash.position(), !crash.panicked))
            .cloned();
        furthest.ok_or_else(|| format!("no replica of shard {shard} is paused"))
    }

    fn list(&self, as_json: bool) -> Result<(), String> {
        if as_json {
            return print_json(&BTreeMap::from_iter(
                self.answering
                    .iter()
                    .map(|(node, (_, records))| (node, records)),
            ));
        }
        let mut records = Vec::from_iter(self.records());
        records.sort_by_key(|(_, record)| record.crash.position());
        for same in
            records.chunk_by(|(_, one), (_, other)| one.crash.position() == other.crash.position())
        {
            println!("{}", same[0].1.crash);
            for (node, record) in same {
                let state = match (record.stage, record.crash.panicked) {
                    (Stage::Skipped, _) => "skipped",
                    (Stage::Promised, _) => "paused by an unfinished skip",
                    (_, true) => "paused after a panic",
                    (_, false) => "paused after it was killed, probably for lack of memory",
                };
                println!("  node {node}  {}  {state}", record.since);
            }
        }
        if records
            .iter()
            .all(|(_, record)| record.stage == Stage::Skipped)
        {
            println!("no replica is paused");
        }
        Ok(())
    }

    fn order(&self, node: u64, step: Step, crash: &Crash) -> Result<Report, String> {
        let order = PausedRequest {
            node,
            step: Some((step, crash.clone())),
        };
        client::post(&self.answering[&node].0, PATH, &order, self.secret.as_ref())
            .map_err(|error| format!("Node {node}: {error}"))
    }

    /// Has one paused replica retry the command that crashed it. The retry may crash its node again. If only
    /// one node goes down, the other shards keep their majorities.
    fn retry(&self, shard: u64, only: Option<u64>) -> Result<Crash, String> {
        self.paused_at(shard)?;
        let best = self
            .pauses(shard)
            .filter(|(node, _)| only.is_none_or(|only| only == *node))
            .min_by_key(|(_, record)| (record.stage, &record.since));
        let (node, record) = best.ok_or("that node has no paused replica of the shard")?;
        eprintln!("node {node} runs the command again");
        self.order(node, Step::Retry, &record.crash)?;
        Ok(record.crash.clone())
    }

    fn skip(&self, crash: &Crash, left_out: &[u64], accepts_loss: bool) -> Result<(), String> {
        self.order_all(Step::Check, crash, left_out)
            .map_err(|error| format!("nothing was done. {error}. {OTHER_WAYS}"))?;
        if !accepts_loss {
            return Err(format!(
                "nothing was done. This would drop the writes of {crash}. To do so, add --i-accept-loss"
            ));
        }
        [Step::Promise, Step::Skip]
            .into_iter()
            .try_for_each(|step| self.order_all(step, crash, left_out))
            .map_err(|error| {
                format!("the skip is not finished: run the same command again. {error}")
            })
    }

    /// Sends one phase of `kvorum ctl paused skip` to all nodes. It must succeed at every member of the
    /// shard. A node counts as a member if the Raft log of any node says so.
    fn order_all(&self, step: Step, crash: &Crash, left_out: &[u64]) -> Result<(), String> {
        let (mut members, mut hosts) = (BTreeSet::new(), BTreeSet::new());
        for node in self.answering.keys() {
            let named = self.order(*node, step, crash)?.members;
            hosts.extend((!named.is_empty()).then_some(*node));
            members.extend(named);
        }
        for node in members.difference(&hosts) {
            if self.unable.contains(node) {
                return Err(format!(
                    "Node {node} has a replica and runs, but cannot take part. Upgrade it, or wait until it has started"
                ));
            }
            if left_out.contains(node) {
                continue;
            }
            return Err(match self.answering.contains_key(node) {
                true => format!(
                    "Node {node} is a member, but has no replica. Wait until it has one, or add --without-node \
                     {node} if it has left the shard"
                ),
                false => format!(
                    "Node {node} has a replica, and may have applied the command. Start it, or add --without-node \
                     {node} if its directory is lost for good"
                ),
            });
        }
        Ok(())
    }

    /// Waits until the shard's primary has applied the entry that crashed. The retry or skip counts as failed
    /// only if a process exits. A replica that still shows as paused may just be running a long command.
    fn await_service(&self, crash: &Crash) -> Result<(), String> {
        let (shard, mut progress) = (crash.shard, (Vec::new(), Instant::now()));
        let mut hopeful = Instant::now();
        eprintln!("waiting until shard {shard} has loaded its state and serves");
        while progress.1.elapsed() < TIMEOUT {
            std::thread::sleep(POLL);
            let survey = Survey::take(self.named);
            let replicas = survey.statuses().flat_map(|status| status.replicas());
            let awake = Vec::from_iter(
                replicas.filter(|one| one.group == shard && one.paused_at.is_none()),
            );
            if awake
                .iter()
                .any(|one| one.role == "leader" && one.applied >= crash.entry)
            {
                return Ok(());
            }
            if !awake.is_empty() || processes_of(&survey).is_superset(&self.processes) {
                hopeful = Instant::now();
            } else if hopeful.elapsed() > SILENCE {
                return Err(format!(
                    "shard {shard} does not serve yet: a node may have died again. Start it, and see \
                     `kvorum ctl paused list`"
                ));
            }
            let applied = Vec::from_iter(awake.iter().map(|one| one.applied));
            if applied != progress.0 || awake.iter().any(|one| one.loading) {
                progress = (applied, Instant::now());
            }
        }
        Err(format!(
            "shard {shard} does not serve yet: the command may still run. See `kvorum ctl status`"
        ))
    }
}

/// Returns the answering nodes with their start counts. A pid would not do: in a container it never changes.
fn processes_of(survey: &Survey) -> BTreeSet<(u64, u64)> {
    let statuses = survey.statuses();
    statuses
        .map(|status| (status.node, status.incarnation))
        .collect()
}
