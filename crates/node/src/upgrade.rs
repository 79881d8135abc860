//! The operator's order about upgrades, as a row of the catalog. `store/hold.rs` obeys it.

use kvorum_kv::Catalog;

/// The lowest level whose binary can hold an upgrade.
pub const LEVEL_HOLDS: u32 = 5;

/// The key of the catalog row. Releases from 0.2.0 on store it without reading it, and no backup has it.
pub const ROW: &[u8] = b"bupgrade";

/// The last order of `kvorum ctl upgrade`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// No group may raise its level.
    Hold,
    /// The groups rise up to this level, whatever the nodes' flags say. The flags hold later upgrades.
    Finish(u32),
}

impl Order {
    /// Returns the upgrade order in a catalog, if it has one.
    #[must_use]
    pub fn of(catalog: &Catalog) -> Option<Self> {
        let row = std::str::from_utf8(catalog.rows().get(ROW)?).ok()?;
        let level = row
            .strip_prefix("finish ")
            .and_then(|rest| rest.parse().ok());
        Some(level.map_or(Self::Hold, Self::Finish))
    }

    /// Encodes the order as the value of its catalog row.
    #[must_use]
    pub fn row(self) -> Vec<u8> {
        match self {
            Self::Hold => "hold".into(),
            Self::Finish(level) => format!("finish {level}").into(),
        }
    }
}
