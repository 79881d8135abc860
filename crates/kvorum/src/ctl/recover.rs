//! `kvorum ctl recover`: one replica goes on alone where a majority is lost for good.
//!
//! The command first queries all nodes and prints their replicas. It changes something only if the operator
//! names a node and accepts the loss. The shard manager comes first, by a request to the survivor's node,
//! since it cannot issue orders without its majority; then each shard, by the manager's order. The surviving
//! node checks again that the majority is silent, so stale information here cannot make a group lose a live
//! majority.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use kvorum_base::words::counted;
use kvorum_secret::Secret;
use kvorum_server::control::client;
use kvorum_server::control::cluster::recover::{PARDON_PATH, PATH, Pardon, RecoverManager};
use kvorum_server::control::cluster::{Carried, ClusterLayout, Given, OperatorCommand};
use kvorum_server::control::status::{GroupStatus, ProcessStatus};
use serde::Serialize;

use super::MANAGER;
use super::cluster::{Access, layout, print_json};
use super::survey::Survey;

/// How long a group without a primary may take to elect one before it counts as lost.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a recovery may take: the node first makes sure that the other replicas are silent.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two polls. The request to recover is repeated after `POLLS` of them.
const POLL: Duration = Duration::from_millis(250);
const POLLS: u32 = 8;

#[derive(Args)]
pub(super) struct Options {
    /// Name or number of the shard to recover, or `manager` for the shard manager [default: all that have no
    /// majority]
    #[arg(long, value_name = "SHARD")]
    shard: Option<String>,
    /// Node with the surviving replica to recover from
    #[arg(long, value_name = "N")]
    from_node: Option<u64>,
    /// Run the recovery, and accept the loss of writes that only the lost replicas had
    #[arg(long)]
    i_accept_loss: bool,
    /// Recover from this replica even if another surviving replica is further ahead
    #[arg(long)]
    even_if_behind: bool,
    /// Count the nodes that are still starting as lost
    #[arg(long)]
    even_if_starting: bool,
    #[command(flatten)]
    pub(super) access: Access,
}

#[derive(Clone)]
struct Left {
    node: u64,
    http: String,
    replica: GroupStatus,
    /// Set if the node was barred for having outdated data. This request readmits it before the recovery.
    pardon: Option<Pardon>,
}

impl Left {
    /// Returns the last term and index, which order logs as in a Raft election.
    fn progress(&self) -> (u64, u64) {
        (self.replica.last_term, self.replica.last)
    }

    /// Returns true if the replica has a state to continue with, and is not waiting for a snapshot.
    fn is_whole(&self) -> bool {
        self.replica.role != "waiting"
    }
}

struct Group {
    number: u64,
    name: String,
    left: Vec<Left>,
}

impl Group {
    fn is_led(&self) -> bool {
        self.left.iter().any(|left| left.replica.role == "leader")
    }

    /// Returns true if a leader and a majority answer. A leader alone may just not have timed out yet.
    fn is_surely_led(&self) -> bool {
        self.left.iter().any(|Left { replica, .. }| {
            let answering = replica
                .voters
                .iter()
                .filter(|node| self.on(**node).is_some_and(|left| left.pardon.is_none()));
            replica.role == "leader" && 2 * answering.count() > replica.voters.len()
        })
    }

    fn best(&self) -> Option<&Left> {
        let whole = self
            .left
            .iter()
            .filter(|left| left.is_whole() || left.replica.paused_at.is_some());
        whole.max_by_key(|left| left.progress())
    }

    fn on(&self, node: u64) -> Option<&Left> {
        self.left.iter().find(|left| left.node == node)
    }

    fn term(&self) -> u64 {
        let terms = self.left.iter().map(|left| left.replica.term);
        terms.max().unwrap_or(0)
    }

    fn title(&self) -> String {
        match self.number {
            MANAGER => "the shard manager".to_owned(),
            number => format!("shard {number} ({})", self.name),
        }
    }

    /// Returns the value of `--shard` that selects this group.
    fn argument(&self) -> String {
        match self.number {
            MANAGER => "manager".to_owned(),
            number => number.to_string(),
        }
    }
}

/// The replica chosen for each Raft group to recover, and the groups without a replica on `--from-node`.
struct Choice<'a> {
    chosen: Vec<(&'a Group, &'a Left)>,
    others: Vec<&'a Group>,
}

#[derive(Serialize)]
struct Recovered {
    shard: u64,
    node: u64,
    /// The last Raft log index that survives the forced recovery.
    kept: u64,
    keys: u64,
    #[serde(skip)]
    slots: Vec<(u16, u16)>,
}

pub(super) fn run(nodes: &[String], options: &Options) -> Result<(), String> {
    let groups = poll_until_sure(nodes, options.shard.as_deref())?;
    let (led, lost): (Vec<_>, Vec<_>) = groups.into_iter().partition(Group::is_led);
    if lost.is_empty() {
        return Err(match led.as_slice() {
            [only] => format!("{} has a majority: nothing to recover", only.title()),
            _ => "every shard has a majority, and the shard manager too: nothing to recover"
                .to_owned(),
        });
    }
    if !options.even_if_starting {
        refuse_starting_nodes(nodes)?;
    }
    // Wait for loading replicas: one may have the longest log, or restore the majority once it has loaded.
    if let Some(left) = lost
        .iter()
        .flat_map(|group| &group.left)
        .find(|left| left.replica.loading && left.replica.paused_at.is_none())
    {
        return Err(format!(
            "nothing was done. Node {} still loads shard {}: try again when it has finished",
            left.node, left.replica.group
        ));
    }
    if !options.access.json {
        lost.iter().for_each(print);
    }
    let Choice { chosen, others } = choose(&lost, options)?;
    let loans = open_loans(nodes, &chosen);
    let recovered = carry_out(nodes, &chosen, options)?;
    let left_over = others.iter().map(|group| {
        format!(
            "{} still has no majority, and has no replica on that node",
            group.title()
        )
    });
    let mut warnings = misplaced(nodes, &recovered);
    warnings.extend(loans.into_iter().chain(left_over));
    if options.access.json {
        for warning in warnings {
            eprintln!("WARNING: {warning}");
        }
        return print_json(&recovered);
    }
    println!(
        "\nThe recovery kept all data of node {}. Writes that only the other replicas had are \
         lost, and kvorum cannot list them. Next steps:\n\
         - Start new nodes with --join. The shards and the shard manager rebuild their replicas \
         automatically.\n\
         - If a lost node returns, it learns of the recovery and deletes its old replicas.\n\
         - Run `kvorum ctl nodes remove N` only for nodes whose directories are destroyed. A \
         removed node would not learn of the recovery.\n\
         - A standby of this cluster pauses, since it may have writes that were lost here: see \
         docs/operate/standby.md#when-the-source-has-less",
        chosen[0].1.node
    );
    for warning in warnings {
        println!("WARNING: {warning}");
    }
    Ok(())
}

/// Fails if a node is starting. Such a node shows no replica and sends no heartbeat, but it is not lost.
fn refuse_starting_nodes(nodes: &[String]) -> Result<(), String> {
    let survey = Survey::take(nodes);
    let starting = survey.running().find(|process| process.status.is_none());
    starting.map_or(Ok(()), |process| {
        Err(format!(
            "nothing was done. The node at {} is starting, and may bring a majority back: try again when \
             it has started. If it never will, add --even-if-starting",
            process.addresses.client
        ))
    })
}

/// Returns a warning for each shard that has an open transaction with one of the shards to recover. That
/// transaction may be incomplete on one of the two.
fn open_loans(nodes: &[String], chosen: &[(&Group, &Left)]) -> Vec<String> {
    let (all, mut warnings) = (poll(nodes, None).unwrap_or_default(), Vec::new());
    let deals = |left: &Left, with: &Group| {
        let mut loans = left.replica.lent.iter().chain(&left.replica.borrowed);
        loans.any(|(other, _)| *other == with.number)
    };
    for (group, left) in chosen {
        let is_partner = |other: &&Group| {
            deals(left, other) || other.best().is_some_and(|best| deals(best, group))
        };
        warnings.extend(all.iter().filter(is_partner).map(|other| {
            format!(
                "{} and {} had open transactions: these transactions may be incomplete on one of \
                 the two",
                group.title(),
                other.title()
            )
        }));
    }
    warnings
}

/// Polls all nodes until every selected group has a primary, or has had the time to elect one.
fn poll_until_sure(nodes: &[String], only: Option<&str>) -> Result<Vec<Group>, String> {
    let begin = Instant::now();
    loop {
        let groups = poll(nodes, only)?;
        if groups.iter().all(Group::is_surely_led) || begin.elapsed() >= ELECTION_TIMEOUT {
            return Ok(groups);
        }
        std::thread::sleep(POLL);
    }
}

fn poll(nodes: &[String], only: Option<&str>) -> Result<Vec<Group>, String> {
    let layout = layout(nodes)?;
    let group = |number, name: &str| Group {
        number,
        name: name.to_owned(),
        left: Vec::new(),
    };
    let mut groups = vec![group(MANAGER, "manager")];
    let serving = layout.shards.iter();
    let serving = serving.filter(|shard| matches!(shard.state.as_str(), "serving" | "leaving"));
    groups.extend(serving.map(|shard| group(shard.shard, &shard.name)));
    if let Some(only) = only {
        groups.retain(|group| group.argument() == only || group.name == only);
        if groups.is_empty() {
            return Err(format!("there is no shard {only}"));
        }
    }
    let survey = Survey::take(nodes);
    for status in survey.running().cloned() {
        let http = status.addresses.http;
        let status = status.status.unwrap_or_default();
        let pardon = status.lost.is_some().then_some(Pardon {
            node: status.node,
            incarnation: status.incarnation,
        });
        for replica in status.manager.iter().chain(&status.groups) {
            let mut meant = groups.iter_mut();
            if let Some(group) = meant.find(|group| group.number == replica.group) {
                group.left.push(Left {
                    node: status.node,
                    http: http.clone(),
                    replica: replica.clone(),
                    pardon: pardon.clone(),
                });
            }
        }
    }
    Ok(groups)
}

fn print(group: &Group) {
    println!("{} has no majority. Surviving replicas:", group.title());
    let best = group.best().map(|best| best.node);
    for left in &group.left {
        let mut voters = left.replica.voters.clone();
        voters.sort_unstable();
        let voters: Vec<String> = voters.iter().map(u64::to_string).collect();
        let remark = match (left.is_whole(), best == Some(left.node)) {
            (false, _) => "  has an incomplete state",
            (true, true) => "  <- has most",
            (true, false) => "",
        };
        let damage = left.pardon.as_ref().map_or("", |_| "  DAMAGED");
        println!(
            "  node {}  last {} of term {}  commit {}  keys {}  hash {}  voters on nodes {}{damage}{remark}",
            left.node,
            left.replica.last,
            left.replica.last_term,
            left.replica.commit,
            left.replica.keys,
            left.replica.state_hash,
            voters.join(",")
        );
    }
    if group.left.is_empty() {
        println!("  no replica answers");
    }
}

/// Chooses the replicas to recover from, or fails with the reason why nothing is done.
fn choose<'a>(lost: &'a [Group], options: &Options) -> Result<Choice<'a>, String> {
    let Some(node) = options.from_node else {
        return Err(match lost.iter().find_map(Group::best) {
            Some(Left { node, .. }) => {
                format!("nothing was done. Choose the node to recover from: --from-node {node}")
            }
            None => "nothing was done. No node that answers has a replica to recover from. If no other node \
                 can start, keep all directories, and restore a backup into a new cluster with \
                 `kvorum ctl restore`"
                .to_owned(),
        });
    };
    let (here, others): (Vec<_>, Vec<_>) = lost.iter().partition(|group| group.on(node).is_some());
    if let Some(manager) = others.iter().find(|group| group.number == MANAGER) {
        return Err(format!(
            "nothing was done. Recover {} before the shards. Node {node} has no replica of the \
             manager: use --shard manager with a node that has one",
            manager.title()
        ));
    }
    if here.is_empty() {
        return Err(format!(
            "nothing was done. Node {node} has no replica of a group that needs recovery"
        ));
    }
    let mut chosen = Vec::new();
    for group in here {
        let left = group.on(node).expect("it is there");
        let title = group.title();
        if left.replica.paused_at.is_some() {
            return Err(format!(
                "nothing was done. Node {node} has paused {title}: see `kvorum ctl paused list`. Recover the \
                 other groups with --shard"
            ));
        }
        if !left.is_whole() {
            return Err(format!(
                "nothing was done. Node {node} has an incomplete state of {title}"
            ));
        }
        let best = group.best().expect("this one at least");
        if left.progress() < best.progress() && !options.even_if_behind {
            return Err(format!(
                "nothing was done. For {title}, node {} has more of the log: use that node for \
                 --shard {}, or add --even-if-behind",
                best.node,
                group.argument()
            ));
        }
        chosen.push((group, left));
    }
    if !options.i_accept_loss {
        return Err(format!(
            "nothing was done. Node {node} would continue alone. Writes that only the other \
             replicas had would be lost, and those replicas would never count again. If their \
             nodes will not return, add --i-accept-loss"
        ));
    }
    Ok(Choice { chosen, others })
}

fn carry_out(
    nodes: &[String],
    chosen: &[(&Group, &Left)],
    options: &Options,
) -> Result<Vec<Recovered>, String> {
    let secret = options.access.secret()?;
    let (mut recovered, (_, first)) = (Vec::new(), chosen[0]);
    if let Some(pardon) = &first.pardon {
        let pardoned: Result<Carried, _> =
            client::post(&first.http, PARDON_PATH, pardon, secret.as_ref());
        pardoned.map_err(|error| format!("nothing was done: {}", String::from(error)))?;
    }
    // The shard manager is recovered first, since its group has the number 0.
    for (group, left) in chosen {
        let now = recover(nodes, group, left, secret.as_ref())
            .map_err(|error| format!("{} is not recovered: {error}", group.title()))?;
        if !options.access.json {
            let keys = match group.number {
                MANAGER => String::new(),
                _ => format!(", {}", counted(now.keys, "keys")),
            };
            let (title, node, last) = (group.title(), left.node, left.replica.last);
            println!("{title} continues on node {node}: kept all {last} entries{keys}");
        }
        recovered.push(Recovered {
            shard: group.number,
            node: left.node,
            kept: left.replica.last,
            keys: now.keys,
            slots: now.slots,
        });
    }
    Ok(recovered)
}

/// Repeats the request to recover until the replica leads. Its node refuses until it is sure that the other
/// replicas are silent.
fn recover(
    nodes: &[String],
    group: &Group,
    left: &Left,
    secret: Option<&Secret>,
) -> Result<GroupStatus, String> {
    let begin = Instant::now();
    let mut error = "the surviving replica did not become the primary".to_owned();
    while begin.elapsed() < TIMEOUT {
        let ordered: Result<Carried, client::Error> = match group.number {
            MANAGER => {
                let (node, term) = (left.node, group.term());
                let order = RecoverManager { node, term };
                client::post(&left.http, PATH, &order, secret)
            }
            number => {
                let order = OperatorCommand::Recover {
                    shard: number.to_string(),
                    node: left.node,
                    term: group.term(),
                };
                let issuer = None;
                let given = Given { issuer, order };
                client::post(&left.http, "/api/v1/admin/cluster", &given, secret)
            }
        };
        if let Err(refused) = ordered {
            error = refused.into();
        }
        for _ in 0..POLLS {
            if let Some(now) = led_by(left).filter(|_| is_recorded(left)) {
                return Ok(now);
            }
            std::thread::sleep(POLL);
        }
        // Stop if the group has meanwhile elected a primary by itself: it was only slow, not lost.
        let now = poll(nodes, Some(&group.argument()))?;
        let mut leaders = now.iter().flat_map(|group| &group.left);
        if leaders.any(|one| one.replica.role == "leader" && !one.replica.recovered) {
            return Err("the group has a majority again: nothing to recover".to_owned());
        }
    }
    Err(error)
}

/// Returns true if the shard manager lists the forced recovery from this replica, so that tools can show it.
fn is_recorded(left: &Left) -> bool {
    let layout = client::get::<ClusterLayout>(&left.http, "/api/v1/cluster");
    let recoveries = layout.map(|layout| layout.recoveries);
    let is_it = |(shard, node)| (shard, node) == (left.replica.group, left.node);
    recoveries.is_ok_and(|all| all.iter().any(|one| is_it((one.shard, one.node))))
}

/// Warns if a recovered shard and the shard manager disagree on who owns a slot. That happens if the log
/// entry that moved the slot was lost. During a slot move they may also disagree for a while.
fn misplaced(nodes: &[String], recovered: &[Recovered]) -> Vec<String> {
    let layout = match layout(nodes) {
        Ok(layout) => layout,
        Err(error) => {
            return vec![format!(
                "the owners of the slots were not checked: {error}. See `kvorum ctl status`"
            )];
        }
    };
    let mut warnings = Vec::new();
    for shard in &layout.shards {
        let Some(now) = recovered.iter().find(|now| now.shard == shard.shard) else {
            continue;
        };
        let (serves, should) = (slots_of(&now.slots), slots_of(&shard.runs));
        let name = &shard.name;
        let count = serves.difference(&should).count();
        if count > 0 {
            warnings.push(format!(
                "{name} serves {} that the shard manager assigns elsewhere: these slots had just moved \
                 away, and have two owners now. See docs/operate/recovery.md",
                counted(count, "slots")
            ));
        }
        let count = should.difference(&serves).count();
        if count > 0 {
            warnings.push(format!(
                "{name} lacks {} that the shard manager assigns to it: these slots had just moved in, and \
                 nobody serves them. See docs/operate/recovery.md", counted(count, "slots")
            ));
        }
    }
    warnings
}

fn slots_of(runs: &[(u16, u16)]) -> BTreeSet<u16> {
    let runs = runs.iter();
    runs.flat_map(|(first, last)| *first..=*last).collect()
}

/// Returns the replica's current status, if it is the leader.
fn led_by(left: &Left) -> Option<GroupStatus> {
    let status: ProcessStatus = client::get(&left.http, "/api/v1/status").ok()?;
    let status = status.status?;
    let mut replicas = status.manager.into_iter().chain(status.groups);
    replicas.find(|now| now.group == left.replica.group && now.role == "leader")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(node: u64, last_term: u64, last: u64) -> Left {
        let replica = GroupStatus {
            group: 2,
            role: "follower".to_owned(),
            last_term,
            last,
            ..GroupStatus::default()
        };
        let http = String::new();
        Left {
            pardon: None,
            node,
            http,
            replica,
        }
    }

    fn group(left: Vec<Left>) -> Group {
        let name = "two".to_owned();
        let number = 2;
        Group { number, name, left }
    }

    fn options(from_node: Option<u64>, even_if_behind: bool) -> Options {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            options: Options,
        }
        let line: Line = clap::Parser::parse_from(["recover", "--i-accept-loss"]);
        Options {
            from_node,
            even_if_behind,
            ..line.options
        }
    }

    #[test]
    fn the_newest_last_entry_counts_before_the_length() {
        let lost = [group(vec![left(1, 3, 90), left(4, 5, 80), left(5, 5, 79)])];
        assert_eq!(lost[0].best().map(|best| best.node), Some(4));
        let refusal = |from, behind| choose(&lost, &options(from, behind)).err();
        assert!(
            refusal(None, false)
                .expect("refused")
                .contains("--from-node 4")
        );
        assert!(
            refusal(Some(5), false)
                .expect("refused")
                .contains("node 4 has more")
        );
        assert!(
            refusal(Some(2), false)
                .expect("refused")
                .contains("no replica")
        );
        assert_eq!(refusal(Some(4), false), None);
        assert_eq!(refusal(Some(1), true), None);
    }
}
