//! Links while the cluster's secret is changed.
//!
//! A link that ends leaves its writes in doubt. So an open link proves the new secret in place, and a node
//! closes only those that have not done so when the old secret ends.

use super::Awaited;
use super::serve::proof;
use crate::Front;

impl Front {
    /// Proves `key` from now on, and accepts `other` too. Links that have proved neither are closed.
    pub fn change_link_keys(&mut self, key: [u8; 32], other: Option<[u8; 32]>) {
        (self.config.links.key, self.config.links.other) = (Some(key), other);
        let is_ended = |proved| proved != key && Some(proved) != other;
        let ended = self
            .clients
            .iter()
            .filter(|link| link.link_key.is_some_and(is_ended));
        for conn in ended.map(|link| link.profile.conn).collect::<Vec<_>>() {
            self.expel(conn);
        }
        self.renew_links();
    }

    /// Has the links of this process prove the present secret, if they have proved another one.
    pub(crate) fn renew_links(&mut self) {
        let Some(key) = self.config.links.key else {
            return;
        };
        for index in 0..self.nodes.links.len() as u32 {
            let link = &self.nodes[index];
            if link.has_room() && link.key.is_some_and(|proved| proved != key) {
                let proof = proof(&key, &link.challenge);
                let words: [&[u8]; 3] = [b"KVORUM.LINK", b"PROOF", &proof];
                let link = self.nodes.touch(index);
                (link.offered, link.offers) = (Some(key), link.offers.wrapping_add(1));
                link.put(
                    words.into_iter(),
                    Awaited::Renewal(link.offers),
                    self.now_tick,
                );
            }
        }
    }

    /// Who has a link here that has proved another secret than the present one.
    #[must_use]
    pub fn links_of_other_secret(&self) -> Vec<String> {
        let is_other = |proved| Some(proved) != self.config.links.key;
        let links = self
            .clients
            .iter()
            .filter(|link| link.is_link() && link.link_key.is_some_and(is_other));
        let names = links.map(|link| {
            let address = &link.profile.address;
            let host = address
                .rsplit_once(':')
                .map_or(&**address, |(host, _)| host);
            match link.router_http {
                Some(port) => format!("the router at {host}:{port}"),
                None => format!("a node at {host}"),
            }
        });
        names.collect()
    }
}
