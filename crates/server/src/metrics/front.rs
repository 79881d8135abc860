//! The Prometheus metrics of a front end. A node and a router put different prefixes before the names.

use super::{Counter, Figure, Kind, Page};
use crate::control::status::routing::{NodeReport, Routing};

#[derive(Default, Debug)]
pub struct SocketMetrics {
    pub(crate) turns: Counter,
    pub(crate) client_reads: Counter,
    pub(crate) client_writes: Counter,
    pub(crate) client_bytes_in: Counter,
    pub(crate) client_bytes_out: Counter,
    pub(crate) clients_accepted: Counter,
    pub(crate) clients_refused: Counter,
    pub(crate) clients_open: Counter,
    pub(crate) link_bytes_out: Counter,
}

impl SocketMetrics {
    pub(crate) fn write_metrics(&self, prefix: &str, page: &mut Page) {
        let mut total = |name: &str, counter: &Counter, help| {
            page.single(
                &format!("{prefix}_{name}_total"),
                help,
                Kind::Counter,
                counter.get(),
            );
        };
        total("turns", &self.turns, "Event loop turns.");
        total(
            "client_reads",
            &self.client_reads,
            "Reads of client sockets that returned data.",
        );
        total(
            "client_received_bytes",
            &self.client_bytes_in,
            "Bytes from clients.",
        );
        total(
            "client_sent_bytes",
            &self.client_bytes_out,
            "Bytes to clients.",
        );
        total(
            "clients_accepted",
            &self.clients_accepted,
            "Client connections accepted.",
        );
        total(
            "clients_refused",
            &self.clients_refused,
            "Client connections refused: too many.",
        );
        total(
            "node_sent_bytes",
            &self.link_bytes_out,
            "Bytes of requests to nodes.",
        );
        let (name, open) = (format!("{prefix}_clients"), self.clients_open.get());
        page.single(&name, "Client connections now.", Kind::Gauge, open);
    }
}

/// For each counter: its metric name, its name in the status, and its help text.
const TOTALS: &[(&str, &str, &str)] = &[
    (
        "sent",
        "sent",
        "Requests, and parts of them, sent to nodes; each attempt counts.",
    ),
    (
        "sent_to_replicas",
        "at_replicas",
        "Requests, and parts of them, sent to replicas.",
    ),
    (
        "local_reads",
        "local_reads",
        "Reads that were answered under local-reads, without asking another node.",
    ),
    (
        "speculations_confirmed",
        "speculations_confirmed",
        "Read-only scripts and transactions, and reads between them, that needed no log entry.",
    ),
    (
        "speculations_given_up",
        "speculations_given_up",
        "Speculative requests that fell back to the log.",
    ),
    (
        "speculation_conflicts",
        "speculation_conflicts",
        "Speculative runs here that were repeated or abandoned because their keys had changed.",
    ),
    ("redirects", "redirects", "Redirects followed."),
    (
        "waits",
        "waits",
        "Times that a request had to wait to be sent again.",
    ),
    (
        "splits",
        "splits",
        "Requests whose keys were in several slots.",
    ),
    ("sweeps", "sweeps", "Requests over the whole keyspace."),
    (
        "timeouts",
        "timeouts",
        "Requests, and parts of them, refused at their deadline.",
    ),
    (
        "receipts",
        "receipts",
        "Writes whose replies were lost and then requested again from their shards.",
    ),
    ("maps", "maps", "Slot maps received."),
    ("links_broken", "links_broken", "Links to nodes that broke."),
];

const GAUGES: &[Figure<Routing>] = &[
    (
        "clients_blocked",
        "Clients that wait for keys (BLPOP and the like).",
        |routing| routing.clients_blocked as f64,
    ),
    (
        "requests_waiting",
        "Requests, and parts of them, without an answer yet.",
        |routing| routing.requests_waiting as f64,
    ),
    ("requests_waiting_bytes", "Their bytes.", |routing| {
        routing.requests_waiting_bytes as f64
    }),
    (
        "slots_known",
        "Slots whose owner is known; 16384 are all.",
        |routing| routing.slots_known as f64,
    ),
];

const OF_NODES: &[Figure<NodeReport>] = &[
    ("links", "Links to a node that are up.", |node| {
        node.links as f64
    }),
    ("unanswered", "Unanswered requests at a node.", |node| {
        node.unanswered as f64
    }),
];

impl Routing {
    /// Writes the routing metrics under names that begin with `prefix`.
    pub(crate) fn write_metrics(&self, prefix: &str, page: &mut Page) {
        for (name, counter, help) in TOTALS {
            let value = self.counters.get(*counter).unwrap_or(&0);
            page.single(
                &format!("{prefix}_{name}_total"),
                help,
                Kind::Counter,
                value,
            );
        }
        for (name, help, value) in GAUGES {
            page.single(&format!("{prefix}_{name}"), help, Kind::Gauge, value(self));
        }
        for (name, help, value) in OF_NODES {
            let name = format!("{prefix}_{name}");
            page.family(&name, help, Kind::Gauge);
            for node in &self.nodes {
                page.sample(&name, &[("node", &node.address)], value(node));
            }
        }
    }
}
