//! Where clients come in: their keys become names ([`kvorum_base::name`]).
//!
//! All that a command knows of databases is here and in the replies that tell keys. One about all keys names
//! none: it gets a sign of the database behind its words, or a pattern that is a name.

use kvorum_base::name::{is_its_own_name, name_of, sign_of};
use kvorum_resp::{Args, ArgsBuf};

use crate::command::refusal::{Refusal, key_too_long};
use crate::command::spec::{Group, Keys, NodeCommand, Run, Spec};
use crate::command::{keys_of, range_of, scripts, table, told, transaction};
use crate::limits::KEY_BYTES_MAX;

/// A request of a client that has chosen this database, with names in the places of its keys; `None` if it is
/// that already.
///
/// # Errors
/// The reply to give instead, if its keys cannot be named.
pub fn named(spec: &Spec, args: Args<'_>, database: u8) -> Result<Option<ArgsBuf>, Refusal> {
    if spec.keys == Keys::None {
        return Ok(about_all(spec, args, database));
    }
    if spec.group == Group::Scripting
        && spec.takes(args.len())
        && spec.keys != Keys::None
        && scripts::check_count(spec.name, args)? == 0
    {
        // Nothing else tells the database.
        let said = |at| at == 2 && database != 0;
        let count = format!("-{database}");
        let word = |(at, word)| if said(at) { count.as_bytes() } else { word };
        return Ok(said(2).then(|| args.iter().enumerate().map(word).collect()));
    }
    let is_of_keys = spec.is_of_shards() || matches!(spec.run, Run::Node(NodeCommand::Watch));
    let is_own = |key| is_its_own_name(database, key);
    // A script in a transaction must learn its database even if nothing names a key.
    let tells_database = spec.keys == Keys::Transaction && database != 0;
    if !is_of_keys || !tells_database && keys_of(spec, args).all(is_own) {
        return Ok(None);
    }
    match spec.keys {
        Keys::Transaction => return transaction::named(args, database).map(Some),
        Keys::Wrapped { at } => {
            let wrapped = args.skip(at);
            let inner = table::of_request(wrapped).map(|spec| named(spec, wrapped, database));
            let Some(inner) = inner.transpose()?.flatten() else {
                return Ok(None);
            };
            let words = args.iter().take(at).chain(inner.as_args().iter());
            return Ok(Some(words.collect()));
        }
        _ => {}
    }
    let mut words: Vec<Vec<u8>> = args.iter().map(<[u8]>::to_vec).collect();
    for at in positions(spec.keys, args) {
        words[at] = checked_name(database, args.get(at))?;
    }
    Ok(Some(words.iter().collect()))
}

/// The name of a key that a client has sent. One that is too long would be in the way of every snapshot,
/// and as a name it is longer than it was.
pub(super) fn checked_name(database: u8, key: &[u8]) -> Result<Vec<u8>, Refusal> {
    match key.len() > KEY_BYTES_MAX {
        true => Err(key_too_long()),
        false => Ok(name_of(database, key).into_owned()),
    }
}

/// Where the keys of a request stand.
fn positions(keys: Keys, args: Args<'_>) -> Vec<usize> {
    let (next, end, step) = range_of(keys, args.len(), 0);
    let ranged = (next..end).step_by(step);
    ranged
        .chain(told(keys, args.len(), 0, |at| args.get(at)))
        .collect()
}

/// The same for a request about all keys of the database.
fn about_all(spec: &Spec, args: Args<'_>, database: u8) -> Option<ArgsBuf> {
    let sign = sign_of(database);
    let mut words: Vec<Vec<u8>> = args.iter().map(<[u8]>::to_vec).collect();
    match spec.name {
        "keys" => words[1] = name_of(database, &words[1]).into_owned(),
        "scan" => {
            let is_match = |at: &usize| words[*at].eq_ignore_ascii_case(b"match");
            let matches: Vec<usize> = (2..words.len()).step_by(2).filter(is_match).collect();
            for at in matches
                .iter()
                .map(|at| at + 1)
                .filter(|at| *at < args.len())
            {
                words[at] = name_of(database, &words[at]).into_owned();
            }
            if matches.is_empty() && database != 0 {
                // In front of the others, so that an incomplete one stays what it is.
                let all = [b"MATCH".to_vec(), name_of(database, b"*").into_owned()];
                words.splice(2..2, all);
            }
        }
        "dbsize" | "randomkey" if database != 0 => words.push(sign.to_vec()),
        // Always: nobody else's last word is taken for it.
        "flushdb" => words.push(sign.to_vec()),
        _ => return None,
    }
    Some(words.iter().collect())
}
