//! The kinds of values that settings have. A flag, the environment and the file spell each in the same way.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::time::Duration;

use kvorum_base::size::parse_size;
use serde::Deserialize;

use crate::identity::split_address;

/// An address to listen on, written `HOST:PORT`. A name is looked up once, when it is read.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Listen {
    /// The address to bind. If the name resolves to several, the first IPv4 address.
    pub address: SocketAddr,
    /// The host's name, if it has one under which other machines can reach the socket.
    pub name: Option<String>,
}

impl Listen {
    /// Returns this address with `offset` added to its port. That is the default of the option named `flag`.
    pub(super) fn beside(&self, offset: u16, flag: &str) -> Result<Self, String> {
        let port = self.address.port();
        let too_large = || format!("--{flag} must be given: port {port} + {offset} is too large");
        let mut beside = self.clone();
        beside
            .address
            .set_port(port.checked_add(offset).ok_or_else(too_large)?);
        Ok(beside)
    }
}

impl From<SocketAddr> for Listen {
    fn from(address: SocketAddr) -> Self {
        Self {
            address,
            name: None,
        }
    }
}

impl FromStr for Listen {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(address.into());
        }
        let (host, port) = split_address(text)
            .ok()
            .filter(|(host, _)| !host.contains(':'))
            .ok_or_else(|| {
                format!("{text} is not HOST:PORT, such as localhost:7001 or [::1]:7001")
            })?;
        let address = (host, port)
            .to_socket_addrs()
            .map_err(|error| format!("cannot find the host {host}: {error}"))?
            .min_by_key(SocketAddr::is_ipv6)
            .ok_or_else(|| format!("the host {host} has no address"))?;
        let is_reachable = !address.ip().is_loopback() && !address.ip().is_unspecified();
        let name = is_reachable.then(|| host.to_owned());
        Ok(Self { address, name })
    }
}

impl TryFrom<String> for Listen {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The listen address of the port that serves the whole cluster as a single Redis: `HOST:PORT` or `off`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Deserialize)]
#[serde(try_from = "String")]
pub enum RedisListen {
    /// At the client port plus a fixed offset, if that port is free.
    #[default]
    Beside,
    /// At this address. If it cannot be bound, the node does not start.
    At(Listen),
    /// The port is disabled.
    Off,
}

impl RedisListen {
    #[must_use]
    pub fn chosen(&self) -> Option<SocketAddr> {
        match self {
            Self::At(listen) => Some(listen.address),
            Self::Beside | Self::Off => None,
        }
    }
}

impl FromStr for RedisListen {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "off" => Ok(Self::Off),
            _ => text.parse().map(Self::At),
        }
    }
}

impl TryFrom<String> for RedisListen {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// A time of a second or more, written `90s`, `10m`, `6h` or `1d`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Interval(pub Duration);

impl Interval {
    pub(super) const HOUR: Self = Self(Duration::from_secs(3600));
}

impl FromStr for Interval {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        // A user who writes `10M` means minutes, but `humantime` would read months.
        let time = humantime::parse_duration(&text.to_ascii_lowercase()).ok();
        let time = time.filter(|time| (1..=366 * 86_400).contains(&time.as_secs()));
        time.map(Self).ok_or_else(|| {
            format!("{text} is not a duration from a second to a year, such as 10m, 6h or 1d")
        })
    }
}

impl TryFrom<String> for Interval {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// A number of bytes, written `1048576`, `64kb`, `512mb` or `4gb` (powers of 1024).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(try_from = "SizeText")]
pub struct Size(pub u64);

#[derive(Deserialize)]
#[serde(untagged)]
enum SizeText {
    Number(u64),
    Text(String),
}

impl TryFrom<SizeText> for Size {
    type Error = String;
    fn try_from(text: SizeText) -> Result<Self, String> {
        match text {
            SizeText::Number(bytes) => Ok(Self(bytes)),
            SizeText::Text(text) => text.parse(),
        }
    }
}

impl FromStr for Size {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        parse_size(text, 0..=u64::MAX).map(Self)
    }
}

macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
        #[serde(try_from = "String")]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl FromStr for $name {
            type Err = String;
            fn from_str(text: &str) -> Result<Self, String> {
                match text {
                    $($word => Ok(Self::$variant),)*
                    _ => Err(format!("{text} is not one of: {}", [$($word),*].join(", "))),
                }
            }
        }

        impl TryFrom<String> for $name {
            type Error = String;
            fn try_from(text: String) -> Result<Self, String> {
                text.parse()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $word,)*
                })
            }
        }
    };
}

words!(
    /// Which thread syncs the log.
    SyncMode {
        /// The node chooses for each log batch between the event loop and the helper thread.
        Auto = "auto",
        /// The log is always synced on a helper thread.
        Helper = "helper",
        /// The log is always synced on the event loop's own thread.
        Inline = "inline",
    }
);
words!(
    /// How important a log line is.
    LogLevel {
        /// Something is broken.
        Error = "error",
        /// An operator should investigate.
        Warn = "warn",
        /// Part of normal work.
        Info = "info",
        /// For developers.
        Debug = "debug",
    }
);
words!(
    /// The format of log lines.
    LogFormat {
        /// Plain text, for people.
        Text = "text",
        /// One JSON object a line.
        Json = "json",
    }
);
