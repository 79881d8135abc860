//! Connects to a node whose name may lead to its former address.
//!
//! DNS keeps the address of a replaced pod for half a minute, while the pod has long dialled its peers and
//! leads again. So nodes share the IP addresses that they see on their links. The name is still tried first:
//! an address that one node sees may be of no use to another.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use kvorum_front::Front;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::identity::split_address;

/// How long a connection by host name is tried before the host's last known IP address is tried too.
const HEAD_START: Duration = Duration::from_millis(250);

/// Returns the host of `host:port`, unless it is an IP address.
pub(crate) fn name_in(address: &str) -> Option<&str> {
    let (host, _) = split_address(address).ok()?;
    host.parse::<IpAddr>().is_err().then_some(host)
}

/// Returns `address` with its host name replaced by the IP address at which a node last saw that host.
pub(crate) fn last_seen(front: &Front, address: &str) -> Option<SocketAddr> {
    let (host, port) = split_address(address).ok()?;
    Some(SocketAddr::new(front.last_ip_of(host)?.parse().ok()?, port))
}

/// Connects by name. If that fails or is slow, tries `last_seen` concurrently.
pub(crate) async fn connect(address: &str, last_seen: Option<SocketAddr>) -> io::Result<TcpStream> {
    let mut by_name = std::pin::pin!(TcpStream::connect(address));
    let Some(seen) = last_seen else {
        return by_name.await;
    };
    match timeout(HEAD_START, &mut by_name).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => TcpStream::connect(seen).await.map_err(|_| error),
        Err(_) => tokio::select! {
            Ok(stream) = TcpStream::connect(seen) => Ok(stream),
            result = by_name => result,
        },
    }
}
