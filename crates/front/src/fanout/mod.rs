//! Requests that need the answers of several shards or nodes.
//!
//! - [`gather`]: keys of several slots; [`sweeps`] and [`flush`]: all keys;
//! - [`in_order`]: a range of ordered keys;
//! - [`broadcast`]: queries to all nodes; [`rows`]: queries about the clients of all nodes and routers;
//! - [`roll_call`]: which of them a pause has not reached; [`shared_info`]: one query for many INFOs;
//! - [`copies`]: how many disks have the logs of all shards.

mod broadcast;
mod copies;
pub(crate) mod flush;
pub(crate) mod gather;
mod in_order;
pub(crate) mod roll_call;
pub(crate) mod rows;
mod shared_info;
pub(crate) mod sweeps;

use std::collections::BTreeMap;

use kvorum_base::{ConnId, Prng};

use crate::config::Config;
use broadcast::{Findings, Totals};
use gather::Gathers;
use in_order::InOrder;
use sweeps::Sweep;

#[derive(Default, Debug)]
pub(crate) struct Fanout {
    gathers: Gathers,
    sweeps: BTreeMap<ConnId, Sweep>,
    in_order: BTreeMap<ConnId, InOrder>,
    /// For each client with a command such as INFO that needs data from all nodes: their answers so far.
    findings: BTreeMap<ConnId, Findings>,
    shared_info: shared_info::SharedInfo,
    relays: rows::Relays,
    copies: BTreeMap<ConnId, copies::Copies>,
    totals: Totals,
    /// The random generator for RANDOMKEY. It affects only replies.
    chance: Prng,
}

impl Fanout {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            chance: Prng::new(config.process_hash().into()),
            ..Self::default()
        }
    }

    pub(crate) fn findings(&self, conn: ConnId) -> Option<&Findings> {
        self.findings.get(&conn)
    }

    pub(crate) fn totals(&self) -> &Totals {
        &self.totals
    }

    pub(crate) fn closed(&mut self, conn: ConnId) {
        self.findings.remove(&conn);
        self.shared_info.closed(conn);
    }
}
