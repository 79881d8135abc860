//! Finds the port for clients of a node or a router, also when the user has named its HTTP port.

use kvorum_tls::PLAIN_REFUSAL;
use serde_json::Value;

use crate::runtime::wait;
use crate::{Error, Link, Result, api, error_text};

/// The page on which a node or a router describes itself.
pub const STATUS_PATH: &str = "/api/v1/status";

/// Resolves a client address or an HTTP address to the client address. An address at which nothing answers is
/// returned unchanged.
///
/// # Errors
/// If an HTTP server answers that is no node and no router, or if the port takes only TLS.
pub fn client_address(address: &str) -> Result<String> {
    let found = wait(async {
        let mut link = Link::open(kvorum_tls::of_process(), address).await?;
        link.set_timeout(api::TIMEOUT);
        other_port(&mut link).await
    });
    match found? {
        Ok(Some(other)) => Ok(other),
        Err(error @ (Error::ForeignHttp(_) | Error::NeedsTls(_))) => Err(error),
        _ => Ok(address.to_owned()),
    }
}

/// Returns the client address of the node or router with this HTTP address.
pub async fn client_address_of_http(http: &str) -> Result<String> {
    let foreign = || Error::ForeignHttp(http.to_owned());
    let status: Value = match api::request(http, STATUS_PATH, None, None, api::TIMEOUT).await {
        Ok(body) => serde_json::from_slice(&body).map_err(|_| foreign())?,
        Err(api::Error::NeedsTls(_)) => return Err(Error::NeedsTls(http.to_owned())),
        Err(_) => return Err(foreign()),
    };
    // A node names its address, and a router its port.
    let of_node = status["addresses"]["client"].as_str().map(str::to_owned);
    let of_router = || Some(with_port(http, status["port"].as_u64()?.try_into().ok()?));
    of_node.or_else(of_router).ok_or_else(foreign)
}

/// Returns the client address, if a new link has reached an HTTP port. The server may be any Redis, so HTTP
/// is sent only after the server has answered in HTTP.
pub(crate) async fn other_port(link: &mut Link) -> Result<Option<String>> {
    match link.query(&[b"PING"]).await {
        Ok(reply) if error_text(&reply).is_some_and(|text| text.ends_with(PLAIN_REFUSAL)) => {
            Err(Error::NeedsTls(link.address().to_owned()))
        }
        Ok(_) => Ok(None),
        Err(_) if link.unread().starts_with(b"HTTP/") => {
            client_address_of_http(link.address()).await.map(Some)
        }
        Err(error) => Err(error),
    }
}

#[must_use]
pub fn with_port(address: &str, port: u16) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    format!("{host}:{port}")
}
