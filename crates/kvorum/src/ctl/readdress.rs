//! `kvorum ctl readdress`: new addresses for all nodes, in the directories of stopped nodes.
//!
//! The directories may lie on different machines. So the result depends only on the flags and the cluster,
//! and the command may be repeated. [`kvorum_server::addresses`] says how nodes use it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;
use kvorum_server::addresses::{Moved, known_nodes};
use kvorum_server::config::Advertised;
use kvorum_server::control::client;
use kvorum_server::control::discovery::ports::STATUS_PATH;
use kvorum_server::control::status::ProcessStatus;
use kvorum_server::credentials;
use kvorum_server::identity::{Manifest, State, split_address};
use kvorum_server::lock::DirectoryLock;
use kvorum_server::secrets::Secrets;

type Nodes = BTreeMap<u64, Advertised>;

#[derive(Args)]
pub(super) struct Options {
    /// Data directories of stopped nodes
    #[arg(value_name = "DIR", required = true)]
    dirs: Vec<PathBuf>,
    /// New address of every node, such as 1=db1,2=db2:7002. HOST alone keeps the node's ports. HOST:PORT sets
    /// the client port, and shifts the other ports by the same amount. CLIENT/REPLICA/PEER/HTTP sets all four
    /// addresses
    #[arg(long, value_name = "NODE=ADDR,...", value_delimiter = ',')]
    to: Vec<String>,
    /// Turn these directories into a separate cluster, which can run beside the original
    #[arg(long, requires = "to")]
    new_cluster: bool,
}

pub(super) fn run(options: &Options) -> Result<(), String> {
    let mut changes = Vec::new();
    for dir in &options.dirs {
        let manifest = started_manifest(dir)?;
        let old = known_nodes(dir, &manifest)?;
        if options.to.is_empty() {
            print(dir, &manifest, &old);
            continue;
        }
        let (lock, new) = (DirectoryLock::take(dir)?, new_addresses(&options.to, &old)?);
        let copy = options.new_cluster.then(|| id_of_copy(&manifest, &new));
        credentials::set_secrets(Secrets::load(dir, &manifest)?);
        match copy {
            None => check_stopped(&manifest, &old, &new)?,
            Some(_) if copy == manifest.plan.copy => {}
            Some(_) => check_apart(&old, &Moved::load(dir)?, &new)?,
        }
        changes.push((dir, lock, manifest, new, copy));
    }
    for (dir, _lock, mut manifest, new, copy) in changes {
        // Store the copy's new cluster id before its new addresses. After a crash in between, the node still
        // has the original cluster's addresses, but the original refuses the new id.
        manifest.plan.copy = copy.or(manifest.plan.copy);
        manifest
            .store(dir)
            .map_err(|error| format!("cannot write to {}: {error}", dir.display()))?;
        Moved(new.clone()).store(dir)?;
        print(dir, &manifest, &new);
    }
    if !options.to.is_empty() {
        println!("Once every directory has these addresses, start each node at its own.");
    }
    if options.new_cluster {
        println!(
            "The copy has the original's secret and users. Give it another location for its backups."
        );
    }
    Ok(())
}

fn started_manifest(dir: &Path) -> Result<Manifest, String> {
    Manifest::load(dir)?
        .filter(|manifest| manifest.state == State::Started)
        .ok_or_else(|| {
            format!(
                "{} is not the directory of a cluster's node: give the --dir of `kvorum node`",
                dir.display()
            )
        })
}

fn print(dir: &Path, manifest: &Manifest, nodes: &Nodes) {
    println!(
        "{} is node {} of cluster {}",
        dir.display(),
        manifest.node,
        manifest.plan.cluster_name()
    );
    for (node, addresses) in nodes {
        let [client, replica, peer, http] = addresses.all();
        println!("  node {node}  clients {client}  replicas {replica}  peers {peer}  http {http}");
    }
}

/// Parses `--to`. It must name every node: a forgotten one would keep an address in the original cluster.
fn new_addresses(given: &[String], old: &Nodes) -> Result<Nodes, String> {
    let (mut new, mut taken) = (Nodes::new(), BTreeSet::new());
    for text in given
        .iter()
        .map(|text| text.trim())
        .filter(|text| !text.is_empty())
    {
        let wrong =
            || format!("--to {text}: write NODE=HOST or NODE=HOST:PORT, such as 1=db1:7001");
        let (node, address) = text.split_once('=').ok_or_else(wrong)?;
        let node = node.trim().parse().map_err(|_| wrong())?;
        if !old.contains_key(&node) && !address.contains('/') {
            return Err(format!(
                "this directory knows no node {node}. If it joined later, give its four addresses"
            ));
        }
        let addresses = moved(old.get(&node), address.trim()).ok_or_else(wrong)?;
        if let Some(twice) = addresses
            .all()
            .iter()
            .find(|address| !taken.insert(address.to_string()))
        {
            return Err(format!(
                "--to uses {twice} twice: give each node its own host or port"
            ));
        }
        if new.insert(node, addresses).is_some() {
            return Err(format!("--to names node {node} twice"));
        }
    }
    match old.iter().find(|(node, _)| !new.contains_key(node)) {
        Some((node, at)) => Err(format!(
            "--to lacks node {node}, now at {}: name every node, also one that stays or is lost",
            at.client
        )),
        None => Ok(new),
    }
}

/// Expands one address of `--to` into a node's four addresses.
fn moved(old: Option<&Advertised>, text: &str) -> Option<Advertised> {
    let four: Vec<String> = match old.filter(|_| !text.contains('/')) {
        None => text.split('/').map(str::to_owned).collect(),
        Some(old) => {
            let port_of = |address| split_address(address).ok().map(|(_, port)| i32::from(port));
            let (host, shift) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
                Some((host, _)) => (host, port_of(text)? - port_of(&old.client)?),
                None => (text, 0),
            };
            let shifted = old
                .all()
                .map(|address| Some(format!("{host}:{}", port_of(address)? + shift)));
            shifted.into_iter().collect::<Option<_>>()?
        }
    };
    let [client, replica, peer, http] = four.try_into().ok()?;
    let new = Advertised {
        client,
        replica,
        peer,
        http,
        zone: None,
        host: None,
    };
    (!text.contains(char::is_whitespace)
        && Advertised::from_cluster(&new.to_cluster().ok()?) == new)
        .then_some(new)
}

fn id_of_copy(manifest: &Manifest, new: &Nodes) -> u64 {
    let places: Vec<_> = new
        .iter()
        .map(|(node, at)| format!("{node}={}", at.client))
        .collect();
    let halves = [places.join(","), places.join(" and ")];
    let [high, low] = halves.map(|text| u64::from(kvorum_base::crc::crc32c(text.as_bytes())));
    manifest.plan.cluster ^ (high << 32 | low | 1)
}

/// Checks that no node of the cluster still runs at an old address that is being given up.
fn check_stopped(manifest: &Manifest, old: &Nodes, new: &Nodes) -> Result<(), String> {
    let name = Some(manifest.plan.cluster_name());
    for at in old
        .values()
        .filter(|at| new.values().all(|other| other.http != at.http))
    {
        if client::get_soon::<ProcessStatus>(&at.http, STATUS_PATH)
            .is_ok_and(|status| status.cluster == name)
        {
            return Err(format!(
                "the cluster still runs at {}: stop it, or add --new-cluster to run this copy beside it",
                at.client
            ));
        }
    }
    Ok(())
}

/// Checks that a copied cluster reuses no address of its original, even if that is stopped. Both have the
/// same secret, so a node of one would forward requests to the other. `given` holds the addresses that an
/// earlier run of this command has assigned to the copy.
fn check_apart(old: &Nodes, given: &Moved, new: &Nodes) -> Result<(), String> {
    let of_original = old.iter().filter(|(node, _)| !given.0.contains_key(node));
    let of_original: BTreeSet<_> = of_original.flat_map(|(_, at)| at.all()).collect();
    match new
        .values()
        .flat_map(Advertised::all)
        .find(|address| of_original.contains(address))
    {
        Some(address) => Err(format!(
            "{address} is an address of the original: give every node of the copy a new one"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readdressed(to: &str) -> Result<Vec<String>, String> {
        let at = |host| {
            moved(
                None,
                &format!("{host}:7001/{host}:7051/inner:7101/{host}:80"),
            )
            .expect("addresses")
        };
        let given: Vec<_> = to.split(',').map(str::to_owned).collect();
        let new = new_addresses(&given, &Nodes::from([(1, at("a")), (2, at("b"))]))?;
        Ok(new.values().map(|at| at.all().join(" ")).collect())
    }

    #[test]
    fn ports_stay_or_keep_their_distance() {
        let expected = [
            "[::1]:7001 [::1]:7051 [::1]:7101 [::1]:80",
            "y:8001 y:8051 y:8101 y:1080",
        ];
        assert_eq!(
            readdressed("2=y:8001, 1=[::1],"),
            Ok(expected.map(str::to_owned).into())
        );
    }

    #[test]
    fn a_wrong_list_is_refused_with_its_cause() {
        for (to, cause) in [
            ("1=x", "lacks node 2, now at b:7001"),
            ("1=x,2=x", "uses x:7001 twice"),
            ("1=x,1=y", "node 1 twice"),
            ("1=x,2=y,3=z", "knows no node 3"),
            ("x,y", "write NODE=HOST"),
            ("1=,2=y", "write NODE=HOST"),
            ("1=x:65500,2=y", "write NODE=HOST"),
            ("1=fd00::7001,2=y", "write NODE=HOST"),
        ] {
            assert!(readdressed(to).expect_err(to).contains(cause), "{to}");
        }
    }
}
