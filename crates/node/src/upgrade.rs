//! The operator's order about upgrades, as a row of the catalog. `store/hold.rs` obeys it.

use kvorum_kv::Catalog;

/// The first feature level (format version) whose binaries can keep new features off, to allow a downgrade.
pub const LEVEL_HOLDS: u32 = 5;

/// The key of the cluster-wide setting that records the last `kvorum ctl upgrade` command. Releases from
/// 0.2.0 on store this setting even if they do not understand it. Backups omit it.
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

    #[must_use]
    pub fn row(self) -> Vec<u8> {
        match self {
            Self::Hold => "hold".into(),
            Self::Finish(level) => format!("finish {level}").into(),
        }
    }
}
