//! The HTTP addresses of the routers that have links to nodes.
//!
//! A router announces its HTTP port on its link, and so can any client that may send commands. Nodes then
//! query that port on the sender's host at every poll. So the routers are limited for each host and in total.
//! A host with many entries loses one first, and older entries stay.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::control::overview::PollResult;
use crate::control::status::ProcessStatus;
use crate::identity::split_address;

/// How long the overview still lists a router, as not answering, after no node has a connection from it.
const FAREWELL: Duration = Duration::from_secs(60);
/// Maximum number of polled routers.
const ROUTERS_MAX: usize = 32;
/// Maximum number of polled routers on one host.
const OF_HOST_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Routers(BTreeMap<String, Met>);

/// When a connection from this router was first and last reported by any node.
#[derive(Clone, Copy, Debug)]
struct Met {
    first: Instant,
    last: Instant,
}

impl Routers {
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    pub(crate) fn has(&self, address: &str) -> bool {
        self.0.contains_key(address)
    }

    /// Learns routers from the links that nodes report, and forgets routers without a recent link.
    pub(crate) fn meet(&mut self, nodes: &[PollResult<ProcessStatus>], now: Instant) {
        let is_known = |met: &Met| now.saturating_duration_since(met.last) < FAREWELL;
        self.0.retain(|_, met| is_known(met));
        for heard in nodes {
            let said = heard.answer.as_ref().ok();
            let status = said.and_then(|said| said.status.as_ref());
            for (router, _) in status.iter().flat_map(|status| &status.routers) {
                if let Some(address) = as_seen_from_here(router, &heard.http) {
                    self.note(address, now);
                }
            }
        }
    }

    fn note(&mut self, address: String, now: Instant) {
        if let Some(met) = self.0.get_mut(&address) {
            met.last = now;
            return;
        }
        if self.beside(&address) == OF_HOST_MAX {
            return;
        }
        let (first, last) = (now, now);
        self.0.insert(address, Met { first, last });
        if self.0.len() > ROUTERS_MAX {
            let all = self.0.iter();
            let by_company = all.map(|(address, met)| (self.beside(address), met.first, address));
            if let Some(address) = by_company.max().map(|(.., address)| address.clone()) {
                self.0.remove(&address);
            }
        }
    }

    /// Returns the number of known routers on the host of `address`.
    fn beside(&self, address: &str) -> usize {
        let host = host_of(address);
        let all = self.0.keys();
        all.filter(|known| host_of(known) == host).count()
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// If the router's address is a loopback one, replaces its host by that of the node that reported it: the
/// router runs on that node's machine, which need not be this one.
fn as_seen_from_here(router: &str, node_http: &str) -> Option<String> {
    let (host, port) = split_address(router).ok()?;
    let is_local = host.parse::<IpAddr>().ok()?.to_canonical().is_loopback();
    let host = match is_local {
        true => split_address(node_http).ok()?.0,
        false => host,
    };
    Some(match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_router_beside_a_node_is_asked_at_that_node() {
        let seen = |router, node| as_seen_from_here(router, node);
        let at = |text: &str| Some(text.to_owned());
        assert_eq!(seen("127.0.0.1:7380", "10.0.0.2:7201"), at("10.0.0.2:7380"));
        assert_eq!(seen("10.0.0.9:7380", "10.0.0.2:7201"), at("10.0.0.9:7380"));
        assert_eq!(seen("[::1]:7380", "[fd00::2]:7201"), at("[fd00::2]:7380"));
        assert_eq!(seen("nonsense", "10.0.0.2:7201"), None);
    }

    #[test]
    fn who_pretends_to_be_many_routers_displaces_none() {
        let begin = Instant::now();
        let at = |second: u64| begin + Duration::from_secs(second);
        let mut routers = Routers::default();
        routers.note("10.0.0.1:7380".to_owned(), at(0));
        for port in 1..=100 {
            routers.note(format!("10.0.0.66:{port}"), at(1));
        }
        assert_eq!(routers.0.len(), 1 + OF_HOST_MAX);
        // Real routers, each on its own host, appear after one host has claimed many.
        for host in 2..=ROUTERS_MAX {
            routers.note(format!("10.0.0.{host}:7380"), at(2));
        }
        assert_eq!(routers.0.len(), ROUTERS_MAX);
        let real = (1..=ROUTERS_MAX).filter(|host| routers.has(&format!("10.0.0.{host}:7380")));
        assert_eq!(
            real.count(),
            ROUTERS_MAX - 1,
            "he has one left: {routers:?}"
        );
        // Many new routers on many hosts do not displace the known ones.
        for host in 1..=100 {
            routers.note(format!("10.6.6.{host}:1"), at(3));
        }
        assert!(routers.has("10.0.0.1:7380") && routers.0.len() == ROUTERS_MAX);
    }

    #[test]
    fn a_router_without_links_is_forgotten_after_a_while() {
        let begin = Instant::now();
        let mut routers = Routers::default();
        routers.note("10.0.0.1:7380".to_owned(), begin);
        routers.meet(&[], begin + FAREWELL / 2);
        assert!(routers.has("10.0.0.1:7380"));
        routers.meet(&[], begin + FAREWELL);
        assert!(!routers.has("10.0.0.1:7380"));
    }
}
