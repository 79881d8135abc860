//! One ACL user: applies the rules of `ACL SETUSER`, and lists the rules that describe the user.
//!
//! ```text
//! its row   | when it was made, varint | each rule that describes it, block |
//! ```
//!
//! A row has the hashes of passwords, never a password.

use kvorum_base::cursor::{Reader, put_block, put_varint};
use kvorum_kv::permissions::{Permissions, Selector, WrongRule};
use kvorum_kv::printed;
use kvorum_resp::Replies;
use sha2::{Digest, Sha256};

use super::DEFAULT;
use crate::limits::USER_BYTES_MAX;
use crate::proof::same_bytes;

const NO_HASH: WrongRule = "The password hash must be exactly 64 characters and contain only lowercase \
    hexadecimal characters";
const NO_SUCH_PASSWORD: WrongRule =
    "The password you are trying to remove from the user does not exist";
const TOO_LARGE: &str = "a user's rules have at most 65536 bytes";
const _: () = assert!(USER_BYTES_MAX == 65_536, "the text says so");

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct User {
    /// The user's creation time. It tells a process that missed a deletion that a user was recreated.
    pub(crate) made_ms: u64,
    pub(crate) is_on: bool,
    /// True for `nopass`: any password is accepted.
    pub(crate) needs_no_password: bool,
    /// The flag `skip-sanitize-payload`. It is only stored and shown: kvorum checks every payload.
    skips_sanitizing: bool,
    /// The SHA-256 hashes of the passwords, in hexadecimal.
    hashes: Vec<Vec<u8>>,
    pub(crate) permissions: Permissions,
}

/// A user without any permissions.
impl Default for User {
    fn default() -> Self {
        Self::new(DEFAULT)
    }
}

pub(crate) fn hash_of(password: &[u8]) -> Vec<u8> {
    hex::encode(Sha256::digest(password)).into()
}

fn checked_hash(hash: &[u8]) -> Result<Vec<u8>, WrongRule> {
    let is_hash = hash.len() == 64
        && hash
            .iter()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    is_hash.then(|| hash.to_vec()).ok_or(NO_HASH)
}

pub(crate) fn words_of(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty())
}

impl User {
    pub(crate) fn new(name: &[u8]) -> Self {
        Self {
            made_ms: 0,
            is_on: false,
            needs_no_password: false,
            skips_sanitizing: false,
            hashes: Vec::new(),
            permissions: Permissions {
                user: name.to_vec(),
                selectors: vec![Selector::default()],
            },
        }
    }

    /// Returns the user `default` with this password, as it is before any ACL command changes it.
    pub(crate) fn of_settings(password: Option<&str>) -> Self {
        let mut user = Self::new(DEFAULT);
        let login = password.map_or_else(|| "nopass".to_owned(), |password| format!(">{password}"));
        for rule in ["on", "~*", "&*", "+@all", &login] {
            user.apply(rule.as_bytes()).expect("a rule");
        }
        user
    }

    pub(crate) fn with_passwords_of(&self, other: &Self) -> Self {
        Self {
            needs_no_password: other.needs_no_password,
            hashes: other.hashes.clone(),
            ..self.clone()
        }
    }

    /// Decodes a user from its stored form. Rules about commands that only a later version has are skipped.
    pub(crate) fn of_row(name: &[u8], row: &[u8]) -> Self {
        let (mut user, mut reader) = (Self::new(name), Reader::new(row));
        user.made_ms = reader.varint("time").unwrap_or(0);
        while let Ok(rule) = reader.block("rule") {
            let _ = user.apply(rule);
        }
        user
    }

    pub(crate) fn name(&self) -> &[u8] {
        &self.permissions.user
    }

    pub(crate) fn admits(&self, password: &[u8]) -> bool {
        self.admits_hash(&hash_of(password))
    }

    pub(crate) fn admits_hash(&self, hash: &[u8]) -> bool {
        self.is_on
            && (self.needs_no_password || self.hashes.iter().any(|own| same_bytes(own, hash)))
    }

    /// Returns true if a client can be this user without a password.
    pub(crate) fn is_open(&self) -> bool {
        self.is_on && self.needs_no_password
    }

    /// Applies ACL SETUSER rules. A selector may span several `words`. `Err` is the error text, without a
    /// code. `may_be_done` allows rules that are already applied: cluster clients send them to every node.
    pub(crate) fn apply_all<'a>(
        &mut self,
        words: impl Iterator<Item = &'a [u8]>,
        may_be_done: bool,
    ) -> Result<(), Vec<u8>> {
        let mut rules: Vec<Vec<u8>> = Vec::new();
        let mut open: Option<(&[u8], Vec<u8>)> = None;
        let mut bytes = 0;
        for word in words {
            bytes += word.len() + 1;
            if bytes > USER_BYTES_MAX {
                return Err(TOO_LARGE.into());
            }
            match (&mut open, word.ends_with(b")")) {
                (Some((_, selector)), is_last) => {
                    selector.extend([b" ", word].concat());
                    rules.extend(open.take_if(|_| is_last).map(|(_, selector)| selector));
                }
                (None, false) if word.starts_with(b"(") => open = Some((word, word.to_vec())),
                (None, _) => rules.push(word.to_vec()),
            }
        }
        if let Some((first, _)) = open {
            let text = b"Unmatched parenthesis in acl selector starting at '";
            return Err([text, printed(first), b"'."].concat());
        }
        for rule in rules {
            let applied = match self.apply(&rule) {
                Err(NO_SUCH_PASSWORD) if may_be_done => Ok(()),
                applied => applied,
            };
            if let [earlier @ .., last] = &self.permissions.selectors[1..]
                && may_be_done
                && earlier.contains(last)
            {
                self.permissions.selectors.pop();
            }
            applied.map_err(|why| {
                [
                    b"Error in ACL SETUSER modifier '",
                    printed(&rule),
                    b"': ",
                    why.as_bytes(),
                ]
                .concat()
            })?;
        }
        match self.row().len() > USER_BYTES_MAX {
            true => Err(TOO_LARGE.into()),
            false => Ok(()),
        }
    }

    fn apply(&mut self, rule: &[u8]) -> Result<(), WrongRule> {
        match (&rule.to_ascii_lowercase()[..], rule) {
            (b"", _) => {}
            (word @ (b"on" | b"off"), _) => self.is_on = word == b"on",
            (b"skip-sanitize-payload", _) => self.skips_sanitizing = true,
            (b"sanitize-payload", _) => self.skips_sanitizing = false,
            (word @ (b"nopass" | b"resetpass"), _) => {
                self.needs_no_password = word == b"nopass";
                self.hashes.clear();
            }
            (b"clearselectors", _) => self.permissions.selectors.truncate(1),
            (b"reset", _) => {
                *self = Self {
                    made_ms: self.made_ms,
                    ..Self::new(&self.permissions.user)
                }
            }
            (_, [b'>', password @ ..]) => self.add_hash(hash_of(password)),
            (_, [b'#', hash @ ..]) => self.add_hash(checked_hash(hash)?),
            (_, [b'<', password @ ..]) => self.remove_hash(&hash_of(password))?,
            (_, [b'!', hash @ ..]) => self.remove_hash(&checked_hash(hash)?)?,
            (_, [b'(', rules @ .., b')']) => {
                let mut selector = Selector::default();
                words_of(rules).try_for_each(|rule| selector.apply(rule))?;
                self.permissions.selectors.push(selector);
            }
            _ => self.permissions.selectors[0].apply(rule)?,
        }
        Ok(())
    }

    fn add_hash(&mut self, hash: Vec<u8>) {
        self.needs_no_password = false;
        if !self.hashes.contains(&hash) {
            self.hashes.push(hash);
        }
    }

    fn remove_hash(&mut self, hash: &[u8]) -> Result<(), WrongRule> {
        let at = self.hashes.iter().position(|own| own == hash);
        self.hashes.remove(at.ok_or(NO_SUCH_PASSWORD)?);
        Ok(())
    }

    fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        flags.extend(self.needs_no_password.then_some("nopass"));
        flags.push(match self.skips_sanitizing {
            true => "skip-sanitize-payload",
            false => "sanitize-payload",
        });
        flags
    }

    fn rules(&self) -> Vec<Vec<u8>> {
        let mut rules: Vec<Vec<u8>> = self.flags().into_iter().map(Vec::from).collect();
        rules.extend(self.hashes.iter().map(|hash| [b"#", &hash[..]].concat()));
        rules.extend(self.permissions.selectors[0].rules());
        let further = self.permissions.selectors[1..].iter();
        rules.extend(
            further.map(|selector| [b"(", &selector.rules().join(&b' ')[..], b")"].concat()),
        );
        rules
    }

    pub(crate) fn row(&self) -> Vec<u8> {
        let mut row = Vec::new();
        put_varint(&mut row, self.made_ms);
        for rule in self.rules() {
            put_block(&mut row, &rule);
        }
        row
    }

    /// Returns the user's line in ACL LIST and in an ACL file.
    pub(crate) fn line(&self) -> Vec<u8> {
        [b"user ", self.name(), b" ", &self.rules().join(&b' ')].concat()
    }

    /// Writes the reply to ACL GETUSER.
    pub(crate) fn describe(&self, replies: &mut Replies<'_>) {
        let describe = |selector: &Selector, replies: &mut Replies<'_>| {
            for (title, rules) in [
                ("commands", selector.command_rules()),
                ("keys", selector.key_rules()),
                ("channels", selector.channel_rules()),
            ] {
                replies.bulk(title.as_bytes());
                replies.bulk(&rules.join(&b' '));
            }
        };
        replies.map(6);
        replies.bulk(b"flags");
        replies.set(self.flags().len());
        replies.texts(&self.flags());
        replies.bulk(b"passwords");
        replies.bulk_array(self.hashes.iter());
        describe(&self.permissions.selectors[0], replies);
        replies.bulk(b"selectors");
        replies.array(self.permissions.selectors.len() - 1);
        for selector in &self.permissions.selectors[1..] {
            replies.map(3);
            describe(selector, replies);
        }
    }
}
