//! The kinds of requests that the benchmark sends, and their names on the command line.

use std::fmt;
use std::str::FromStr;

use super::tally::Class;

/// Copies the first key's value to the second key. The argument stands in for a missing value.
pub(crate) const SCRIPT: &str = "local value = redis.call('GET', KEYS[1]) or ARGV[1] \
                                 redis.call('SET', KEYS[2], value) return 1";
/// The most keys in one request, and the most requests in one pipeline.
const COUNT_MAX: u32 = 10_000;

/// The command of a request. MGET and MSET have their number of keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Request {
    Get,
    Set,
    Mget(u32),
    Mset(u32),
    /// [`SCRIPT`], called by EVALSHA.
    Script,
}

impl Request {
    pub(crate) fn class(self) -> Class {
        match self {
            Self::Get | Self::Mget(_) => Class::Read,
            Self::Set | Self::Mset(_) | Self::Script => Class::Write,
        }
    }

    pub(crate) fn key_count(self) -> u32 {
        match self {
            Self::Get | Self::Set => 1,
            Self::Mget(count) | Self::Mset(count) => count,
            Self::Script => 2,
        }
    }
}

/// A workload with requests of one kind, named like `get`, `mget-10` or `set-p16`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Load {
    pub(crate) request: Request,
    /// The pipeline depth of this workload, if it overrides `--pipeline`.
    pub(crate) pipeline: Option<u32>,
}

impl Load {
    pub(crate) const GET: Self = Self::of(Request::Get, None);
    pub(crate) const SET: Self = Self::of(Request::Set, None);
    /// The loads of `bench scale --loads all`.
    pub(crate) const ALL: [Self; 7] = [
        Self::GET,
        Self::SET,
        Self::of(Request::Get, Some(16)),
        Self::of(Request::Set, Some(16)),
        Self::of(Request::Mget(10), None),
        Self::of(Request::Mset(10), None),
        Self::of(Request::Script, None),
    ];

    const fn of(request: Request, pipeline: Option<u32>) -> Self {
        Self { request, pipeline }
    }

    /// Refuses a load that a cluster client cannot send. `advice` says which flag to change.
    pub(crate) fn check_for_cluster_client(self, advice: &str) -> Result<(), String> {
        match self.request.key_count() {
            1 => Ok(()),
            _ => Err(format!(
                "the load {self} has keys of several slots in one request, which a cluster client \
                 cannot send: {advice}"
            )),
        }
    }
}

impl FromStr for Load {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "give get, set, mget-N, mset-N or script, and append -pN for pipelines, as in \
                 get-p16; N is from 1 to {COUNT_MAX}"
            )
        };
        let count = |digits: &str| {
            let count = digits.parse().ok();
            (count.filter(|count| (1..=COUNT_MAX).contains(count))).ok_or_else(wrong)
        };
        let text = text.to_ascii_lowercase();
        let (name, pipeline) = match text.split_once("-p") {
            Some((name, depth)) => (name, Some(count(depth)?)),
            None => (&*text, None),
        };
        let request = match (name, name.split_once('-')) {
            ("get", _) => Request::Get,
            ("set", _) => Request::Set,
            ("script", _) => Request::Script,
            (_, Some(("mget", keys))) => Request::Mget(count(keys)?),
            (_, Some(("mset", keys))) => Request::Mset(count(keys)?),
            _ => return Err(wrong()),
        };
        Ok(Self { request, pipeline })
    }
}

impl fmt::Display for Load {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.request {
            Request::Get => write!(out, "get"),
            Request::Set => write!(out, "set"),
            Request::Mget(keys) => write!(out, "mget-{keys}"),
            Request::Mset(keys) => write!(out, "mset-{keys}"),
            Request::Script => write!(out, "script"),
        }?;
        self.pipeline
            .map_or(Ok(()), |depth| write!(out, "-p{depth}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_is_parsed_from_its_own_name() {
        let names = Load::ALL.map(|load| load.to_string());
        assert_eq!(
            names.join(","),
            "get,set,get-p16,set-p16,mget-10,mset-10,script"
        );
        assert_eq!(names.map(|name| name.parse()), Load::ALL.map(Ok));
        let both = Load::of(Request::Mset(3), Some(4));
        assert_eq!("MSET-3-p4".parse(), Ok(both));
        for wrong in ["", "mget", "mget-0", "get-2", "get-p", "set-p10001", "del"] {
            assert!(wrong.parse::<Load>().is_err(), "{wrong}");
        }
    }
}
