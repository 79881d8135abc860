//! Finds the texts of scripts in requests and in logged commands, so that links and logs can [carry each
//! once](kvorum_base::texts). A text excludes its prefix of permissions.
//!
//! In the log, the long list of a worker's queues counts as texts too. The worker repeats it for each job,
//! and apply needs all of it: an earlier queue may get an element until then.

use kvorum_base::texts::TEXT_BYTES_MIN;
use kvorum_resp::Args;

use crate::command::compound::transaction::{self, Transaction};
use crate::command::compound::{batch, burst, session};
use crate::command::permissions::carried::without_permissions;
use crate::command::table;
use crate::encode::Decoded;
use crate::spec::{Keys, Spec, Split};

/// The number of arguments in each text of a list of queues. A pop may be logged with only the first queues,
/// and still has the same first texts.
const QUEUES_PER_TEXT: usize = 48;

/// A shorter list of arguments is logged whole.
const QUEUES_MIN: usize = 16;

/// A callback that receives a script's source text, borrowed from the request's arguments.
type Each<'a> = &'a mut dyn FnMut(&[u8]);

/// Calls `each`, in order, with a request's script sources. It skips those shorter than `TEXT_BYTES_MIN`.
pub fn texts_of_request(spec: &Spec, args: Args<'_>, each: Each<'_>) {
    match spec.keys {
        Keys::Wrapped { at } if args.len() > at => texts_of_inner(args.skip(at), each),
        Keys::Transaction => {
            for argv in Transaction::parse(args)
                .iter()
                .flat_map(Transaction::commands)
            {
                texts_of_inner(argv, each);
            }
        }
        Keys::Burst if !std::ptr::eq(spec, &raw const burst::READS) => {
            if burst::specs(args).any(|spec| spec.keys == Keys::Transaction) {
                for member in burst::members(args) {
                    texts_of_request(member.spec, member.args(), each);
                }
            }
            burst::scripts(args).for_each(|arg| note(arg, each));
        }
        _ if batch::Header::of(spec, args).is_some_and(|header| header.finds_keys) => {
            let members = batch::commands(args).filter_map(batch::member_in);
            members.for_each(|member| texts_of_logged(member, each));
        }
        _ if burst::has_text(spec) && args.len() > 1 => note(args.get(1), each),
        _ => {}
    }
}

/// As [`texts_of_request`], for a command inside a transaction or KVORUM.ONCE. It is not validated yet.
fn texts_of_inner(args: Args<'_>, each: Each<'_>) {
    if let Some(spec) = table::of_request(args).filter(|spec| burst::has_text(spec)) {
        texts_of_request(spec, args, each);
    }
}

/// Calls `each` with the long texts in an encoded command, in their order.
#[inline]
pub fn texts_of_logged(command: &[u8], each: Each<'_>) {
    let may_have_texts = |spec: &&Spec| {
        burst::has_text(spec)
            || lists_queues(spec)
            || matches!(
                spec.keys,
                Keys::Wrapped { .. } | Keys::Transaction | Keys::Burst
            )
    };
    if command.len() > TEXT_BYTES_MIN
        && let Some(spec) =
            table::by_operation(u16::from_le_bytes([command[0], command[1]])).filter(may_have_texts)
        && let Ok(decoded) = Decoded::new(command)
    {
        texts_of_decoded(spec, decoded.args(), each);
    }
}

fn texts_of_decoded(spec: &Spec, args: Args<'_>, each: Each<'_>) {
    match spec.keys {
        Keys::Wrapped { .. } => texts_of_decoded(session::wrapped(args).1, args.skip(1), each),
        Keys::Transaction => {
            (transaction::commands_of(args).iter()).for_each(|one| texts_of_logged(one, each));
        }
        Keys::Burst => {
            burst::logged_members(args).for_each(|member| texts_of_logged(member, each));
            burst::scripts(args).for_each(|arg| note(arg, each));
        }
        _ if burst::has_text(spec) => note(args.get(usize::from(spec.is_read())), each),
        _ if lists_queues(spec) && args.len() >= QUEUES_MIN => {
            for from in (0..args.len()).step_by(QUEUES_PER_TEXT) {
                let text = args.framed(from..args.len().min(from + QUEUES_PER_TEXT));
                if text.len() >= TEXT_BYTES_MIN {
                    each(text);
                }
            }
        }
        _ => {}
    }
}

/// Returns true for a command that takes jobs from any number of lists, sorted sets or streams.
fn lists_queues(spec: &Spec) -> bool {
    spec.split == Some(Split::FirstFound) || spec.reads_as_group()
}

fn note(arg: &[u8], each: Each<'_>) {
    let text = without_permissions(arg);
    if text.len() >= TEXT_BYTES_MIN {
        each(text);
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::texts::{KeptTexts, SentTexts, ShortForm, range_in};
    use kvorum_resp::ArgsBuf;

    use super::*;

    /// Logs the commands in order. Returns the size of the last one, whole and shortened.
    fn sizes(lines: &[String]) -> (usize, usize) {
        let (mut sent, mut kept) = (SentTexts::default(), KeptTexts::default());
        let sizes = lines.iter().map(|line| {
            let args: ArgsBuf = line.split(' ').collect();
            let [mut logged, mut short, mut again] = [const { Vec::new() }; 3];
            let spec = crate::find(args.as_args()).unwrap();
            crate::resolve(spec, args.as_args(), &mut logged).unwrap();
            let mut texts = Vec::new();
            texts_of_logged(&logged, &mut |text| texts.push(range_in(&logged, text)));
            sent.shorten(&logged, &texts, &mut short);
            (kept.expand(ShortForm::read(&short).unwrap(), &mut again)).unwrap();
            assert_eq!(again, logged);
            (logged.len(), short.len())
        });
        sizes.fold((0, 0), |_, last| last)
    }

    #[test]
    fn a_list_of_queues_is_logged_once() {
        let queues = |count| Vec::from_iter((0..count).map(|at| format!("jobs:of:customer:{at}")));
        let read = format!(
            "XREADGROUP GROUP g c STREAMS {}{}",
            queues(1000).join(" "),
            " >".repeat(1000)
        );
        let (whole, short) = sizes(&[read.clone(), read]);
        assert!(whole > 20_000 && short < 300, "{whole} {short}");
        let pop = |count| format!("BLPOP {} 0", queues(count).join(" "));
        let (whole, short) = sizes(&[pop(270), pop(200)]);
        assert!(whole > 4000 && short < 300, "{whole} {short}");
    }
}
