//! Clusters, data and backups of earlier releases.

pub(crate) mod data;
mod fixtures;
pub(crate) mod hold;
pub(crate) mod upgrade;
