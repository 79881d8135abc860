//! Clusters that begin, grow, shrink and move.

mod addresses;
mod balance;
mod bandwidth;
pub(crate) mod bundles;
mod churn;
pub(crate) mod cluster;
mod init;
pub(crate) mod membership;
pub(crate) mod moves;
mod orders;
mod readdress;
mod zones;
