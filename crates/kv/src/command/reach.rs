//! Which keys a command uses: those that it names, and whether there may be others.

use kvorum_keyspace::loans::Wants;
use kvorum_resp::Args;

use crate::command::admin::flush::is_cluster_flush;
use crate::command::admin::{mark, ranges, sweep, validation};
use crate::command::compound::transaction::{self, Transaction};
use crate::command::compound::{burst, session};
use crate::command::operation::Operation;
use crate::command::permissions::carried::without_permissions;
use crate::command::{Command, keys_of_applied, table};
use crate::spec::{Group, Keys, ONE_KEY, Script, Spec, Spread, Traits};
use crate::state::Keyspace;

/// A stand-in read that replaces a request which the shard's feature level does not support, and only replies
/// with an error. Its arguments are the error text and the feature level.
pub static REFUSAL: Spec = Spec::shard_read(0, "refusal", 1, |_, words, replies| {
    replies.error_bytes(words.get(0));
});

/// Returns true if a command is about all keys of a shard, or of some slots.
#[must_use]
pub fn is_about_all(spec: &Spec) -> bool {
    spec.keys == Keys::None
        && spec.is_of_shards()
        && (spec.spread() != Spread::One || sweep::is_sweep(spec) || ranges::is_part(spec))
}

/// Returns true if a command must wait while a cross-shard transaction holds any key of its shard.
#[must_use]
pub fn meets_all_locks(spec: &Spec) -> bool {
    is_about_all(spec) && !mark::passes_locks(spec) && !validation::passes_locks(spec)
}

/// Returns true if a command may use keys that it does not name.
#[must_use]
#[inline]
pub fn finds_keys(spec: &Spec) -> bool {
    spec.script.is_some()
        || spec.has(Traits::KEY_PATTERNS)
        || ranges::is_order(spec)
        || is_cluster_flush(spec)
}

fn finds_keys_in_transaction(spec: &Spec) -> bool {
    finds_keys(spec) || is_about_all(spec)
}

/// Tells the keyspace which keys a command is about to use, so that it can detect keys that are locked or in
/// other shards. Does nothing for a transaction or script, whose inner commands each do this.
#[inline]
pub(crate) fn announce(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) {
    if keyspace.current_step().reach().is_some() {
        announce_in_step(keyspace, spec, args);
    }
}

#[inline(never)]
fn announce_in_step(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) {
    match spec.keys {
        Keys::None if is_about_all(spec) => keyspace.need_all_here(),
        Keys::Wrapped { .. } | Keys::Transaction | Keys::Burst => {}
        _ if spec.group == Group::Scripting => {}
        _ => {
            let needs_value = (spec.reads_values)(args);
            keys_of_applied(spec, args).for_each(|name| keyspace.need(name, needs_value));
        }
    }
}

/// Calls `each` with every command inside a logged command. The flag is true for one in a transaction.
pub(super) fn each_plain(spec: &Spec, args: Args<'_>, each: &mut dyn FnMut(&Spec, Args<'_>, bool)) {
    match spec.keys {
        Keys::Wrapped { .. } => each_plain(session::wrapped(args).1, args.skip(1), each),
        Keys::Transaction => transaction::each_logged(args, |spec, args| each(spec, args, true)),
        Keys::Burst => burst::each_logged(args, |spec, args| each_plain(spec, args, each)),
        _ => each(spec, args, false),
    }
}

impl Command<'_> {
    /// Returns the keys that the command must lock or fetch, as far as its arguments show.
    #[must_use]
    pub fn wants(&self) -> Wants {
        let mut wants = Wants {
            all_here: meets_all_locks(self.spec),
            ..Wants::default()
        };
        let mut keys: Vec<(&[u8], bool)> = self.keys().map(|name| (name, false)).collect();
        each_plain(self.spec, self.decoded.args(), &mut |spec, args, _| {
            keys.extend(
                keys_of_applied(spec, args)
                    .filter(|_| (spec.reads_values)(args))
                    .map(|name| (self.decoded.lasting(name), true)),
            );
        });
        keys.sort_unstable();
        let each_once = keys
            .chunk_by(|one, next| one.0 == next.0)
            .filter_map(<[_]>::last);
        wants.keys = each_once
            .map(|(name, needs_value)| ((*name).into(), *needs_value))
            .collect();
        wants
    }

    /// Returns true if the command may use keys that it does not name.
    #[must_use]
    pub fn finds_keys(&self) -> bool {
        let mut finds = false;
        each_plain(self.spec, self.decoded.args(), &mut |spec, _, is_queued| {
            finds |= if is_queued {
                finds_keys_in_transaction(spec)
            } else {
                finds_keys(spec)
            };
        });
        finds
    }
}

impl Operation<'_> {
    /// Returns true if the operation may use keys that it does not name.
    #[must_use]
    #[inline]
    pub fn finds_keys(&self) -> bool {
        match &self.transaction {
            None if self.is_burst() => self.has_member(&|member| member.finds_keys()),
            None if let Some(header) = self.batch() => header.finds_keys,
            None => finds_keys(self.spec),
            Some(transaction) => transaction
                .commands()
                .filter_map(table::of_request)
                .any(finds_keys_in_transaction),
        }
    }
}

/// Returns true if a request's arguments prove that it uses only the keys that it names. Such a request need
/// not wait for the same client's earlier requests on other keys.
#[must_use]
#[inline]
pub fn names_all_keys(spec: &'static Spec, args: Args<'_>) -> bool {
    match spec.keys {
        Keys::Wrapped { .. } | Keys::Transaction => parts_name_all_keys(spec, args),
        Keys::Burst => burst::names_all_keys(args),
        _ if matches!(spec.script, Some(Script::Text | Script::Digest)) => {
            calls_only_named_keys(without_permissions(args.get(1)))
        }
        _ => !finds_keys(spec),
    }
}

fn parts_name_all_keys(spec: &'static Spec, args: Args<'_>) -> bool {
    let names_all = |words: Args<'_>| {
        let Ok(spec) = Transaction::spec_of(words) else {
            return true;
        };
        spec.may_be_queued()
            && (!spec.is_of_shards() || spec.keys != Keys::None && names_all_keys(spec, words))
    };
    Operation::parse(spec, args)
        .ok()
        .is_none_or(|operation| match &operation.transaction {
            Some(transaction) => transaction.commands().all(names_all),
            None => names_all(operation.args),
        })
}

/// Returns true if a script mentions `redis` and `KEYS` only in calls like `redis.call('GET', KEYS[1])`, with
/// a single-key command. It must also have no indirect way to reach them, such as `_G` or `load`.
pub(super) fn calls_only_named_keys(text: &[u8]) -> bool {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let words = text.chunk_by(|one, next| is_letter(one) && is_letter(next));
    // Keep line breaks, so that a call over several lines is rejected: its first line might be a Lua comment.
    let mut words = words.filter(|word| !matches!(word, [b' ' | b'\t']));
    while let Some(word) = words.next() {
        match word {
            b"KEYS" | b"_G" | b"load" | b"loadstring" | b"getfenv" | b"setfenv" => return false,
            b"redis" => {
                let call: [&[u8]; 12] = std::array::from_fn(|_| words.next().unwrap_or_default());
                let [
                    b".",
                    b"call" | b"pcall",
                    b"(",
                    b"'" | b"\"",
                    name,
                    b"'" | b"\"",
                    rest @ ..,
                ] = call
                else {
                    return false;
                };
                let is_named = matches!(rest, [b",", b"KEYS", b"[", _, b"]", b"," | b")"]);
                let spec = table::lookup(name).filter(|_| is_named);
                let is_alone =
                    |spec: &Spec| rest[5] == b")" && matches!(spec.keys, Keys::Range { .. });
                if !spec.is_some_and(|spec| {
                    (spec.keys == ONE_KEY || is_alone(spec)) && !finds_keys(spec)
                }) {
                    return false;
                }
            }
            _ => {}
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::calls_only_named_keys;

    #[test]
    fn a_script_is_trusted_only_if_its_text_shows_all_keys() {
        for (text, is_trusted) in [
            ("return 1", true),
            ("return redis.call('incr', KEYS[1])", true),
            (
                "if redis.call(\"GET\",KEYS[1]) == ARGV[1] then redis.pcall('del', KEYS[1]) end",
                true,
            ),
            ("return redis.call('del', KEYS[1], 'other')", false),
            ("return redis.call('get', KEYS[1] .. 'x')", false),
            ("KEYS[1] = 'x' return redis.call('get', KEYS[1])", false),
            ("local call = redis.call", false),
            (
                "-- redis.call('get',\nKEYS[1], x = 'other', 1\nreturn redis.call('get', KEYS[1])",
                false,
            ),
            ("return redis.call('keys', KEYS[1])", false),
            ("return redis.call('sort_ro', KEYS[1], 'by', 'w*')", false),
            ("return _G['re' .. 'dis'].call('get', 'x')", false),
        ] {
            assert_eq!(calls_only_named_keys(text.as_bytes()), is_trusted, "{text}");
        }
    }
}
