//! The operator's side of an upgrade: the order to hold it, which `store/hold.rs` obeys, and advice.

use kvorum_kv::{Catalog, LEVEL_FLOOR};

/// The key of the cluster-wide setting that records the last `kvorum ctl upgrade` command. Backups omit it.
pub const ROW: &[u8] = b"bupgrade";

/// The operator's last decision through `kvorum ctl upgrade`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpgradeDecision {
    /// No group may raise its feature level, so a downgrade stays possible.
    Hold,
    /// Allows groups to upgrade to this feature level, even on nodes that were started with the option that
    /// blocks upgrades. That option still blocks higher levels.
    Finish(u32),
}

impl UpgradeDecision {
    #[must_use]
    pub fn of(catalog: &Catalog) -> Option<Self> {
        let row = std::str::from_utf8(catalog.rows().get(ROW)?).ok()?;
        let level = row
            .strip_prefix("finish ")
            .and_then(|rest| rest.parse().ok());
        Some(level.map_or(Self::Hold, Self::Finish))
    }

    /// Returns whether a node whose binary has `level_max` holds the upgrade, by the catalog or by its flag.
    #[must_use]
    pub fn is_held(catalog: Option<&Catalog>, has_flag: bool, level_max: u32) -> bool {
        match catalog.and_then(Self::of) {
            Some(Self::Hold) => true,
            Some(Self::Finish(level)) if level >= level_max => false,
            _ => has_flag,
        }
    }

    #[must_use]
    pub fn row(self) -> Vec<u8> {
        match self {
            Self::Hold => "hold".into(),
            Self::Finish(level) => format!("finish {level}").into(),
        }
    }
}

/// Returns the refusal to run beside `peer`, which serves below [`LEVEL_FLOOR`].
#[must_use]
pub fn older_peer(peer: &str) -> String {
    format!(
        "{peer} is older than 0.{LEVEL_FLOOR}.0, or has not finished its upgrade to that release. A rolling \
         upgrade works only from there: upgrade all nodes to 0.{LEVEL_FLOOR}.0 first, and run its \
         `kvorum ctl upgrade finish`. Or stop all nodes, and then start them with this release"
    )
}
