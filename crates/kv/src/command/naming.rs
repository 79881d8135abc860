//! Translates clients' keys into names, which include the database ([`kvorum_base::name`]).
//!
//! Commands deal with databases only here and in replies that list keys. A command about all keys names none:
//! the database's sign (a reserved prefix) is appended to its arguments, or its pattern becomes a name.
//!
//! So every argument that can select a database passes here, inside other commands too. Otherwise a client
//! could choose a database without permission for SELECT.

use kvorum_base::name::{is_its_own_name, name_of, sign_of};
use kvorum_keyspace::{LEVEL_MAX, Rule};
use kvorum_resp::{Args, ArgsBuf};

use crate::command::compound::transaction;
use crate::command::keys::scan;
use crate::command::scripting::scripts;
use crate::command::{declared_keys_of, table};
use crate::limits::KEY_BYTES_MAX;
use crate::refusal::{Refusal, key_too_long};
use crate::spec::{AllKeys, Keys, NodeCommand, Run, Spec};

/// Prefixes a request's keys with `database`, as they are stored. Returns `None` if that changes nothing.
///
/// # Errors
/// The error reply, if the request is invalid or a key is too long.
pub fn named(spec: &Spec, args: Args<'_>, database: u8) -> Result<Option<ArgsBuf>, Refusal> {
    named_at(LEVEL_MAX, spec, args, database)
}

/// As [`named`], for a script's call at a given feature level.
pub(crate) fn named_at(
    level: u32,
    spec: &Spec,
    args: Args<'_>,
    database: u8,
) -> Result<Option<ArgsBuf>, Refusal> {
    match spec.keys {
        Keys::None => return Ok(about_all(level, spec, args, database)),
        Keys::Transaction => return transaction::named(args, database),
        Keys::Wrapped { at } => return named_inside(args, at, database),
        _ => {}
    }
    if let Some(script) = spec.script
        && spec.takes(args.len())
        && scripts::check_count(script, args)? == 0
    {
        // The database normally travels as a key prefix. A script without keys sends it as a negative key
        // count.
        let said = |at| at == 2 && database != 0;
        let count = format!("-{database}");
        let arg = |(at, arg)| if said(at) { count.as_bytes() } else { arg };
        return Ok(said(2).then(|| args.iter().enumerate().map(arg).collect()));
    }
    let is_of_keys = spec.is_of_shards() || matches!(spec.run, Run::Node(NodeCommand::Watch));
    let is_own = |key| is_its_own_name(database, key);
    if !is_of_keys || declared_keys_of(spec, args).all(is_own) {
        return Ok(None);
    }
    let mut argv: Vec<Vec<u8>> = args.iter().map(<[u8]>::to_vec).collect();
    for at in spec.keys.positions(args) {
        argv[at] = match spec.script {
            // Prefix even an item of KEYS that is too long for a key. The first item's prefix selects the
            // script's database.
            Some(_) => name_of(database, args.get(at)).into_owned(),
            None => checked_name(database, args.get(at))?,
        };
    }
    Ok(Some(argv.iter().collect()))
}

/// Prefixes the database to the keys of the inner command that starts at argument `at`. An invalid inner
/// command is left unchanged, and is refused later.
fn named_inside(args: Args<'_>, at: usize, database: u8) -> Result<Option<ArgsBuf>, Refusal> {
    let wrapped = args.skip(at);
    let inner = table::of_request(wrapped)
        .filter(|inner| inner.takes(wrapped.len()) && !matches!(inner.keys, Keys::Wrapped { .. }));
    let inner = inner.map_or(Ok(None), |inner| named(inner, wrapped, database))?;
    Ok(inner.map(|inner| args.iter().take(at).chain(inner.as_args().iter()).collect()))
}

/// Returns a client's key prefixed with its database, or an error if the key is too long. The limit applies
/// to the key without the prefix; storing an overlong key would make every snapshot invalid.
pub(super) fn checked_name(database: u8, key: &[u8]) -> Result<Vec<u8>, Refusal> {
    match key.len() > KEY_BYTES_MAX {
        true => Err(key_too_long()),
        false => Ok(name_of(database, key).into_owned()),
    }
}

/// Adds the client's selected database to the arguments of a command such as KEYS, SCAN, DBSIZE or FLUSHDB.
fn about_all(level: u32, spec: &Spec, args: Args<'_>, database: u8) -> Option<ArgsBuf> {
    let (job, sign) = (spec.all_keys?, sign_of(database));
    let mut argv: Vec<Vec<u8>> = args.iter().map(<[u8]>::to_vec).collect();
    match job {
        AllKeys::List => argv[1] = name_of(database, &argv[1]).into_owned(),
        AllKeys::Scan => {
            let is_match = |at: &usize| argv[*at].eq_ignore_ascii_case(b"match");
            let mut options = Vec::new();
            let mut at = 2;
            while let Some(arg) = argv.get(at) {
                options.push(at);
                let has_two_values =
                    Rule::Users.holds_at(level) && arg.eq_ignore_ascii_case(scan::WITHIN);
                at += 2 + usize::from(has_two_values);
            }
            let matches: Vec<usize> = options.into_iter().filter(is_match).collect();
            for at in matches
                .iter()
                .map(|at| at + 1)
                .filter(|at| *at < args.len())
            {
                argv[at] = name_of(database, &argv[at]).into_owned();
            }
            if matches.is_empty() && database != 0 {
                // Insert MATCH before the client's options. If the last of those lacks its value, it would
                // consume a MATCH that followed it.
                let all = [b"MATCH".to_vec(), name_of(database, b"*").into_owned()];
                argv.splice(2..2, all);
            }
        }
        AllKeys::Count | AllKeys::Random if database != 0 => argv.push(sign.to_vec()),
        // Always appended, so that a client's last argument is never mistaken for the database.
        AllKeys::FlushDatabase => argv.push(sign.to_vec()),
        AllKeys::Count | AllKeys::Random | AllKeys::FlushAll => return None,
    }
    Some(argv.iter().collect())
}
