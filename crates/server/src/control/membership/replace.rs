//! A node that is out of service replaces itself: it collects the facts over HTTP, as `ctl nodes can-stop`
//! does, and `crates/node/src/replacement.rs` decides.
//!
//! The process then stores the [marker](super::marker), and executes its program anew. So it needs no
//! supervisor, and nothing of the old id stays in memory.

use std::os::unix::process::CommandExt;
use std::sync::Arc;
use std::time::Duration;

use kvorum_base::{GroupId, NodeId, Planted};
use kvorum_manager::MANAGER;
use kvorum_node::Control;
use kvorum_node::limits::REPLACEMENTS_APART_MS;
use kvorum_node::replacement::{CHOOSE_A_SIDE, Facts, Group, Listing, Wait, may_drop_files};
use kvorum_secret::random_id;
use serde::{Deserialize, Serialize};

use super::marker::{Record, old_folder};
use crate::addresses::known_nodes;
use crate::control::cluster::{Carried, Failure};
use crate::control::discovery::survey::{Survey, facts};
use crate::control::health::group_name;
use crate::control::http::auth::unix_ms;
use crate::control::status::NodeStatus;
use crate::control::{ControlState, Phase, lock};
use crate::identity::Manifest;

pub const PATH: &str = "/api/v1/admin/replace";
/// The pause between two looks at the node, and between two surveys of the cluster.
const POLL: Duration = Duration::from_secs(1);

/// An operator's order to replace a node. A replay is refused, since the id is gone by then.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replace {
    pub node: u64,
}

/// The node whose place a new node has taken, after damage or with an empty directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replaced {
    pub node: u64,
    pub at_ms: u64,
    /// What was wrong with that node.
    pub reason: String,
}

/// Why a node that is out of service has not replaced itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Waiting {
    /// A sentence for the operator.
    pub reason: String,
    /// True if `kvorum ctl nodes replace` is the remedy.
    pub needs_order: bool,
}

#[derive(Default, Debug)]
pub(crate) struct Replacement {
    /// The replacement that this process has found unfinished at its start.
    pub(crate) joining: Option<Record>,
    pub(crate) replaced: Option<Replaced>,
    waiting: Option<Waiting>,
    /// True once this process has stored the marker.
    is_due: bool,
}

impl Replacement {
    pub(crate) fn add_to(&self, status: &mut NodeStatus) {
        let is_recent = |last: &Replaced| unix_ms() < last.at_ms + REPLACEMENTS_APART_MS;
        status.replaced = self.replaced.clone().filter(is_recent);
        status.waiting.clone_from(&self.waiting);
    }
}

impl From<String> for Waiting {
    fn from(reason: String) -> Self {
        let needs_order = false;
        Self {
            reason,
            needs_order,
        }
    }
}

impl Waiting {
    fn of(wait: Wait, status: &NodeStatus) -> Self {
        let has_side = (status.lost.as_ref()).is_some_and(|why| why.ends_with(CHOOSE_A_SIDE));
        let reason = match wait {
            Wait::Removed => "It was removed from the cluster".to_owned(),
            Wait::Drained => "It is drained: remove it, or undrain it".to_owned(),
            Wait::Suspended => "Only an operator can tell whether its files are needed".to_owned(),
            Wait::TooSoon => "It has replaced a node in the last day: check its disk".to_owned(),
            Wait::NoMajority(group) => format!(
                "Its files may be needed, since {} has no majority that is up to date",
                group_name(group.get())
            ),
            Wait::Unproven(node) => format!(
                "Node {node} has not shown it all the writes that it once reported: check their link"
            ),
            Wait::Unrecorded => "The shard manager has not recorded the damage yet".to_owned(),
        };
        let needs_order = wait == Wait::TooSoon || wait == Wait::Suspended && !has_side;
        Self {
            reason,
            needs_order,
        }
    }
}

impl ControlState {
    /// Starts the thread that replaces this node if it is out of service, and deletes its predecessors'
    /// files.
    pub(crate) fn watch_for_damage(self: &Arc<Self>, manifest: &Manifest) -> Result<(), String> {
        let mut kept = Vec::new();
        if let Ok(Some(record)) = Record::last(&self.dir) {
            kept = record.kept;
            lock(&self.replacement).replaced = Some(Replaced {
                node: record.marker.node,
                at_ms: record.at_ms,
                reason: record.reason,
            });
        }
        let (shared, manifest) = (Arc::clone(self), manifest.clone());
        crate::threads::spawn("kvorum-replace", move || shared.watch(&manifest, kept))
            .map_err(|error| format!("cannot start a thread: {error}"))
    }

    fn watch(&self, manifest: &Manifest, mut kept: Vec<u64>) {
        let mut is_unwanted = false;
        loop {
            std::thread::sleep(POLL);
            kept.retain(|old| !self.maybe_drop_files(*old, manifest));
            let is_removed = self.check_member().is_err();
            let is_lost = (self.published()).is_some_and(|(_, status)| status.lost.is_some());
            let is_due = lock(&self.replacement).is_due;
            let is_out = if is_removed { !is_unwanted } else { is_lost };
            let outcome = (is_due.then_some(Ok(())))
                .or_else(|| is_out.then(|| self.begin_replacement(manifest, false)));
            if outcome == Some(Ok(())) {
                // If the mailbox is full, the next round tries again.
                let _ = self.send_control(Control::Shutdown);
            }
            let waiting = outcome.and_then(Result::err);
            let earlier = std::mem::replace(&mut lock(&self.replacement).waiting, waiting.clone());
            let Some(now) = waiting else { continue };
            is_unwanted = is_removed && now == Waiting::of(Wait::Removed, &NodeStatus::default());
            if !is_unwanted && earlier.as_ref() != Some(&now) {
                tracing::warn!("this node does not replace itself yet. {}", now.reason);
            }
        }
    }

    /// Deletes the files of a predecessor once nobody can need them. Returns true if that was tried.
    fn maybe_drop_files(&self, old: u64, manifest: &Manifest) -> bool {
        let (own, folder) = (NodeId(manifest.node), old_folder(&self.dir, old));
        let is_due = (self.cluster())
            .is_some_and(|state| may_drop_files(&state, NodeId(old), own, Planted::default()));
        if is_due && folder.exists() {
            match std::fs::remove_dir_all(&folder) {
                Ok(()) => tracing::info!("deleted {}: node {old} is removed", folder.display()),
                Err(error) => tracing::warn!("cannot delete {}: {error}", folder.display()),
            }
        }
        is_due
    }

    /// Carries out `kvorum ctl nodes replace`.
    ///
    /// Only a node that is out of service or lacks files obeys. Such nodes do not count for each other's
    /// majority, so two orders at once are as safe as one after the other.
    ///
    /// # Errors
    /// If the order is meant for another node, or the replacement is not safe now.
    pub async fn replace(self: Arc<Self>, node: u64) -> Result<Carried, Failure> {
        let own = (self.status_now().await).filter(|(_, status)| status.node == node);
        let (Phase::Started(manifest), Some((_, status))) = (self.phase(), own) else {
            return Err(format!("this is not node {node}").into());
        };
        if status.lost.is_none() && status.missing_file.is_none() {
            let text = format!("node {node} is not damaged. To retire it, drain it");
            return Err(text.into());
        }
        let begun = tokio::task::spawn_blocking(move || self.begin_replacement(&manifest, true));
        match begun.await.expect("a panic ends the process") {
            Ok(()) => Ok(Carried {
                text: format!("node {node} joins as a new node"),
            }),
            Err(Waiting { reason, .. }) => Err(format!("node {node} stays. {reason}").into()),
        }
    }

    /// Stores the marker, if a replacement is safe now.
    fn begin_replacement(&self, manifest: &Manifest, is_ordered: bool) -> Result<(), Waiting> {
        let known = known_nodes(&self.dir, manifest)?.into_values();
        let own = self.settings.advertised.http.clone();
        let named = Vec::from_iter([own].into_iter().chain(known.map(|node| node.http)));
        let earlier = Survey::take(&named);
        std::thread::sleep(POLL);
        let survey = Survey::take(&named);
        let (Some((_, status)), Some(secrets)) = (self.published(), self.secrets()) else {
            return Err("It is still starting".to_owned().into());
        };
        let (last, at_ms) = (Record::last(&self.dir), unix_ms());
        let (listing, groups) = self.place_in(manifest, &survey, &earlier);
        let member = manifest.plan.member(manifest.node);
        let facts = Facts {
            node: NodeId(manifest.node),
            cluster: manifest.plan.outward_id(),
            directory: member.map_or(0, |member| member.directory),
            listing,
            groups,
            unproven: status.unproven.clone(),
            is_suspended: status.is_suspended,
            is_ordered,
            // An unreadable record may be recent.
            replaced_ago_ms: last.as_ref().map_or(Some(0), |last| {
                last.as_ref().map(|last| at_ms.saturating_sub(last.at_ms))
            }),
            planted: Planted::default(),
        };
        let marker = (facts.decide(random_id())).map_err(|wait| Waiting::of(wait, &status))?;
        let folder = old_folder(&self.dir, manifest.node);
        if folder.exists() {
            return Err(format!("Its files need the name {}", folder.display()).into());
        }
        let mut kept = last.ok().flatten().map_or_else(Vec::new, |last| last.kept);
        kept.retain(|old| old_folder(&self.dir, *old).exists());
        // The peers of a removed node could not show it that they have all its writes.
        kept.extend((listing != Listing::Succeeded).then_some(manifest.node));
        let missing = (status.missing_file.as_ref()).map(|path| format!("it has lost {path}"));
        let returned = format!(
            "its directory has come back after its removal. Delete {} once you miss no data",
            folder.display()
        );
        let others = survey.members.values().map(|member| member.http.clone());
        let record = Record {
            marker,
            secret: secrets.current.to_hex(),
            peers: others.filter(|http| *http != named[0]).collect(),
            at_ms,
            reason: status.lost.clone().or(missing).unwrap_or(returned),
            kept,
        };
        Ok(self.store_marker(&record)?)
    }

    fn store_marker(&self, record: &Record) -> Result<(), String> {
        // The thread and an order may both get here. A second step would move the files under this process.
        let _alone = lock(&self.replacing);
        if !lock(&self.replacement).is_due {
            record.take_step(&self.dir)?;
            lock(&self.replacement).is_due = true;
            let folder = old_folder(&self.dir, record.marker.node);
            tracing::warn!(
                "this node moves its files to {}, and joins as a new node",
                folder.display()
            );
        }
        Ok(())
    }

    /// Returns what the shard manager says of this node, and the groups that must do without its files.
    fn place_in(
        &self,
        manifest: &Manifest,
        survey: &Survey,
        earlier: &Survey,
    ) -> (Listing, Vec<Group>) {
        let is_own = survey.cluster == Some(manifest.plan.cluster_name());
        let Some(layout) = survey.layout.as_ref().filter(|_| is_own) else {
            let unknown = Group {
                id: MANAGER,
                voters: 0,
                up_to_date: Vec::new(),
            };
            return (Listing::Member, vec![unknown]);
        };
        let here =
            (layout.nodes.iter()).filter(|known| known.http == self.settings.advertised.http);
        let here = Vec::from_iter(here.map(|known| known.node));
        let listing = match layout.node(manifest.node) {
            Some(own) if own.draining => Listing::Drained,
            Some(own) if own.state == "damaged" => Listing::Damaged,
            Some(_) => Listing::Member,
            None if here.is_empty() || here.iter().any(|node| survey.answers(*node)) => {
                Listing::Removed
            }
            None => Listing::Succeeded,
        };
        let is_here = |node: &u64| *node == manifest.node || here.contains(node);
        let shards = (layout.shards.iter()).filter(|shard| shard.nodes.iter().any(is_here));
        let ids = Vec::from_iter(shards.map(|shard| GroupId(shard.shard)));
        let mut groups = facts(survey, &[]).voters_up_to_date(&facts(earlier, &[]));
        groups.retain(|group| group.id == MANAGER || ids.contains(&group.id));
        (listing, groups)
    }

    /// Returns true if the process has stopped only to start again as a new node.
    pub(crate) fn starts_anew(&self) -> bool {
        lock(&self.replacement).is_due && !lock(&self.stop).requested
    }
}

/// Executes this program again, with the same arguments. Returns only if that fails, with the reason.
pub(crate) fn start_anew() -> String {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    // After an upgrade of the package, this process's own file is gone.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = std::process::Command::new(program.unwrap_or_else(|| name.clone().into()));
    // `kvorum up` has deleted its file by now, and the marker has the secret.
    if std::env::var_os("KVORUM_SECRET_FILE")
        .is_some_and(|file| !std::path::Path::new(&file).exists())
    {
        command.env_remove("KVORUM_SECRET_FILE");
    }
    let error = command.arg0(name).args(arguments).exec();
    format!("cannot restart as a new node ({error}): start this node again")
}
