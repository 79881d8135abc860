//! The one-Redis port of a node whose operator has not chosen one.
//!
//! A default port must keep no node from starting: neither this one, nor a node of its cluster on the same
//! machine that was given this port and happens to be down. So the port is bound last, when the cluster is
//! known.

use std::net::SocketAddr;

use crate::config::{Advertised, REDIS_PORT_OFFSET, Settings};
use crate::identity::split_address;
use crate::sockets::accept::{Bound, bind};

/// Binds the default port for serving the cluster as a single Redis. On failure, logs why and returns `None`.
pub(super) fn take_default(settings: &Settings, members: &[Advertised]) -> Option<Bound> {
    let taken = default_address(settings, members).and_then(|address| {
        let bound = bind(address, "redis-listen")?;
        bound.claim().map_err(|error| error.to_string())?;
        Ok(bound)
    });
    let warn = |reason: &String| {
        tracing::warn!(
            "this node runs without its one-Redis port: {reason}. Give --redis-listen another address, or `off`"
        );
    };
    taken.inspect_err(warn).ok()
}

fn default_address(settings: &Settings, members: &[Advertised]) -> Result<SocketAddr, String> {
    let listen = settings.listen;
    if listen.port() == 0 {
        return Ok(listen);
    }
    let port = (listen.port().checked_add(REDIS_PORT_OFFSET))
        .ok_or_else(|| format!("port {} + {REDIS_PORT_OFFSET} is too large", listen.port()))?;
    if settings.addresses().any(|own| own.port() == port) {
        return Err(format!("port {port} is another port of this node"));
    }
    let is_here = |host| endpoints(&settings.advertised).any(|(own, _)| own == host);
    let mut advertised = members.iter().flat_map(endpoints);
    if advertised.any(|(host, other)| other == port && is_here(host)) {
        return Err(format!("a node on this machine advertises port {port}"));
    }
    let mut address = listen;
    address.set_port(port);
    Ok(address)
}

fn endpoints(node: &Advertised) -> impl Iterator<Item = (&str, u16)> {
    let all = [&node.client, &node.replica, &node.peer, &node.http];
    all.into_iter().filter_map(|text| split_address(text).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeOptions;
    use crate::testing::addresses;

    fn port(file: &str, members: &[Advertised]) -> Option<u16> {
        let options: NodeOptions = toml::from_str(file).expect("options");
        let address = default_address(&options.settle().expect("settings"), members);
        address.ok().map(|address| address.port())
    }

    #[test]
    fn the_default_gives_way() {
        assert_eq!(port("", &[addresses(7001), addresses(7002)]), Some(7151));
        assert_eq!(port("listen = '127.0.0.1:0'", &[]), Some(0));
        assert_eq!(port("http = '127.0.0.1:7151'", &[]), None);
        assert_eq!(
            port("listen = '127.0.0.1:65400'\nhttp = '127.0.0.1:80'", &[]),
            None
        );
        for neighbour in [6951, 7051, 7101, 7151] {
            let members = [addresses(neighbour)];
            assert_eq!(port("", &members), None, "{neighbour}");
            assert_eq!(port("advertise = 'elsewhere'", &members), Some(7151));
        }
    }
}
