//! The query options of a URL, which give each bucket its own account:
//!
//! ```text
//! s3://BUCKET/KEY?profile=east&region=eu-central-1&endpoint=https://s3.example
//! ```
//!
//! URLs are stored and shown, so they only name a profile and never hold a key. A refusal repeats no part of
//! the URL, which may be such a key.
//!
//! A `?` may also be a wildcard, or a part of an object's name. So only the last one begins the options, and
//! only if a known option follows.

use reqwest::Url;

use crate::{Error, Result};

const NAMES: [&str; 3] = ["profile", "region", "endpoint"];
/// The query string that stands for no options. It is appended to the URL of an object whose name ends in
/// something like `?region=x`, so that this ending is not parsed as options.
pub(crate) const NO_OPTIONS: &str = "&";

const UNKNOWN: &str = "a URL takes only the options profile, region and endpoint, each once and with a \
    value, and only with s3://. Keys belong in the environment, or in a profile: \
    s3://BUCKET/FOLDER?profile=NAME";
const HAS_KEY: &str = "a URL must not hold a key or a password. Put the keys into the environment, or \
    into a profile: s3://BUCKET/FOLDER?profile=NAME";

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Options {
    pub(crate) profile: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) endpoint: Option<String>,
}

pub(crate) struct Parts<'a> {
    /// The scheme and the bucket, such as `s3://bucket`.
    pub(crate) root: String,
    pub(crate) key: &'a str,
    /// The text of the options, without the `?`.
    pub(crate) query: &'a str,
    pub(crate) options: Options,
}

/// Splits a URL before its options, which are returned without the `?`.
#[must_use]
pub fn split_options(url: &str) -> (&str, &str) {
    let is_known = |pair: &str| {
        pair.split_once('=')
            .is_some_and(|(name, _)| NAMES.contains(&name))
    };
    url.rsplit_once('?')
        .filter(|_| url.starts_with("s3://"))
        .filter(|(_, query)| *query == NO_OPTIONS || query.split('&').any(is_known))
        .unwrap_or((url, ""))
}

/// Checks the syntax of the URL of a folder to write to. A query string, such as a mistyped option or the
/// signature of a presigned URL, must not end up in the folder's name.
///
/// # Errors
/// If the URL holds a key, or has an unknown or malformed option.
pub fn check_folder(url: &str) -> Result<()> {
    let Parts { root, key, .. } = Parts::of(url)?;
    let is_query = key
        .split_once('?')
        .is_some_and(|(_, rest)| rest.contains('='));
    match is_query || root.contains('?') {
        true => Err(Error::new(UNKNOWN)),
        false => Ok(()),
    }
}

impl<'a> Parts<'a> {
    pub(crate) fn of(url: &'a str) -> Result<Self> {
        let (url, query) = split_options(url);
        let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
        let (host, key) = rest.split_once('/').unwrap_or((rest, ""));
        // Refuse credentials in the URL. Azure's URLs may have an `@`, which precedes the account's name.
        if matches!(scheme, "s3" | "gs" | "az") && host.contains(':')
            || matches!(scheme, "s3" | "gs") && host.contains('@')
        {
            return Err(Error::new(HAS_KEY));
        }
        Ok(Self {
            root: format!("{scheme}://{host}"),
            key: key.trim_end_matches('/'),
            query,
            options: Options::of(query)?,
        })
    }
}

impl Options {
    fn of(query: &str) -> Result<Self> {
        let mut options = Self::default();
        let url = Url::parse(&format!("s3:?{}", query.replace('#', "%23")));
        for (name, value) in url.map_err(|_| Error::new(UNKNOWN))?.query_pairs() {
            let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
            let (option, value) = match &*name {
                "profile" => (&mut options.profile, value.into_owned()),
                "region" if value.chars().all(is_plain) => {
                    (&mut options.region, value.into_owned())
                }
                "region" => return Err(Error::new("write the URL's region as in eu-central-1")),
                "endpoint" => (&mut options.endpoint, endpoint_of(&value)?),
                _ => return Err(Error::new(UNKNOWN)),
            };
            if value.is_empty() || option.replace(value).is_some() {
                return Err(Error::new(UNKNOWN));
            }
        }
        Ok(options)
    }
}

/// Validates an endpoint, and returns it as a URL. Without a scheme it gets `https://`.
pub(crate) fn endpoint_of(text: &str) -> Result<String> {
    if text.contains(['@', '?', '#']) {
        return Err(Error::new(HAS_KEY));
    }
    let scheme = if text.contains("://") { "" } else { "https://" };
    let url = Url::parse(&format!("{scheme}{text}")).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https"))
        .map(String::from)
        .ok_or_else(|| Error::new("write the endpoint as in https://HOST or http://HOST:PORT"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_told_from_wildcards_and_names() {
        for (url, wanted) in [
            ("s3://b?profile=p", "s3://b||p||"),
            (
                "s3://b/f/?region=r&endpoint=h:9",
                "s3://b|f||r|https://h:9/",
            ),
            (
                "s3://b/?.gz?endpoint=http%3A%2F%2Fh",
                "s3://b|?.gz|||http://h/",
            ),
            ("s3://b/day=?/page?id=1", "s3://b|day=?/page?id=1|||"),
            ("s3://b/page?region=eu?&", "s3://b|page?region=eu|||"),
            ("https://h/f?region=eu", "https://h|f?region=eu|||"),
        ] {
            let Parts {
                root, key, options, ..
            } = Parts::of(url).expect(url);
            let options = [options.profile, options.region, options.endpoint];
            let options = options.map(Option::unwrap_or_default).join("|");
            assert_eq!(format!("{root}|{key}|{options}"), wanted);
        }
    }

    #[test]
    fn a_folder_with_a_secret_or_a_wrong_option_is_refused_without_repeating_it() {
        for url in [
            "s3://id:hush@b/f",
            "s3://id:hush/hush@b/f",
            "s3://b/f?secret_access_key=hush",
            "s3://b?token=hush",
            "s3://b/f?profile=p&token=hush",
            "s3://b/f?endpoint=https://id:hush@h",
            "s3://b/f?endpoint=https://h?sig=hush",
            "s3://b/f?endpoint=ftp://hush",
            "s3://b/f?endpoint=",
            "s3://b/f?profile=",
            "s3://b/f?profile=hush&profile=p",
            "s3://b/f?profile=p?region=hush",
            "s3://b/f?region=hush/x",
            "az://c/f?sig=hush",
            "gs://b/f?profile=hush",
        ] {
            let refusal = check_folder(url).expect_err(url);
            assert!(!refusal.0.contains("hush"), "{refusal}");
        }
    }
}
