//! The arguments of a client's unanswered requests, kept in case one of them turns out slow.
//!
//! Every request pays for this, so it is one short copy into a buffer that the connection reuses. Secrets
//! never enter the buffer. Numbers have four bytes:
//!
//! ```text
//! request:   sequence number, arrival in microseconds, length of its arguments, arguments
//! arguments: their number in the request, then for each kept one its whole length and its first bytes
//! ```

use kvorum_kv::spec::Traits;
use kvorum_kv::{AclCommand, Keys, NodeCommand, Run, Spec};
use kvorum_resp::Args;

use crate::limits::{SLOW_ARGUMENT_BYTES_MAX, SLOW_ARGUMENTS_MAX};

/// A connection's buffer of saved arguments is freed when it becomes empty, if it is larger than this.
const IDLE_BYTES_MAX: usize = 4096;

#[derive(Default, Debug)]
pub(crate) struct Pending {
    bytes: Vec<u8>,
    /// The offset in `bytes` at which the oldest request begins.
    head: usize,
}

impl Pending {
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    #[inline]
    pub(super) fn push(&mut self, seq: u32, since_us: u32, spec: &Spec, args: Args<'_>) {
        let (bytes, count) = (&mut self.bytes, args.len());
        let length_at = bytes.len() + 8;
        bytes.extend_from_slice(
            [seq, since_us, 0, count as u32]
                .map(u32::to_le_bytes)
                .as_flattened(),
        );
        let may_have_secrets = matches!(spec.keys, Keys::None);
        let kept = if count > SLOW_ARGUMENTS_MAX {
            SLOW_ARGUMENTS_MAX - 1
        } else {
            count
        };
        for at in 0..kept {
            let argument = match may_have_secrets && is_secret(spec, args, at) {
                true => b"(redacted)",
                false => args.get(at),
            };
            bytes.extend_from_slice(&(argument.len() as u32).to_le_bytes());
            bytes.extend_from_slice(&argument[..argument.len().min(SLOW_ARGUMENT_BYTES_MAX)]);
        }
        let length = (bytes.len() - length_at - 4) as u32;
        bytes[length_at..length_at + 4].copy_from_slice(&length.to_le_bytes());
    }

    /// Removes finished requests from the front of the queue. `show` gets their arrival time and arguments.
    pub(super) fn drain(
        &mut self,
        is_over: impl Fn(u32) -> bool,
        mut show: impl FnMut(u32, &[u8]),
    ) {
        let mut rest = &self.bytes[self.head..];
        while take_number(&mut rest).is_some_and(&is_over)
            && let Some(since_us) = take_number(&mut rest)
            && let Some(length) = take_number(&mut rest)
            && let Some(arguments) = rest.split_off(..length as usize)
        {
            show(since_us, arguments);
            self.head = self.bytes.len() - rest.len();
        }
        if 2 * self.head >= self.bytes.len() {
            self.bytes.drain(..std::mem::take(&mut self.head));
        }
        if self.bytes.is_empty() && self.bytes.capacity() > IDLE_BYTES_MAX {
            self.bytes = Vec::new();
        }
    }
}

/// Decodes saved arguments into the form that SLOWLOG GET shows.
pub(super) fn spelled_out(mut kept: &[u8]) -> Vec<Vec<u8>> {
    let count = take_number(&mut kept).unwrap_or(0) as usize;
    let mut arguments = Vec::new();
    while let Some(length) = take_number(&mut kept)
        && let Some(start) = kept.split_off(..SLOW_ARGUMENT_BYTES_MAX.min(length as usize))
    {
        arguments.push(match length as usize - start.len() {
            0 => start.to_vec(),
            more => [start, format!("... ({more} more bytes)").as_bytes()].concat(),
        });
    }
    if count > arguments.len() {
        arguments.push(format!("... ({} more arguments)", count - arguments.len()).into());
    }
    arguments
}

fn take_number(bytes: &mut &[u8]) -> Option<u32> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u32::from_le_bytes(*number))
}

/// Returns true if an argument may be a password, a password's hash, or a proof of the cluster's secret.
fn is_secret(spec: &Spec, args: Args<'_>, at: usize) -> bool {
    let before = |distance: usize| {
        at.checked_sub(distance)
            .and_then(|at| args.keyword(at))
            .unwrap_or_default()
    };
    match spec.run {
        Run::Node(NodeCommand::Auth) => at > 0,
        Run::Node(NodeCommand::Hello) => before(1) == b"auth" || before(2) == b"auth",
        // Match by suffix, to also hide the secrets in settings that kvorum refuses, such as `masterauth`.
        Run::Node(NodeCommand::ConfigSet) => {
            before(1).ends_with(b"pass") || before(1).ends_with(b"auth")
        }
        Run::Node(NodeCommand::Acl(AclCommand::Setuser)) => at > 1,
        _ => spec.has(Traits::GRANTS_RIGHTS) && at > 1,
    }
}

#[cfg(test)]
mod tests {
    use kvorum_resp::ArgsBuf;

    use super::*;

    fn push(pending: &mut Pending, seq: u32, line: &str) {
        let request: ArgsBuf = line.split(' ').collect();
        let spec = kvorum_kv::find(request.as_args()).expect("a command");
        pending.push(seq, 0, spec, request.as_args());
    }

    fn drained(pending: &mut Pending, below: u32) -> Vec<String> {
        let mut lines = Vec::new();
        pending.drain(
            |seq| seq < below,
            |_, kept| {
                lines.push(String::from_utf8(spelled_out(kept).join(&b' ')).expect("text"));
            },
        );
        lines
    }

    #[test]
    fn requests_leave_in_order_and_only_when_they_are_over() {
        let mut pending = Pending::default();
        (0..4).for_each(|seq| push(&mut pending, seq, &format!("GET {seq}")));
        assert_eq!(drained(&mut pending, 1), ["GET 0"]);
        assert_eq!(drained(&mut pending, 3), ["GET 1", "GET 2"]);
        push(&mut pending, 4, "PING");
        assert_eq!(drained(&mut pending, 9), ["GET 3", "PING"]);
        assert!(pending.is_empty());
    }

    #[test]
    fn secrets_are_redacted_and_long_requests_cut() {
        let (keys, value) = (
            |count| format!("DEL{}", " k".repeat(count)),
            "v".repeat(128),
        );
        for (line, shown) in [
            ("AUTH u p", "AUTH (redacted) (redacted)"),
            (
                "HELLO 3 Auth u p SETNAME n",
                "HELLO 3 Auth (redacted) (redacted) SETNAME n",
            ),
            ("ACL SETUSER u >p", "ACL SETUSER (redacted) (redacted)"),
            (
                "CONFIG SET RequirePass p timeout 1",
                "CONFIG SET RequirePass (redacted) timeout 1",
            ),
            ("KVORUM.LINK TOOL p", "KVORUM.LINK TOOL (redacted)"),
            (&keys(31), &keys(31)),
            (&keys(32), &(keys(30) + " ... (2 more arguments)")),
            (
                &format!("SET {value} {value}vv"),
                &format!("SET {value} {value}... (2 more bytes)"),
            ),
        ] {
            let mut pending = Pending::default();
            push(&mut pending, 0, line);
            assert_eq!(drained(&mut pending, 1), [shown]);
        }
    }
}
