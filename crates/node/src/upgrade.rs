//! The operator's order about upgrades, as a row of the catalog. `store/hold.rs` obeys it.

use kvorum_kv::Catalog;

/// The lowest feature level whose binary can block an upgrade, to keep a downgrade possible.
pub const LEVEL_HOLDS: u32 = 5;

/// The key of the upgrade order among the cluster-wide settings. Releases from 0.2.0 on store it even if they
/// do not understand it, and backups omit it.
pub const ROW: &[u8] = b"bupgrade";

/// The last order of `kvorum ctl upgrade`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// No group may raise its feature level, so a downgrade stays possible.
    Hold,
    /// Groups may rise to this feature level even on nodes started with the option to block upgrades. That
    /// option still blocks later upgrades.
    Finish(u32),
}

impl Order {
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
