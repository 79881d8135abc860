//! File names as text. A name is any bytes, but JSON and messages are UTF-8.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer, Serializer};

/// Formats a path for results and messages. Invalid UTF-8, a tab and a line end become `\xNN`, so names stay
/// distinct, and stay in their column. The URL of a web server loses its password.
pub(crate) fn shown(path: &Path) -> String {
    let mut text = String::new();
    for chunk in path.as_os_str().as_bytes().utf8_chunks() {
        text.push_str(&chunk.valid().replace('\t', "\\x09").replace('\n', "\\x0A"));
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02X}");
        }
    }
    match text.starts_with("http") {
        true => kvorum_secret::without_credentials(&text),
        false => text,
    }
}

/// Returns true if a file of this name is skipped when an input folder or wildcard is expanded.
pub(crate) fn is_hidden(name: &str) -> bool {
    name.starts_with(['_', '.'])
}

/// Matches a name against one glob component. A hidden name needs a pattern that starts with `_` or `.`.
pub(crate) fn fits(pattern: &glob::Pattern, name: &str) -> bool {
    pattern.matches(name) && (!is_hidden(name) || is_hidden(pattern.as_str()))
}

/// Encodes a path as a string for the job's journal. A path that is not UTF-8 is encoded as a NUL marker
/// followed by one character per byte. No real path contains a NUL.
pub(crate) fn encode(path: &Path) -> String {
    let bytes = [0].iter().chain(path.as_os_str().as_bytes());
    path.to_str()
        .map_or_else(|| bytes.copied().map(char::from).collect(), str::to_owned)
}

pub(crate) fn decode(text: &str) -> PathBuf {
    match text.strip_prefix('\0') {
        Some(bytes) => OsString::from_vec(bytes.chars().map(|byte| byte as u8).collect()).into(),
        None => text.into(),
    }
}

pub(crate) fn serialize<S: Serializer>(path: &Path, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&encode(path))
}

pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<PathBuf, D::Error> {
    String::deserialize(from).map(|text| decode(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_name_an_input_without_its_password() {
        assert_eq!(shown("https://me:hush@h/f".as_ref()), "https://...@h/f");
        assert_eq!(shown("s3://b/page?key=1".as_ref()), "s3://b/page?key=1");
    }
}
