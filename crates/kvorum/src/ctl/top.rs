//! `kvorum ctl top`: the hottest keys, the largest keys, and the memory by prefix.

use clap::Args;
use kvorum_server::control::client;
use kvorum_server::control::data::top::{self, COUNT_MAX, Top};
use kvorum_server::control::data::type_label;

use super::cluster::{Access, print_json};
use super::summary::amount;

#[derive(Args)]
pub(super) struct Options {
    /// Number of rows in each list
    #[arg(long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=COUNT_MAX as i64))]
    count: u8,
    /// Show only keys that begin with this text, and group them by their next segment. A * stands for one
    /// segment, as in 'user:*:'
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    #[command(flatten)]
    pub(super) access: Access,
}

pub(super) fn run(nodes: &[String], options: &Options) -> Result<(), String> {
    let prefix = options.prefix.as_deref().unwrap_or_default();
    let path = top::path(options.count.into(), prefix);
    let top: Top = client::query_any(nodes, |node| client::get(node, &path))?;
    if options.access.json {
        return print_json(&top);
    }
    let hottest = top
        .hottest
        .iter()
        .map(|key| format!("{:>10}  {:>2}  {}", key.requests, key.database, key.key));
    print_table(
        "Hottest keys of the last minute (estimated)",
        "  requests  db  key",
        hottest,
    );
    let largest = top.largest.iter().map(|key| {
        format!(
            "{:>10}  {:<12}  {:>2}  {}",
            amount(key.bytes),
            type_label(&key.kind),
            key.database,
            key.key
        )
    });
    let title = format!("\nLargest keys ({} of {} examined)", top.examined, top.keys);
    print_table(&title, "      size  type          db  key", largest);
    let prefixes = top.prefixes.iter().map(|row| {
        let (size, share) = (
            amount(row.bytes),
            100.0 * row.bytes as f64 / top.bytes.max(1) as f64,
        );
        let name = if row.prefix == prefix && !prefix.contains('*') {
            "(other keys)"
        } else {
            &row.prefix
        };
        format!(
            "{size:>10}  {share:>3.0} %  {:>10}  {:>2}  {name}",
            row.keys, row.database
        )
    });
    print_table(
        "\nMemory by prefix (estimated)",
        "      size  share        keys  db  prefix",
        prefixes,
    );
    for gap in &top.gaps {
        eprintln!("kvorum: warning: {gap}");
    }
    Ok(())
}

fn print_table(title: &str, head: &str, rows: impl ExactSizeIterator<Item = String>) {
    println!("{title}\n  {}", if rows.len() == 0 { "none" } else { head });
    for row in rows {
        println!("  {row}");
    }
}
