//! `kvorum ctl shards|moves|primary|config`: queries and orders for the shard manager.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use kvorum_base::words::counted;
use kvorum_secret::Secret;
use kvorum_server::control::client::{self, Error};
use kvorum_server::control::cluster::{
    Carried, ClusterLayout, ConfigInfo, Given, Issuer, OperatorCommand,
};
use kvorum_server::control::health::group_name;
use kvorum_server::control::status::{MoveStatus, ProcessStatus};
use kvorum_server::credentials;

use super::survey::entrances;
use crate::login::LoginFlags;
use crate::shards::REPLICAS_DEFAULT;

#[derive(Subcommand)]
pub(super) enum Shards {
    /// List the shards with their current and target slot counts and their replicas
    List,
    /// Add shards; the cluster moves slots to them and keeps serving clients
    Add {
        /// Names of the new shards [default: one shard with a generated name]
        names: Vec<String>,
        /// Number of replicas of each new shard, each on a different node
        #[arg(long, value_name = "N")]
        replicas: Option<u8>,
    },
    /// Remove shards in the given order; a shard serves until all its slots have moved to others
    Remove {
        /// Names or numbers of the shards
        #[arg(required = true)]
        shard: Vec<String>,
    },
    /// Move slots to a shard; they stay there until you add, remove or rebalance shards
    Move {
        /// Slot numbers and ranges, such as 0-99,200
        slots: String,
        /// Name or number of the shard
        shard: String,
    },
    /// Spread the slots evenly over the shards
    Rebalance,
    /// Turn automatic shards on or off. If on, the cluster adds shards as load or data grows
    Auto {
        /// The new setting
        #[arg(value_parser = ["on", "off"])]
        setting: String,
    },
    /// Set the number of replicas of a shard
    Replicas {
        /// Name or number of the shard
        shard: String,
        /// Number of replicas
        replicas: u8,
    },
}

#[derive(Subcommand)]
pub(super) enum Moves {
    /// List the slot moves in progress
    List,
    /// Cancel a move, if it is not too late
    Cancel {
        /// Number of the move
        id: u64,
    },
    /// Limit the number of concurrent moves and replica changes
    #[command(group = clap::ArgGroup::new("limits").required(true).multiple(true))]
    Limit {
        /// Allow four moves and four replica changes per node, as in a new cluster.
        #[arg(long, group = "limits", conflicts_with_all = ["moves", "changes"])]
        per_node: bool,
        /// Maximum number of concurrent slot moves
        #[arg(long, group = "limits", value_name = "N")]
        moves: Option<u32>,
        /// Maximum number of shards that change their replicas concurrently
        #[arg(long, group = "limits", value_name = "N")]
        changes: Option<u32>,
    },
}

#[derive(Subcommand)]
pub(super) enum Primary {
    /// Transfer a shard's primary to a node. The primary returns there after a failover, until you rebalance
    /// the shards
    Transfer {
        /// Name or number of the shard
        shard: String,
        /// Number of the node
        node: u64,
    },
}

#[derive(Subcommand)]
pub(super) enum Config {
    /// Show a numbered config, which assigns slots to shards
    Query {
        /// Number of the config [default: the newest]
        number: Option<u64>,
    },
}

/// The flags that all commands for the shard manager share.
#[derive(Args)]
pub(super) struct Access {
    /// File with the cluster's secret (required to change the cluster from another machine)
    #[arg(long, global = true, env = "KVORUM_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) login: LoginFlags,
    /// Print the result as JSON
    #[arg(long, global = true)]
    pub(super) json: bool,
}

impl Access {
    /// Returns the secret of `--secret-file`, or else the one that `ctl` has found in a data directory.
    pub(super) fn secret(&self) -> Result<Option<Secret>, String> {
        match &self.secret_file {
            Some(file) => Secret::read(file).map(Some),
            None => Ok(credentials::secrets().map(|secrets| secrets.current.clone())),
        }
    }
}

pub(super) fn shards(named: &[String], command: Shards, access: &Access) -> Result<(), String> {
    let order = match command {
        Shards::List => return list_shards(&entrances(named)?, access),
        Shards::Add { names, replicas } => OperatorCommand::AddShards {
            names: match names.is_empty() {
                true => vec![None],
                false => names.into_iter().map(Some).collect(),
            },
            replicas: match replicas {
                Some(replicas) => replicas,
                None => replicas_default(&entrances(named)?)?,
            },
        },
        Shards::Remove { shard: shards } => {
            let nodes = entrances(named)?;
            let mut orders = shards
                .into_iter()
                .map(|shard| OperatorCommand::RemoveShard { shard });
            return Ok(orders.try_for_each(|order| give(&nodes, &order, access))?);
        }
        Shards::Move { slots, shard } => OperatorCommand::MoveSlots {
            slots: runs(&slots)?,
            shard,
        },
        Shards::Rebalance => OperatorCommand::Rebalance,
        Shards::Auto { setting } => OperatorCommand::SetAutoShards {
            on: setting == "on",
        },
        Shards::Replicas { shard, replicas } => OperatorCommand::SetReplicas { shard, replicas },
    };
    Ok(give(&entrances(named)?, &order, access)?)
}

pub(super) fn moves(nodes: &[String], command: &Moves, access: &Access) -> Result<(), String> {
    let order = match *command {
        Moves::List => return list_moves(nodes, access),
        Moves::Cancel { id } => OperatorCommand::CancelMove { id },
        Moves::Limit { per_node: true, .. } => OperatorCommand::LIMITS_PER_NODE,
        Moves::Limit { moves, changes, .. } => OperatorCommand::Configure { moves, changes },
    };
    Ok(give(nodes, &order, access)?)
}

pub(super) fn primary(nodes: &[String], command: Primary, access: &Access) -> Result<(), String> {
    let Primary::Transfer { shard, node } = command;
    Ok(give(
        nodes,
        &OperatorCommand::TransferPrimary { shard, node },
        access,
    )?)
}

pub(super) fn config(nodes: &[String], command: &Config, access: &Access) -> Result<(), String> {
    let Config::Query { number } = command;
    let path = match number {
        Some(number) => format!("/api/v1/config?number={number}"),
        None => "/api/v1/config".to_owned(),
    };
    let config: ConfigInfo = client::query_any(nodes, |node| client::get(node, &path))?;
    if access.json {
        return print_json(&config);
    }
    println!("config {}", config.number);
    for (name, runs) in &config.shards {
        println!("  {name}  {}", runs_text(runs));
    }
    Ok(())
}

/// Returns the default number of replicas for a new shard: three, or fewer if there are fewer nodes.
fn replicas_default(nodes: &[String]) -> Result<u8, String> {
    let layout = layout(nodes)?;
    let able = layout.nodes.iter().filter(|node| node.state == "in");
    Ok((able.count().min(usize::from(REPLICAS_DEFAULT)) as u8).max(1))
}

pub(super) fn layout(nodes: &[String]) -> Result<ClusterLayout, String> {
    let ask = |node: &str| client::get(node, "/api/v1/cluster");
    Ok(client::query_any(nodes, ask)?)
}

fn list_shards(nodes: &[String], access: &Access) -> Result<(), String> {
    let layout = layout(nodes)?;
    if access.json {
        return print_json(&layout);
    }
    print_shards(&layout);
    Ok(())
}

/// The maximum number of attempts to submit an admin request whose outcome is unknown.
const GIVES_MAX: usize = 3;

/// Submits an admin request, and prints the reply and a note on the work that remains.
pub(super) fn give(
    nodes: &[String],
    order: &OperatorCommand,
    access: &Access,
) -> Result<(), Error> {
    let carried = submit(nodes, order, access)?;
    match access.json {
        true => print_json(&carried)?,
        false => println!("{}", carried.text),
    }
    if let Some(text) = outstanding(nodes, order) {
        eprintln!("{text}");
    }
    Ok(())
}

/// Submits an admin request through any node that accepts it. The request has an idempotency token, so it can
/// be retried after an unknown outcome, and is executed once.
pub(super) fn submit(
    nodes: &[String],
    order: &OperatorCommand,
    access: &Access,
) -> Result<Carried, Error> {
    let secret = access.secret()?;
    let secret = secret.as_ref();
    let nothing = serde_json::json!({});
    let open = |node: &str| client::post(node, "/api/v1/admin/issuer", &nothing, secret);
    let Issuer { issuer } = client::query_any(nodes, open)?;
    let given = Given {
        issuer: Some(issuer),
        order: order.clone(),
    };
    let mut tries = nodes
        .iter()
        .cycle()
        .take(GIVES_MAX.max(nodes.len()))
        .peekable();
    loop {
        let node = tries.next().expect("at least one");
        match client::post(node, "/api/v1/admin/cluster", &given, secret) {
            Ok(carried) => return Ok(carried),
            Err(error) if error.is_refusal() || tries.peek().is_none() => return Err(error),
            Err(error) => eprintln!("{error}; asking again"),
        }
    }
}

/// Returns a note on the work that remains after the shard manager has recorded `order`.
fn outstanding(nodes: &[String], order: &OperatorCommand) -> Option<String> {
    // Warn if the change needs more nodes than there are, since it would wait for ever.
    let shortage = |layout: &ClusterLayout, without: Option<u64>, replicas: u8| {
        let able = layout.nodes.iter();
        let able = able
            .filter(|one| one.state == "in" && Some(one.node) != without)
            .count();
        match able < usize::from(replicas) {
            true => format!(
                "\nWARNING: a shard needs {}, but only {able} can take a replica. The change \
                 cannot finish until you add a node, or lower the number with 'kvorum ctl shards replicas'.",
                counted(replicas, "nodes")
            ),
            false => String::new(),
        }
    };
    Some(match *order {
        OperatorCommand::DrainNode {
            node,
            draining: true,
        } => {
            let layout = layout(nodes).unwrap_or_default();
            let own = layout
                .shards
                .iter()
                .filter(|shard| shard.nodes.contains(&node));
            let replicas = own.map(|shard| shard.replicas_wanted).max();
            format!(
                "Only the order is recorded. Keep node {node} and its directory until 'kvorum ctl status' \
                 shows it as drained.{}",
                shortage(&layout, Some(node), replicas.unwrap_or(0))
            )
        }
        OperatorCommand::SetReplicas { replicas, .. } => format!(
            "Only the order is recorded: 'kvorum ctl shards list' shows the replicas.{}",
            layout(nodes).map_or_else(
                |_| String::new(),
                |layout| shortage(&layout, None, replicas)
            )
        ),
        OperatorCommand::RemoveShard { .. } => {
            "The shard holds its keys until 'kvorum ctl shards list' shows it \
            without slots. Keep its nodes running."
                .to_owned()
        }
        OperatorCommand::CancelMove { .. } => {
            "A move that is in its last step finishes nevertheless: 'kvorum ctl \
            shards list' shows where the slots are once the move has ended."
                .to_owned()
        }
        _ => return None,
    })
}

pub(super) fn print_json(value: &impl serde::Serialize) -> Result<(), String> {
    let text = serde_json::to_string_pretty(value).map_err(|error| error.to_string())?;
    println!("{text}");
    Ok(())
}

pub(super) fn print_shards(layout: &ClusterLayout) {
    for shard in &layout.shards {
        let nodes: Vec<_> = shard.nodes.iter().map(ToString::to_string).collect();
        let slots = match shard.slots == shard.slots_wanted {
            true => counted(shard.slots, "slots"),
            false => format!(
                "{} of {}",
                shard.slots,
                counted(shard.slots_wanted, "slots")
            ),
        };
        let missing = usize::from(shard.replicas_wanted).saturating_sub(shard.nodes.len());
        let missing = match missing {
            0 => String::new(),
            some => format!("  {} missing", counted(some, "replicas")),
        };
        println!(
            "  shard {} {}  {}  {slots}  on nodes {}{missing}  {}",
            shard.shard,
            shard.name,
            shard.state,
            nodes.join(","),
            runs_text(&shard.runs)
        );
    }
    for recovery in &layout.recoveries {
        let what = group_name(recovery.shard);
        println!(
            "  {what} lost its majority and was recovered from node {} at entry {}: writes that \
             only the other replicas had are lost",
            recovery.node, recovery.at
        );
    }
}

/// Prints the slot moves in progress, each with its progress if its sending node answers.
fn list_moves(nodes: &[String], access: &Access) -> Result<(), String> {
    let layout = layout(nodes)?;
    let asked = layout.nodes.iter().filter_map(|node| {
        let status: ProcessStatus = client::get_soon(&node.http, "/api/v1/status").ok()?;
        status.status
    });
    let progress: BTreeMap<u64, MoveStatus> = asked
        .flat_map(|status| status.moves)
        .map(|moving| (moving.id, moving))
        .collect();
    if access.json {
        return print_json(&serde_json::json!({ "open": layout.moves, "progress": progress }));
    }
    if layout.moves.is_empty() {
        println!("no moves");
    }
    for open in &layout.moves {
        let from = open
            .from
            .map_or_else(|| "-".to_owned(), |from| from.to_string());
        let cancelled = if open.cancelled {
            "  to be cancelled"
        } else {
            ""
        };
        let progress = progress
            .get(&open.id)
            .map_or_else(String::new, progress_text);
        println!(
            "  move {}  {}  shard {from} -> shard {}{progress}{cancelled}",
            open.id,
            counted(open.slots, "slots"),
            open.to
        );
    }
    Ok(())
}

fn progress_text(moving: &MoveStatus) -> String {
    let left = moving
        .left_s()
        .map_or_else(String::new, |left| format!("  {left} s left"));
    format!(
        "  {}  {} of {} bytes  {} bytes/s{left}",
        moving.phase,
        moving.sent_bytes,
        moving.bytes,
        moving.rate()
    )
}

/// Formats slot ranges briefly, as in `0-99,200`.
pub(super) fn runs_text(runs: &[(u16, u16)]) -> String {
    const SHOWN: usize = 6;
    let run = |(first, last): &(u16, u16)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    let shown: Vec<_> = runs.iter().take(SHOWN).map(run).collect();
    let more = match runs.len().saturating_sub(SHOWN) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("{}{more}", shown.join(","))
}

/// Parses slot numbers and ranges, such as `0-99,200`.
fn runs(text: &str) -> Result<Vec<(u16, u16)>, String> {
    let run = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let number = |text: &str| text.trim().parse::<u16>().ok().filter(|slot| *slot < 16384);
        match (number(first), number(last)) {
            (Some(first), Some(last)) if first <= last => Ok((first, last)),
            _ => Err(format!(
                "{part} is not a slot or a range: write slots as in 0-99,200"
            )),
        }
    };
    text.split(',').map(run).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_read_as_people_write_them() {
        assert_eq!(runs("0-99,200"), Ok(vec![(0, 99), (200, 200)]));
        assert_eq!(runs("16383"), Ok(vec![(16383, 16383)]));
        for wrong in ["", "5-", "9-3", "16384", "a", "1,,2"] {
            assert!(runs(wrong).is_err(), "{wrong}");
        }
    }
}
