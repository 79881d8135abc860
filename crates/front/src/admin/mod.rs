//! Commands about the process and the cluster. Each uses several parts, and names them in its signature.
//!
//! - [`changes`]: changes of the catalog; [`config`]: CONFIG, and the settings in force;
//! - [`info`]: INFO; [`clients`]: commands about other clients.

pub(crate) mod audited;
pub(crate) mod changes;
pub(crate) mod clients;
pub(crate) mod config;
pub(crate) mod info;
pub(crate) mod installs;
