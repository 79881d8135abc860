//! Clusters, data and backups of earlier releases.

pub(crate) mod data;
mod fixtures;
mod floor;
pub(crate) mod hold;
pub(crate) mod upgrade;
