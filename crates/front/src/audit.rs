//! The lines of the audit log: who has changed the cluster or tried to, and with what outcome.
//!
//! The front end to which a client is connected begins a line when the request arrives, and ends it with the
//! reply. The shell adds the time and writes it. A line holds only names. It never holds the text of an
//! error, which can quote a password or a value.

use std::collections::BTreeMap;

use kvorum_base::ConnId;
use kvorum_resp::Outcome as ReplyKind;

use crate::limits::{AUDITED_NAME_BYTES_MAX, AUDITED_NAMES_MAX};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditOutcome {
    Done,
    /// The caller lacked a login or a permission.
    Denied,
    Failed,
    /// The request may have taken effect.
    Unknown,
}

impl AuditOutcome {
    #[cold]
    pub(crate) fn of_error(text: &[u8]) -> Self {
        match text.split(|byte| *byte == b' ').next() {
            Some(b"NOAUTH" | b"NOPERM" | b"DENIED") => Self::Denied,
            Some(b"UNKNOWN") => Self::Unknown,
            _ => Self::Failed,
        }
    }

    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Denied => "denied",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// One line of the audit log. Its texts are printable ASCII.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditLine {
    pub user: String,
    pub address: String,
    pub command: String,
    pub database: Option<u8>,
    /// What the command is about, such as users, settings or keys, with spaces between them.
    pub names: String,
    /// True for a write that is logged because of `audit-keys`. There can be very many.
    pub is_of_keys: bool,
    pub outcome: AuditOutcome,
}

impl AuditLine {
    /// Callers that are no user. No user's name has a space.
    pub const SECRET: &[u8] = b"cluster secret";
    pub const NO_LOGIN: &[u8] = b"no login";
    pub(crate) const NO_USER: &[u8] = b"unknown user";

    /// Begins a line, whose outcome is unknown.
    #[must_use]
    pub fn new(user: &[u8], address: &str, command: &str, names: &[impl AsRef<[u8]>]) -> Self {
        let shown = names.iter().take(AUDITED_NAMES_MAX);
        let mut shown =
            Vec::from_iter(shown.map(|name| text_of(name.as_ref()).replace(' ', r"\x20")));
        if names.len() > shown.len() {
            shown.push(format!("(and {} more)", names.len() - shown.len()));
        }
        Self {
            user: text_of(user),
            address: address.to_owned(),
            command: text_of(command.as_bytes()),
            database: None,
            names: shown.join(" "),
            is_of_keys: false,
            outcome: AuditOutcome::Unknown,
        }
    }

    #[must_use]
    pub fn refused_login(user: &[u8], address: &str) -> Self {
        Self {
            outcome: AuditOutcome::Denied,
            ..Self::new(user, address, "login", &[""; 0])
        }
    }
}

/// The lines of a front end's clients that are not written yet.
#[derive(Default, Debug)]
pub(crate) struct Audit {
    /// The lines of each unanswered request, and whether it is a transaction.
    open: BTreeMap<(ConnId, u32), (Vec<AuditLine>, bool)>,
    pub(crate) ended: Vec<AuditLine>,
}

impl Audit {
    pub(crate) fn begin(
        &mut self,
        key: (ConnId, u32),
        lines: Vec<AuditLine>,
        is_transaction: bool,
    ) {
        if !lines.is_empty() {
            let (open, was_transaction) = self.open.entry(key).or_default();
            open.extend(lines);
            *was_transaction |= is_transaction;
        }
    }

    /// Removes the lines of a request that is queued in MULTI. They wait for its EXEC.
    #[inline]
    pub(crate) fn take(&mut self, key: (ConnId, u32)) -> Vec<AuditLine> {
        self.open.remove(&key).unwrap_or_default().0
    }

    /// Ends the lines of a request, if it has any. `failure` is the outcome if its reply is an error.
    #[inline]
    pub(crate) fn end(
        &mut self,
        key: (ConnId, u32),
        kind: ReplyKind,
        failure: Option<AuditOutcome>,
    ) {
        if !self.open.is_empty()
            && let Some((lines, is_transaction)) = self.open.remove(&key)
        {
            let outcome = failure.unwrap_or(match is_transaction && kind == ReplyKind::NoList {
                true => AuditOutcome::Failed,
                false => AuditOutcome::Done,
            });
            (self.ended).extend(lines.into_iter().map(|line| AuditLine { outcome, ..line }));
        }
    }

    /// Ends the lines of a client that has left before its replies. Their outcome stays unknown.
    pub(crate) fn closed(&mut self, conn: ConnId) {
        let left = self
            .open
            .extract_if((conn, 0)..=(conn, u32::MAX), |_, _| true);
        self.ended.extend(left.flat_map(|(_, (lines, _))| lines));
    }
}

fn text_of(name: &[u8]) -> String {
    match name.split_at_checked(AUDITED_NAME_BYTES_MAX) {
        Some((start, [_, ..])) => format!("{}...", start.escape_ascii()),
        _ => name.escape_ascii().to_string(),
    }
}
