//! The setting `local-reads`: by how much a read may lag, for each database.

use std::fmt;
use std::str::FromStr;

use kvorum_base::name::DATABASES;

use crate::limits::STALENESS_MS_MAX;
use crate::policy::pairs_by_database;

/// Each database's bound on stale reads in ms, written `0=100,2=500`. A bound of 0 means linearizable reads.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Staleness([u32; DATABASES as usize]);

impl Staleness {
    #[must_use]
    #[inline]
    pub fn ms_of(&self, database: u8) -> u32 {
        self.0[usize::from(database)]
    }

    /// Returns true if any database allows local reads.
    #[must_use]
    pub fn is_on(&self) -> bool {
        *self != Self::default()
    }
}

impl FromStr for Staleness {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "write each database from 0 to 15 at most once, with up to {STALENESS_MS_MAX} \
                 milliseconds, as in 0=100,2=500"
            )
        };
        let mut all = Self::default();
        for pair in pairs_by_database(text) {
            let (database, ms) = pair.ok_or_else(wrong)?;
            let ms = ms.strip_suffix("ms").unwrap_or(ms).parse().ok();
            all.0[usize::from(database)] =
                ms.filter(|ms| *ms <= STALENESS_MS_MAX).ok_or_else(wrong)?;
        }
        Ok(all)
    }
}

impl fmt::Display for Staleness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bounds = self.0.iter().enumerate().filter(|(_, ms)| **ms > 0);
        let pairs = bounds.map(|(database, ms)| format!("{database}={ms}"));
        f.write_str(&Vec::from_iter(pairs).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_read_as_people_write_them() {
        let text = |given: &str| given.parse().map(|all: Staleness| all.to_string());
        assert_eq!(text("15 = 60000, 0=100ms 3=0").unwrap(), "0=100,15=60000");
        assert_eq!(text("").unwrap(), "");
        for wrong in ["100", "16=1", "0=1,0=2", "0=-1", "0=60001", "0=1s", "yes"] {
            assert!(text(wrong).unwrap_err().contains("0=100"), "{wrong}");
        }
    }
}
