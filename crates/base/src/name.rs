//! The names of keys: a database and a key in one.
//!
//! A client chooses a database (SELECT), and each database has its own keys. Internally there are no
//! databases, only keys with *names*. In database 0 a key is its own name. In the others the name is a marker
//! byte, the number of the database and the key; so it is in database 0 if a key happens to begin with the
//! marker. Keys become names on the way in from clients, and names become keys on the way out. Everything in
//! between (log, slots, moves, transactions) sees only names.
//!
//! The slot depends only on the key, not on the database. So cluster clients route correctly, and equal keys
//! of two databases are in one slot.

use std::borrow::Cow;

pub const DATABASES: u8 = 16;

/// The first byte of a key's internal name if it has a database prefix. UTF-8 keys never begin with it.
const MARK: u8 = 0xff;

/// Returns the internal name of a key, which includes its database.
#[must_use]
pub fn name_of(database: u8, key: &[u8]) -> Cow<'_, [u8]> {
    match is_its_own_name(database, key) {
        true => Cow::Borrowed(key),
        false => Cow::Owned([&[MARK, database], key].concat()),
    }
}

/// Returns a placeholder key that names a whole database, for a request that has no real key.
#[must_use]
pub fn sign_of(database: u8) -> [u8; 2] {
    [MARK, database]
}

/// Returns the database that a placeholder key from [`sign_of`] names; `None` for any other argument.
#[must_use]
pub fn by_sign(argument: &[u8]) -> Option<u8> {
    match argument {
        [MARK, database] => Some(*database % DATABASES),
        _ => None,
    }
}

/// Returns whether a key's internal name is the key itself, without a database prefix.
#[must_use]
pub fn is_its_own_name(database: u8, key: &[u8]) -> bool {
    database == 0 && key.first() != Some(&MARK)
}

/// Splits an internal name into its database and its key.
#[must_use]
pub fn parts_of(name: &[u8]) -> (u8, &[u8]) {
    match name {
        [MARK, database, key @ ..] => (*database % DATABASES, key),
        key => (0, key),
    }
}

#[must_use]
pub fn key_of(name: &[u8]) -> &[u8] {
    parts_of(name).1
}

#[must_use]
pub fn database_of(name: &[u8]) -> u8 {
    parts_of(name).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_of_each_database_has_its_own_name() {
        let keys: [&[u8]; 6] = [b"", b"a", b"\xff", b"\xff\x01", b"\xff\x01a", b"\x01a"];
        let mut names = std::collections::BTreeSet::new();
        for database in 0..DATABASES {
            for key in keys {
                let name = name_of(database, key).into_owned();
                assert_eq!(parts_of(&name), (database, key));
                assert_eq!(name == key, is_its_own_name(database, key));
                assert!(names.insert(name), "{database} {key:?}");
            }
        }
    }
}
