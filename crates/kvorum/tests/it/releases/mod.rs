//! Clusters, data and backups of earlier releases.

pub(crate) mod data;
mod hold;
pub(crate) mod upgrade;
