//! What a request may write, as far as its arguments tell. Its keys are qualified with their database.

use kvorum_base::name::by_sign;
use kvorum_kv::spec::{AllKeys, Traits};
use kvorum_kv::{Operation, Spec, Transaction, glob, keys_of, keys_of_encoded, resolve, standby};
use kvorum_resp::Args;

use crate::limits::KEY_PATTERN_STEPS_MAX;

/// Returns true for a shard's command that may change keys. A backup's commands are logged too, but do not.
#[inline]
pub(crate) fn changes_keys(spec: &Spec) -> bool {
    spec.is_write() && standby::is_refused(spec, None)
}

/// Visits a request's command, or those inside a KVORUM.ONCE or KVORUM.EXEC. A malformed request has none.
pub(crate) fn each_command<'a>(
    spec: &'static Spec,
    args: Args<'a>,
    mut visit: impl FnMut(&'static Spec, Args<'a>),
) {
    let Ok(operation) = Operation::parse(spec, args) else {
        return;
    };
    let Some(transaction) = &operation.transaction else {
        return visit(operation.spec, operation.args);
    };
    for args in transaction.commands() {
        if let Ok(spec) = Transaction::spec_of(args) {
            visit(spec, args);
        }
    }
}

/// Returns the names of the keys that a command may write and that `is_meant` accepts. Of a script, only the
/// declared keys are known.
pub(crate) fn written_names(
    spec: &Spec,
    args: Args<'_>,
    is_meant: impl Fn(&[u8]) -> bool,
) -> Vec<Vec<u8>> {
    if !changes_keys(spec) {
        return Vec::new();
    }
    let is_wanted = |at: usize, name: &[u8]| !spec.is_source(at) && is_meant(name);
    let mut logged = Vec::new();
    // Only the logged form of MOVE and COPY has the name of a target in another database.
    if spec.has(Traits::HIDES_TARGET) && resolve(spec, args, &mut logged).is_ok() {
        let names = keys_of_encoded(&logged).into_iter().enumerate();
        return (names.filter_map(|(at, name)| is_wanted(at, &name).then_some(name))).collect();
    }
    let names = keys_of(spec, args).enumerate();
    (names.filter(|(at, name)| is_wanted(*at, name)))
        .map(|(_, name)| name.to_vec())
        .collect()
}

/// Returns the database of a FLUSHDB; `None` for any other command.
pub(crate) fn flushed_database(spec: &Spec, args: Args<'_>) -> Option<u8> {
    (spec.all_keys == Some(AllKeys::FlushDatabase))
        .then(|| by_sign(args.get(args.len() - 1)).unwrap_or(0))
}

/// Matches a key against an operator's pattern, as SCAN does.
pub(crate) fn may_match(pattern: &[u8], key: &[u8]) -> bool {
    pattern == b"*"
        || glob::matches_within(pattern, key, &mut { KEY_PATTERN_STEPS_MAX }) != Some(false)
}
