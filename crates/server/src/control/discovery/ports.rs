//! Finds a process's HTTP port from its client port, and the reverse.
//!
//! A node or a router has a port for clients and a port for HTTP. Every tool accepts both, and finds the one
//! that it needs here. The HTTP interface names the port for clients in its status. A node's port for clients
//! names the HTTP port in its reply to an HTTP request; for routers the default is tried.

use kvorum_client::ports::with_port;
use serde::Deserialize;

use crate::config::HTTP_PORT_OFFSET;
use crate::control::client::{self, Error};
use crate::control::status::ProcessStatus;
use crate::identity::split_address;
use crate::router::http::RouterReport;

pub use kvorum_client::ports::{STATUS_PATH, client_address};

/// The default offsets of the HTTP port from the client port, for a node and for a router.
const HTTP_OFFSETS: [u16; 2] = [HTTP_PORT_OFFSET, 1];

/// The response at `STATUS_PATH`.
#[derive(Deserialize)]
#[serde(untagged, expecting = "the server is not a kvorum node or router")]
enum Process {
    Node(Box<ProcessStatus>),
    Router(Box<RouterReport>),
}

impl Process {
    /// Returns the process's client address, given its HTTP address.
    fn client_address(&self, http: &str) -> String {
        match self {
            Self::Node(node) => node.addresses.client.clone(),
            Self::Router(router) => with_port(http, router.port),
        }
    }
}

/// Returns the HTTP address and the status of the node at a client or HTTP address. For a router, returns one
/// of its nodes.
///
/// # Errors
/// If no node answers there.
pub fn find_node(address: &str) -> Result<(String, ProcessStatus), Error> {
    let as_node = |address: &str| match find_process(address).ok()? {
        (http, Process::Node(status)) => Some((http, *status)),
        (_, Process::Router(_)) => None,
    };
    match find_process(address)? {
        (http, Process::Node(status)) => Ok((http, *status)),
        (_, Process::Router(router)) => {
            let mut linked = router.routing.nodes.iter().filter(|node| node.links > 0);
            let found = linked.find_map(|node| as_node(&node.address));
            found.ok_or_else(|| format!("the router at {address} reaches no node").into())
        }
    }
}

/// Returns the HTTP address of a node, also of one that belongs to no cluster yet and so has a closed client
/// port. Returns `address` unchanged if nothing answers.
#[must_use]
pub fn http_address(address: &str) -> String {
    let found = find_process(address).ok();
    let found = found.or_else(|| at_default_port(address, HTTP_PORT_OFFSET));
    found.map_or_else(|| address.to_owned(), |(http, _)| http)
}

fn find_process(address: &str) -> Result<(String, Process), Error> {
    let error = match client::get_soon(address, STATUS_PATH) {
        Ok(process) => return Ok((address.to_owned(), process)),
        Err(error) => error,
    };
    if !matches!(error, Error::RedisPort(..)) {
        return Err(error);
    }
    if let Some(http) = error.http_address() {
        return client::get_soon(&http, STATUS_PATH).map(|process| (http, process));
    }
    let mut offsets = HTTP_OFFSETS.into_iter();
    offsets
        .find_map(|offset| at_default_port(address, offset))
        .ok_or(error)
}

/// Looks for an HTTP port at the port of the address `client` plus `offset`. The process that answers there
/// counts only if it reports the same client port.
fn at_default_port(client: &str, offset: u16) -> Option<(String, Process)> {
    let (_, port) = split_address(client).ok()?;
    let http = with_port(client, port.checked_add(offset)?);
    let process: Process = client::get_soon(&http, STATUS_PATH).ok()?;
    let confirmed = split_address(&process.client_address(&http)).ok()?.1;
    (confirmed == port).then_some((http, process))
}
