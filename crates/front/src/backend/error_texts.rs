//! Derives outcomes from the text of an error. No other module decides by such a text.
//!
//! A node reports outcomes only in this way on a link that has not proved the secret. No command or script
//! can produce an error code that makes a front end resend the request.

use kvorum_kv::ranges::ORDERED;
use kvorum_kv::{Keys, NOT_DONE, Spec, TOO_MANY_CLIENTS, burst};
use kvorum_resp::limits::{REPLY_LACKS_MEMORY, REPLY_TOO_LONG};

use super::remote::wire::parse_slot;
use crate::config::address;
use crate::outcome::{MISADDRESSED, OVER_AN_ENTRY, Outcome, RUN_AT, Reason, RequestRefusal};
use crate::receipt::Leadership;

/// Classifies a reply to this command as done, refused or unknown, by its error text.
#[must_use]
pub fn outcome_of<'a>(spec: &Spec, reply: &'a [u8]) -> Outcome<'a> {
    let [b'-', text @ .., b'\r', b'\n'] = reply else {
        return Outcome::Done(reply);
    };
    let mut words = text.splitn(2, |byte| *byte == b' ');
    let reason = match words.next().unwrap_or_default() {
        b"UNKNOWN" => return Outcome::Unknown(text),
        b"MOVED" => words
            .next()
            .and_then(redirect)
            .unwrap_or(Reason::Unavailable),
        b"CROSSSLOT" => Reason::CrossSlot,
        _ if let Some(home) = text.strip_prefix(RUN_AT.as_bytes()).and_then(parse_slot) => {
            Reason::RunAt(home)
        }
        _ if let Some(right) = text
            .strip_prefix(MISADDRESSED.as_bytes())
            .and_then(Leadership::parse) =>
        {
            Reason::Misaddressed(right)
        }
        word if NOT_DONE.contains(&word) || text == TOO_MANY_CLIENTS => Reason::Unavailable,
        word if word == ORDERED.as_bytes() => Reason::Ordered,
        _ if text == RequestRefusal::TOO_LARGE.text()
            || text.ends_with(OVER_AN_ENTRY.as_bytes()) =>
        {
            Reason::TooLarge
        }
        // Errors of single commands are nested in a batch's reply, so a top-level one refuses the batch.
        _ if burst::is_any(spec) && !is_left_out(text) => Reason::Final,
        _ => return Outcome::Done(reply),
    };
    RequestRefusal::new(reason, text).into()
}

/// Returns true if this error replaces the oversized reply of a request that has run.
fn is_left_out(text: &[u8]) -> bool {
    text == REPLY_TOO_LONG.as_bytes() || text == REPLY_LACKS_MEMORY.as_bytes()
}

/// Classifies the reply to a command that a shard has run. An error normally counts as an ordinary reply. But
/// a keyless command names slots or ranges, and its error may be a refusal because the shard has none of
/// them.
pub(crate) fn outcome_of_run<'a>(spec: &Spec, reply: &'a [u8]) -> Outcome<'a> {
    match spec.keys {
        Keys::None => outcome_of(spec, reply),
        _ => Outcome::Done(reply),
    }
}

fn redirect(words: &[u8]) -> Option<Reason> {
    let (slot, endpoint) = str::from_utf8(words).ok()?.split_once(' ')?;
    let (host, port) = endpoint.rsplit_once(':')?;
    Some(Reason::Moved(
        parse_slot(slot.as_bytes())?,
        address(host, port.parse().ok()?).into(),
    ))
}

#[cfg(test)]
mod tests {
    use kvorum_base::Slot;

    use super::*;
    use crate::backend::remote::wire::Tag;

    #[test]
    fn text_and_tag_tell_the_same_outcome() {
        let refusals = [
            RequestRefusal::moved(Slot(16383), "::1", 7001),
            RequestRefusal::moved(Slot(0), "node", 1),
            RequestRefusal::run_at(Slot(300)),
            RequestRefusal::misaddressed(Leadership::parse(b"2 3 400").expect("three numbers")),
            RequestRefusal::over_an_entry(5),
            RequestRefusal::NO_PRIMARY,
            RequestRefusal::CROSS_SLOT,
            RequestRefusal::TOO_LARGE,
            RequestRefusal::new(Reason::Ordered, "ORDERED keys"),
            RequestRefusal::error("OOM no"),
        ];
        for outcome in refusals
            .map(Outcome::from)
            .into_iter()
            .chain([Outcome::Unknown(b"UNKNOWN why")])
        {
            let reply = [b"-", outcome.value().expect_err("an error"), b"\r\n"].concat();
            assert_eq!(outcome_of(&kvorum_kv::burst::LOGGED, &reply), outcome);
            let tag = Tag::decode(&Tag::encode(&outcome)).expect("a tag");
            assert_eq!(tag.with(&reply), outcome);
        }
    }

    #[test]
    fn a_burst_whose_reply_is_too_long_has_run() {
        let reply = format!("-{REPLY_TOO_LONG}\r\n").into_bytes();
        assert_eq!(
            outcome_of(&kvorum_kv::burst::LOGGED, &reply),
            Outcome::Done(&reply)
        );
    }
}
