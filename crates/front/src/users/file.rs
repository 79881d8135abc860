//! Users as a file of Redis (`users.acl`): one line for each, as ACL LIST shows it.

use std::collections::BTreeMap;

use super::Users;
use super::user::{User, words_of};

/// The UTF-8 byte order mark, which some editors put at the start of a file.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Parses an ACL file into users by name. `Err` names the first wrong line without quoting it, since it may
/// contain a password.
pub(crate) fn read(text: &[u8]) -> Result<BTreeMap<Vec<u8>, User>, String> {
    if text.contains(&0) {
        return Err("the file is not plain text: save it as UTF-8".to_owned());
    }
    let lines = text
        .strip_prefix(BYTE_ORDER_MARK)
        .unwrap_or(text)
        .split(|byte| *byte == b'\n');
    let mut users = BTreeMap::new();
    for (line, number) in lines.zip(1..) {
        let mut words = words_of(line);
        let name = match (words.next(), words.next()) {
            (None | Some([b'#', ..]), _) => continue,
            (Some(word), Some(name)) if word.eq_ignore_ascii_case(b"user") => name,
            _ => return Err(format!("line {number} should start with 'user' and a name")),
        };
        let mut user = User::new(name);
        if let Err(text) = user.apply_all(words, false) {
            let text = String::from_utf8_lossy(&text);
            let why = match text
                .split_once("modifier '")
                .and_then(|(_, rest)| rest.rsplit_once("': "))
            {
                Some((rule, why)) if rule.starts_with(['+', '-', '~', '%', '&']) => {
                    format!("'{rule}': {why}")
                }
                Some((_, why)) => why.to_owned(),
                None => text.to_string(),
            };
            return Err(format!("line {number}: {why}"));
        }
        if users.insert(name.to_vec(), user).is_some() {
            return Err(format!(
                "line {number}: the user '{}' appears twice",
                name.escape_ascii()
            ));
        }
    }
    Ok(users)
}

pub(crate) fn write(users: &Users) -> Vec<u8> {
    let lines = users
        .all()
        .into_iter()
        .map(|user| [&user.line()[..], b"\n"].concat());
    lines.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &[u8]) -> Result<Vec<String>, String> {
        let line = |user: &User| String::from_utf8_lossy(&user.line()).into_owned();
        read(text).map(|users| users.values().map(line).collect())
    }

    #[test]
    fn a_file_reads_the_same_however_it_was_saved() {
        let expected = "user ann on nopass sanitize-payload %R~a* resetchannels -@all +get -debug \
            (~b* resetchannels -@all +set)";
        for text in [
            &b"user ann on nopass %R~a* +get -debug (~b* +set)"[..],
            b"\xef\xbb\xbf# ours\r\n\r\n  USER\tann ON nopass  %r~a* +GET -DEBUG ( ~b* +set )\r\n",
            b"user ann on nopass %R~a* resetchannels alldbs -@all +get -debug (~b* alldbs -@all +set)",
            expected.as_bytes(),
        ] {
            assert_eq!(lines(text), Ok(vec![expected.to_owned()]));
        }
    }

    #[test]
    fn a_wrong_line_is_named_without_its_password() {
        for (text, error) in [
            (
                &b"\nuser a +nothing"[..],
                "line 2: '+nothing': Unknown command or category name in ACL",
            ),
            (b"user a hunter2", "line 1: Syntax error"),
            (b"user a\nuser a", "line 2: the user 'a' appears twice"),
            (b"a on", "line 1 should start with 'user' and a name"),
            (b"u\0s\0", "the file is not plain text: save it as UTF-8"),
        ] {
            assert_eq!(lines(text), Err(error.to_owned()));
        }
    }
}
