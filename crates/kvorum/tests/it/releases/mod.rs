//! Clusters, data and backups of earlier releases.

pub(crate) mod data;
pub(crate) mod hold;
pub(crate) mod upgrade;
