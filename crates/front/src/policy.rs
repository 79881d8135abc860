//! Which keys may be evicted, and in which order: the settings `maxmemory-policy` and
//! `maxmemory-db-policies`.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use kvorum_base::name::DATABASES;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ranking {
    /// Evicts the least recently used keys first.
    Lru,
    /// Evicts the least frequently used keys first.
    Lfu,
    Random,
    /// Evicts the keys with the nearest expiry time first.
    Ttl,
}

/// Each eviction policy's name, its eviction order, and whether it evicts only keys with a TTL. The cluster
/// stores a policy as an index into this list.
const POLICIES: [(&str, Option<Ranking>, bool); 8] = [
    ("noeviction", None, false),
    ("allkeys-lru", Some(Ranking::Lru), false),
    ("allkeys-lfu", Some(Ranking::Lfu), false),
    ("allkeys-random", Some(Ranking::Random), false),
    ("volatile-lru", Some(Ranking::Lru), true),
    ("volatile-lfu", Some(Ranking::Lfu), true),
    ("volatile-random", Some(Ranking::Random), true),
    ("volatile-ttl", Some(Ranking::Ttl), true),
];

/// One of the eviction policies of Redis.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Policy(pub(crate) u8);

/// The databases that have a policy of their own, written `1=noeviction,2=allkeys-lfu`.
///
/// The number has one decimal digit for each database: 0 for none, or the policy's index plus 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct DatabasePolicies(pub(crate) u64);

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Policies {
    pub default: Policy,
    pub databases: DatabasePolicies,
}

impl Policy {
    pub(crate) const NUMBER_MAX: i64 = POLICIES.len() as i64 - 1;

    /// Returns the order of eviction; `None` for `noeviction`.
    #[must_use]
    #[inline]
    pub fn ranking(self) -> Option<Ranking> {
        POLICIES[usize::from(self.0)].1
    }

    /// Returns true if the policy evicts only keys that have a TTL.
    #[must_use]
    #[inline]
    pub fn is_volatile(self) -> bool {
        POLICIES[usize::from(self.0)].2
    }
}

impl DatabasePolicies {
    fn of(self, database: u8) -> Option<Policy> {
        let digit = (self.0 / 10_u64.pow(database.into()) % 10) as u8;
        Some(Policy(digit.checked_sub(1)? % POLICIES.len() as u8))
    }
}

impl Policies {
    /// Returns the effective policy of each database.
    #[must_use]
    pub fn by_database(self) -> [Policy; DATABASES as usize] {
        std::array::from_fn(|database| self.databases.of(database as u8).unwrap_or(self.default))
    }
}

impl FromStr for Policy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = POLICIES.map(|(name, ..)| name);
        let at = names
            .iter()
            .position(|name| text.eq_ignore_ascii_case(name));
        at.map(|at| Self(at as u8)).ok_or_else(|| {
            format!(
                "argument(s) must be one of the following: {}",
                names.join(", ")
            )
        })
    }
}

/// Parses a list such as `0=a,2=b`. An item is `None` if its database is unknown or repeated, or has no
/// value.
pub(crate) fn pairs_by_database(text: &str) -> impl Iterator<Item = Option<(u8, &str)>> {
    let mut words = (text.split([',', '=', ':', ' '])).filter(|word| !word.is_empty());
    let mut seen = BTreeSet::new();
    std::iter::from_fn(move || {
        let database = words.next()?.parse().ok();
        Some(
            (database.filter(|number| *number < DATABASES && seen.insert(*number)))
                .zip(words.next()),
        )
    })
}

impl FromStr for DatabasePolicies {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORM: &str =
            "write each database from 0 to 15 at most once, as in 1=noeviction,2=allkeys-lru";
        let mut all = Self(0);
        for pair in pairs_by_database(text) {
            let (database, policy) = pair.ok_or(FORM)?;
            all.0 += u64::from(policy.parse::<Policy>()?.0 + 1) * 10_u64.pow(database.into());
        }
        Ok(all)
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(POLICIES[usize::from(self.0)].0)
    }
}

impl fmt::Display for DatabasePolicies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = (0..DATABASES)
            .filter_map(|database| Some(format!("{database}={}", self.of(database)?)));
        f.write_str(&pairs.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_of_databases_have_these_numbers_and_texts() {
        let all: DatabasePolicies = "15 = Volatile-TTL, 0=noeviction".parse().unwrap();
        assert_eq!(
            (all.0, all.to_string()),
            (
                8_000_000_000_000_001,
                "0=noeviction,15=volatile-ttl".to_owned()
            )
        );
        assert_eq!("".parse(), Ok(DatabasePolicies(0)));
        for wrong in [
            "16=noeviction",
            "1",
            "1=lru",
            "1=noeviction,1=allkeys-lru",
            "noeviction",
        ] {
            assert!(wrong.parse::<DatabasePolicies>().is_err(), "{wrong}");
        }
    }
}
