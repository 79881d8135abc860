//! Decodes the parts of URLs, and removes their credentials from messages, which end up in logs and bug
//! reports.

/// A query parameter holds a credential if its name contains one of these.
const SECRET_NAMES: [&str; 6] = ["pass", "secret", "sig", "token", "credential", "key"];
const HIDDEN: &str = "...";

/// Returns the text without the logins and the secret query parameters of its URLs. JSON stays valid.
#[must_use]
pub fn without_credentials(text: &str) -> String {
    let (mut shown, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("://") {
        let ends_url = |letter: char| letter.is_whitespace() || matches!(letter, '"' | '\\');
        let (url, after) = after.split_at(after.find(ends_url).unwrap_or(after.len()));
        shown.extend([before, "://"]);
        let url = match url.rsplit_once('@') {
            Some((login, host)) if is_login(login) => {
                shown.extend([HIDDEN, "@"]);
                host
            }
            _ => url,
        };
        for part in url.split_inclusive(['?', '&', ',']) {
            match part.split_once('=') {
                Some((name, value)) if is_secret(name) && shown.ends_with(['?', '&', ',']) => {
                    let end = value
                        .trim_end_matches(['?', '&', ',', ':', ')', '\''])
                        .len();
                    shown.extend([name, "=", HIDDEN, &value[end..]]);
                }
                _ => shown.push_str(part),
            }
        }
        rest = after;
    }
    shown + rest
}

/// Returns true if the text between a URL's scheme and its last `@` is a login. It may instead be a host with
/// the start of a path, or a pattern in a help text, such as `[[USER:]PASSWORD`.
fn is_login(text: &str) -> bool {
    let host = text.split(['/', '?']).next().unwrap_or_default();
    let port = host.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    !text.starts_with('[') && (host == text || matches!(port, Some(Err(_))))
}

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.iter().any(|part| name.contains(part))
}

/// Decodes each `%XX`; `None` if a `%` lacks its two digits. The crate `percent-encoding` would pass such a
/// mistake on, as a wrong password or pattern.
#[must_use]
pub fn percent_decoded(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.extend(crate::from_hex::<1>(digits)?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percent_sign_needs_two_digits() {
        assert_eq!(
            percent_decoded("a%2fb%FF%2541+"),
            Some(b"a/b\xff%41+".into())
        );
        for wrong in ["%", "a%4", "%4g", "%%41", "%+1", "%4ä"] {
            assert_eq!(percent_decoded(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn logins_and_signatures_go_and_the_rest_stays() {
        for (text, shown) in [
            ("redis://pw@old:1/0: no", "redis://...@old:1/0: no"),
            ("'https://me:p/w@d@h/f'", "'https://...@h/f'"),
            (
                "GET https://h/f?sv=1&sig=a%2F&X-Amz-Security-Token=b: 403",
                "GET https://h/f?sv=1&sig=...&X-Amz-Security-Token=...: 403",
            ),
            (
                r#"{"a":"kv://:pw@h:1","b":"s3://b?secret=\"x\""}"#,
                r#"{"a":"kv://...@h:1","b":"s3://b?secret=...\"x\""}"#,
            ),
        ] {
            assert_eq!(without_credentials(text), shown);
        }
        for text in [
            "give it as redis://[[USER:]PASSWORD@]HOST[:PORT]",
            "s3://b/key=1/ann@example.org?profile=east",
            "kv://h:1/?match=*@example.org, ann@example.org",
        ] {
            assert_eq!(without_credentials(text), text);
        }
    }
}
