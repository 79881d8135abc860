//! The settings of the Sentinel port.

use std::net::SocketAddr;

use super::{Listen, NodeOptions, RedisListen, SENTINEL_NAME, SENTINEL_PORT_OFFSET};

#[derive(Clone, Debug)]
pub struct SentinelPort {
    pub listen: SocketAddr,
    /// The master name that Sentinel clients ask for.
    pub name: String,
}

impl SentinelPort {
    /// Returns the Sentinel port's settings, or `None` if none of its three options is set.
    pub(super) fn of(options: &NodeOptions, clients: &Listen) -> Result<Option<Self>, String> {
        if !options.sentinel && options.sentinel_listen.is_none() && options.sentinel_name.is_none()
        {
            return Ok(None);
        }
        if options.redis_listen == Some(RedisListen::Off) {
            return Err(
                "the Sentinel port names one-Redis ports: remove --redis-listen off".to_owned(),
            );
        }
        let name = options.sentinel_name.as_deref().unwrap_or(SENTINEL_NAME);
        if name.is_empty()
            || !name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
        {
            return Err(format!(
                "--sentinel-name {name:?} must consist of letters, digits, '.', '-' and '_'"
            ));
        }
        let listen = match &options.sentinel_listen {
            Some(given) => given.address,
            None => {
                clients
                    .beside(SENTINEL_PORT_OFFSET, "sentinel-listen")?
                    .address
            }
        };
        Ok(Some(Self {
            listen,
            name: name.to_owned(),
        }))
    }
}
