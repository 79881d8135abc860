//! Transactions on keys of several slots, where the operator has allowed to split them.
//!
//! What `KVORUM.EXEC` has as one step becomes one for each slot: other clients may see some done and others
//! not yet. That is no transaction, and so it is never done unasked. But many programs send what belongs
//! together by habit in that form, and mean no more than one reply to all of it.
//!
//! Each slot gets the commands on its keys, in their order. A command on keys of several slots (MSET) is
//! split as it would be alone; one that cannot be split has its error in its place.

use std::collections::BTreeMap;

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;
use kvorum_kv::{CrossSlot, Part, Transaction, keys_of, slot_of_keys};
use kvorum_resp::{Args, ArgsBuf, Replies, replay};

use super::gather::{Merge, Parts, merge, merge_of, opened, split};

/// Where the reply to a command comes from.
#[derive(Clone, Debug)]
pub(crate) enum From {
    /// It is known: in the stored form.
    Known(Vec<u8>),
    /// The next one of this part.
    Part(usize),
    /// The next one of each of these parts, put together. For each key the place among them.
    Parts {
        parts: Vec<usize>,
        how: Merge,
        part_of_key: Vec<u32>,
    },
}

/// Splits a request of `KVORUM.EXEC`; `None` if it watches something: then all must be one step.
pub(super) fn scatter(args: Args<'_>) -> Option<(Parts, Vec<From>)> {
    let transaction = Transaction::parse(args)
        .ok()
        .filter(|parsed| parsed.versions.is_empty())?;
    let (mut numbers, mut slots) = (BTreeMap::new(), Vec::<(Slot, Vec<ArgsBuf>)>::new());
    let mut add = |slot: Slot, command: Option<ArgsBuf>| {
        let number = *numbers.entry(slot).or_insert(slots.len());
        slots.resize(numbers.len(), (slot, Vec::new()));
        slots[number].1.extend(command);
        number
    };
    let (mut replies, mut part_of_key) = (Vec::new(), Vec::new());
    for part in transaction.parts {
        let command = match part {
            Part::Command(words) => words,
            Part::Answered(reply) => {
                replies.push(From::Known(reply.to_vec()));
                continue;
            }
        };
        let spec = kvorum_kv::find(command).ok()?;
        let keys = || keys_of(spec, command);
        // The numbers of the keys' parts, also where the command is not run.
        part_of_key.extend(keys().map(|key| add(slot_of(key), None) as u32));
        replies.push(match (slot_of_keys(keys()), merge_of(spec)) {
            (Ok(slot), _) => From::Part(add(slot.unwrap_or_default(), Some(command.into()))),
            (Err(CrossSlot), Some(how)) => {
                let (commands, part_of_key) = split(spec, command);
                let parts = commands
                    .into_iter()
                    .map(|(slot, args)| add(slot, Some(args)));
                From::Parts {
                    parts: parts.collect(),
                    how,
                    part_of_key,
                }
            }
            (Err(CrossSlot), None) => From::Known(format!("-{}\r\n", CrossSlot::TEXT).into_bytes()),
        });
    }
    let requests = slots.iter().map(|(slot, commands)| {
        let parts = commands.iter().map(|words| Part::Command(words.as_args()));
        let (versions, parts) = (Vec::new(), parts.collect());
        (*slot, Transaction { versions, parts }.words())
    });
    Some(((requests.collect(), part_of_key), replies))
}

/// Writes the reply to the whole: that of each command, out of the replies of the parts.
pub(crate) fn put_together(from: &[From], parts: &[&[u8]], replies: &mut Replies<'_>) {
    let mut parts = opened(parts);
    replies.array(from.len());
    for from in from {
        match from {
            From::Known(reply) => replay(reply, replies),
            From::Part(part) => match parts[*part].raw() {
                Some(reply) => replies.encoded(reply),
                None => replies.null(),
            },
            From::Parts {
                parts: numbers,
                how,
                part_of_key,
            } => {
                let some = numbers.iter().map(|part| parts[*part].raw());
                let some: Vec<&[u8]> = some.map(Option::unwrap_or_default).collect();
                merge(*how, &some, part_of_key, replies);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kvorum_resp::{OutBuf, Version};

    fn words(text: &str) -> ArgsBuf {
        text.split(' ').collect()
    }

    #[test]
    fn each_slot_gets_its_commands_and_the_replies_come_in_their_places() {
        let request = "kvorum.exec 0 6 3 SET a 1 0 +PONG\r\n 5 MSET a 2 b 3 2 GET {a}x \
            3 RENAME a b 3 DEL b c";
        let ((parts, part_of_key), from) =
            scatter(words(request).as_args()).expect("it watches nothing");
        let parts: Vec<ArgsBuf> = parts.into_iter().map(|(_, part)| part).collect();
        let expected = [
            "kvorum.exec 0 3 3 SET a 1 3 MSET a 2 2 GET {a}x",
            "kvorum.exec 0 2 3 MSET b 3 2 DEL b",
            "kvorum.exec 0 1 2 DEL c",
        ];
        assert_eq!(parts, expected.map(words));
        assert_eq!(part_of_key, [0, 0, 1, 0, 0, 1, 1, 2]);
        let mut out = OutBuf::new();
        let replies: [&[u8]; 3] = [
            b"*3\r\n+OK\r\n+OK\r\n$-1\r\n",
            b"*2\r\n+OK\r\n:1\r\n",
            b"*1\r\n:0\r\n",
        ];
        put_together(
            &from,
            &replies,
            &mut Replies::client(&mut out, Version::Resp2),
        );
        assert_eq!(
            String::from_utf8(out.to_vec()).expect("text"),
            format!(
                "*6\r\n+OK\r\n+PONG\r\n+OK\r\n$-1\r\n-{}\r\n:1\r\n",
                CrossSlot::TEXT
            )
        );
        assert!(scatter(words("kvorum.exec 1 a 5 1 2 GET a").as_args()).is_none());
    }
}
