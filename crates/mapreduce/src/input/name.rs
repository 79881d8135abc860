//! File names: which ones are data, and their text. A name is any bytes, but JSON and messages are UTF-8.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer, Serializer};

use crate::error::Error;

/// The names of the markers and working files that jobs, systems and editors leave beside data. A `#`
/// stands for a number.
const MARKERS: &str = "_SUCCESS _SKIPPED* _job _logs _temporary _started_# _committed_# _metadata \
    _common_metadata _spark_metadata _delta_log __MACOSX __pycache__ .*.crc .DS_Store ._* .directory \
    .git .gitignore .gitattributes .gitkeep .keep .hg .svn .ipynb_checkpoints .*.swp .~lock.* ~$* \
    _committed_vacuum# Thumbs.db desktop.ini";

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

fn is_marker(name: &str) -> bool {
    MARKERS
        .split(' ')
        .any(|marker| match marker.split_once('*') {
            Some((start, end)) => name.starts_with(start) && name.ends_with(end),
            None => match marker.strip_suffix('#') {
                Some(start) => {
                    name != start && name.trim_end_matches(|c: char| c.is_ascii_digit()) == start
                }
                None => name == marker,
            },
        })
}

/// Returns true if an entry of an input folder is data, and false for a known marker.
///
/// # Errors
/// For any other hidden name: it may be data, or a program's copy of the data beside it.
pub(crate) fn is_data(folder: &str, name: &str) -> Result<bool, Error> {
    if name.starts_with('.') && !is_marker(name) {
        return Err(Error::new(format!(
            "{folder} has the hidden entry {name:?}, which may or may not be data: move it away, or give \
             patterns to --input, where * leaves out hidden names and .* matches them"
        )));
    }
    Ok(!is_marker(name))
}

/// Matches a name against one glob component. As in a shell, a hidden name needs a pattern that begins with a
/// dot. A marker likewise needs one that begins with the marker's first character.
pub(crate) fn fits(pattern: &glob::Pattern, name: &str) -> bool {
    let begins_alike = pattern.as_str().chars().next() == name.chars().next();
    pattern.matches(name) && (begins_alike || !name.starts_with('.') && !is_marker(name))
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
