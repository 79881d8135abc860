//! The URL of a server that is imported.

use std::str::FromStr;

use kvorum_client::Login;

/// Where a source is: `redis://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://` for TLS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    pub(crate) server: String,
    pub(crate) login: Login,
    /// The database that the URL names. Without one, an import covers all databases.
    pub(crate) database: Option<u32>,
    pub is_encrypted: bool,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORM: &str = "give it as redis://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE]";
        let (rest, is_encrypted) = match text.split_once("://") {
            Some(("redis" | "valkey", rest)) => (rest, false),
            Some(("rediss" | "valkeys", rest)) => (rest, true),
            _ => return Err(FORM.into()),
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        let has_port = server
            .rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let database = (!database.is_empty()).then(|| database.parse());
        if !is_server(server) {
            return Err(FORM.into());
        }
        let login = login
            .split_once(':')
            .map_or(vec![login], |(user, password)| vec![user, password]);
        let login = login.into_iter().filter(|word| !word.is_empty());
        Ok(Self {
            server: if has_port {
                server.to_owned()
            } else {
                format!("{server}:6379")
            },
            login: login_of(login.map(unescaped).collect::<Option<_>>().ok_or(FORM)?),
            database: database.transpose().map_err(|_| FORM)?,
            is_encrypted,
        })
    }
}

/// Returns true for `HOST` or `HOST:PORT`. Errors quote the server, and any other text may be a password.
fn is_server(text: &str) -> bool {
    let split = text
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = split.map_or(text, |(host, _)| host);
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(ip) => ip
            .split('%')
            .next()
            .is_some_and(|ip| ip.parse::<std::net::Ipv6Addr>().is_ok()),
        None => !host.is_empty() && host.chars().all(is_plain),
    }
}

fn login_of(mut words: Vec<String>) -> Login {
    let password = words.pop();
    Login::new(words.pop(), password)
}

fn unescaped(text: &str) -> Option<String> {
    String::from_utf8(kvorum_secret::percent_decoded(text)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(server: &str, login: &[&str], database: Option<u32>) -> Address {
        Address {
            server: server.to_owned(),
            login: login_of(login.iter().map(|&word| word.to_owned()).collect()),
            database,
            is_encrypted: false,
        }
    }

    #[test]
    fn addresses_are_read() {
        let cases = [
            ("redis://old:6380", address("old:6380", &[], None)),
            ("valkey://old/3", address("old:6379", &[], Some(3))),
            (
                "redis://p%40ss@old:1/0",
                address("old:1", &["p@ss"], Some(0)),
            ),
            ("redis://:pass@old:1", address("old:1", &["pass"], None)),
            (
                "redis://me:pass@[::1]",
                address("[::1]:6379", &["me", "pass"], None),
            ),
            (
                "redis://me:pass@[::1]:7",
                address("[::1]:7", &["me", "pass"], None),
            ),
        ];
        for (text, wanted) in cases {
            assert_eq!(text.parse(), Ok(wanted), "{text}");
        }
        let wrong = [
            "old:6379",
            "http://old",
            "redis://",
            "redis://old/x",
            "redis://%4@old",
            "redis://:1",
        ];
        for text in wrong {
            let error = text.parse::<Address>().expect_err(text);
            assert!(error.contains("redis://["), "{text}: {error}");
        }
        let encrypted = "rediss://old".parse::<Address>().expect("an address");
        assert!(encrypted.is_encrypted && encrypted.server == "old:6379");
    }
}
