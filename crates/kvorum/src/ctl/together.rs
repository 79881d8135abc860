//! `kvorum ctl together`: the slots that the shard manager keeps on one shard, since they are used together.

use clap::Subcommand;
use kvorum_base::words::counted;
use kvorum_server::control::cluster::together::BundleInfo;
use kvorum_server::control::cluster::{ClusterLayout, OperatorCommand};

use super::cluster::{Access, give, layout, print_json, runs_text};

#[derive(Subcommand)]
pub(super) enum Together {
    /// List the slots that the cluster keeps on one shard, with the reasons
    List,
    /// Move slots to one shard when requests use them together (the default)
    On,
    /// Stop moving slots to one shard. Slots that are already together stay in place
    Off,
    /// Release all slots that the cluster keeps on one shard. If requests still use them together, the
    /// cluster brings them together again
    Forget,
}

pub(super) fn run(nodes: &[String], command: &Together, access: &Access) -> Result<(), String> {
    let order = match command {
        Together::List => return list(&layout(nodes)?, access),
        Together::On => OperatorCommand::SetTogether { on: true },
        Together::Off => OperatorCommand::SetTogether { on: false },
        Together::Forget => OperatorCommand::ForgetTogether,
    };
    Ok(give(nodes, &order, access)?)
}

fn list(layout: &ClusterLayout, access: &Access) -> Result<(), String> {
    let together = &layout.together;
    if access.json {
        return print_json(together);
    }
    match together.on {
        None => println!("slots are brought together once all nodes are upgraded"),
        Some(false) => println!("off: no more slots are brought together"),
        Some(true) => println!(
            "on: {} of at most {} slots are kept together",
            bundled(layout),
            together.slots_max
        ),
    }
    for bundle in &together.bundles {
        println!("  {}", line_of(bundle, layout));
    }
    if !together.placed.is_empty() {
        let placed = runs_text(&together.placed);
        println!("  slots {placed} stay where an operator has placed them");
    }
    Ok(())
}

/// Returns the `kvorum ctl status` line, if any, on slots that are co-located since requests use them
/// together.
pub(super) fn summary(layout: &ClusterLayout) -> Option<String> {
    let text = match (bundled(layout), layout.together.on == Some(false)) {
        (0, false) => return None,
        (0, true) => "slots are not brought together".to_owned(),
        (slots, false) => counted(slots, "slots were brought together"),
        (slots, true) => counted(slots, "slots were brought together, and no more are"),
    };
    Some(format!("{text} (see 'kvorum ctl together list')"))
}

fn bundled(layout: &ClusterLayout) -> usize {
    let bundles = layout.together.bundles.iter();
    bundles.map(|bundle| bundle.slots.len()).sum()
}

fn line_of(bundle: &BundleInfo, layout: &ClusterLayout) -> String {
    let slots: Vec<String> = bundle.slots.iter().map(ToString::to_string).collect();
    let mut shards = layout.shards.iter();
    let shard = shards.find(|shard| Some(shard.shard) == bundle.shard);
    let why = match bundle.per_second {
        Some(rate) => format!("{rate} requests a second used them together"),
        None => "requests used them together with values too large to lend".to_owned(),
    };
    format!(
        "slots {}  {} {}  {why}",
        slots.join(","),
        if bundle.arrived { "on" } else { "moving to" },
        shard.map_or("-", |shard| &shard.name)
    )
}
