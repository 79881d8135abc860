//! Function libraries: reading them from a server or from files, and copying them into the cluster.
//!
//! They are few and belong to no database, so they are held whole and copied before the keys.

use std::collections::BTreeMap;

use kvorum_client::reply_text;
use kvorum_rdb::libraries_in;

use crate::error::{Error, Result, failed};
use crate::import::Import;
use crate::report::name_of;
use crate::streams::{lists, text_in};
use crate::target::Target;

/// The request whose reply [`Libraries::add_listed`] parses.
pub(crate) const LIST: [&[u8]; 3] = [b"FUNCTION", b"LIST", b"WITHCODE"];

/// The most bytes of function source code that an import keeps in memory. This is above what a cluster
/// accepts. The first library that does not fit is reported as refused.
const HELD_BYTES_MAX: usize = 16 << 20;
const TOO_MANY: &str = "this library would take the libraries over kvorum's size limit";

/// The source code of function libraries, by name.
#[derive(Default)]
pub(crate) struct Libraries {
    sources: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
    /// The name of the first library that exceeded `HELD_BYTES_MAX`.
    dropped: Option<Vec<u8>>,
}

impl Libraries {
    pub(crate) async fn of_cluster(target: &mut Target) -> Result<Self> {
        let (reply, mut libraries) = (target.read(b"", &LIST).await?, Self::default());
        libraries
            .add_listed(&reply)
            .map_err(|error| format!("the cluster refuses FUNCTION LIST: {error}"))?;
        Ok(libraries)
    }

    /// Adds a library, replacing any with the same name.
    pub(crate) fn add(&mut self, source: Vec<u8>) {
        let name = name_in_source(&source).to_vec();
        self.remove(&name);
        if self.bytes + source.len() > HELD_BYTES_MAX {
            self.dropped.get_or_insert(name);
            return;
        }
        self.bytes += source.len();
        self.sources.insert(name, source);
    }

    /// Adds the libraries in a reply to [`LIST`]. A server that does not know the command has none.
    pub(crate) fn add_listed(&mut self, reply: &[u8]) -> Result<()> {
        if reply.starts_with(b"-") && !reply.starts_with(b"-ERR unknown") {
            return Err(Error::of_reply(reply));
        }
        for library in lists(reply) {
            self.add(text_in(&library, b"library_code").ok_or("a library has no code")?);
        }
        Ok(())
    }

    /// Applies a logged FUNCTION command with these arguments. A server logs only commands that took effect.
    pub(crate) fn replay(&mut self, args: &[Vec<u8>]) -> Result<()> {
        let is = |arg: &[u8], wanted: &str| arg.eq_ignore_ascii_case(wanted.as_bytes());
        match args {
            [verb, .., source] if is(verb, "LOAD") => self.add(source.clone()),
            [verb, name] if is(verb, "DELETE") => self.remove(name),
            [verb, ..] if is(verb, "FLUSH") => *self = Self::default(),
            [verb, payload, policy @ ..] if is(verb, "RESTORE") => {
                if policy.iter().any(|arg| is(arg, "FLUSH")) {
                    *self = Self::default();
                }
                let sources = libraries_in(payload, HELD_BYTES_MAX as u64);
                for source in sources.map_err(|error| format!("FUNCTION RESTORE: {error}"))? {
                    self.add(source);
                }
            }
            _ => return Err("kvorum cannot replay a FUNCTION command in this file".into()),
        }
        Ok(())
    }

    pub(crate) fn sources(&self) -> impl Iterator<Item = &[u8]> {
        self.sources.values().map(Vec::as_slice)
    }

    fn remove(&mut self, name: &[u8]) {
        self.bytes -= self.sources.remove(name).map_or(0, |source| source.len());
    }
}

impl Import {
    /// Loads libraries into the cluster. If one exists with other code, the import fails before any key is
    /// copied, unless `--replace` or `skips` is set.
    pub(crate) async fn copy_libraries(
        &mut self,
        libraries: &Libraries,
        skips: bool,
    ) -> Result<()> {
        if let Some(name) = &libraries.dropped {
            self.report.refused.insert(shown(name), TOO_MANY.into());
        }
        if libraries.sources.is_empty() {
            return Ok(());
        }
        let there = Libraries::of_cluster(&mut self.target).await?;
        let mut due = Vec::new();
        for (name, source) in &libraries.sources {
            let differs = there.sources.get(name).is_some_and(|other| other != source);
            if self.replaces || !differs {
                // Reload even an unchanged library, since an interrupted load may have missed some shards.
                due.push((name, source));
            } else if skips {
                self.report.kept.insert(shown(name));
            } else {
                return Err(failed!(
                    "the target has another library {} already. Nothing is copied. Add --replace \
                     to overwrite the library, or --skip to keep it",
                    name_of(name)
                ));
            }
        }
        // Try refused libraries a second time. If a function has moved between two libraries, its name
        // clashes until the library that used to have it is replaced.
        let mut refused = Vec::new();
        for (name, source) in due {
            if self.load_library(source).await?.is_some() {
                refused.push((name, source));
            }
        }
        for (name, source) in refused {
            if let Some(why) = self.load_library(source).await? {
                self.report.refused.insert(shown(name), why);
            }
        }
        Ok(())
    }

    /// Reports the libraries that the cluster lacks, or has with another source.
    pub(crate) async fn compare_libraries(&mut self, libraries: &Libraries) -> Result<()> {
        let there = Libraries::of_cluster(&mut self.target).await?;
        for (name, source) in &libraries.sources {
            if there.sources.get(name) != Some(source) {
                self.report.different.insert(shown(name));
            }
        }
        Ok(())
    }

    /// Loads a library, and returns the cluster's refusal, if any. REPLACE makes the request idempotent.
    async fn load_library(&mut self, source: &[u8]) -> Result<Option<String>> {
        let args: [&[u8]; 4] = [b"FUNCTION", b"LOAD", b"REPLACE", source];
        let reply = self.target.read(b"", &args).await?;
        let is_refused = reply.starts_with(b"-");
        self.report.libraries += u64::from(!is_refused);
        Ok(is_refused.then(|| reply_text(&reply)))
    }
}

fn shown(name: &[u8]) -> String {
    format!("{} (library)", name_of(name))
}

/// Returns the name of a library whose source begins with `#!lua name=NAME`. The name may stand in quotes.
fn name_in_source(source: &[u8]) -> &[u8] {
    const BEFORE: &[u8] = b"name=";
    let at = source
        .windows(BEFORE.len())
        .position(|arg| arg.eq_ignore_ascii_case(BEFORE));
    let rest = &source[at.map_or(source.len(), |at| at + BEFORE.len())..];
    let mut args = rest.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    args.find(|arg| !arg.is_empty()).unwrap_or(b"(no name)")
}

#[cfg(test)]
mod tests {
    use kvorum_rdb::payload_of_libraries;

    use super::*;
    use crate::streams::args_from;

    #[test]
    fn a_replay_leaves_the_libraries_that_the_server_had() {
        let (old, new): (&[u8], &[u8]) = (b"#!lua name=a\nold", b"#!lua NAME=\"a\"\nnew");
        let other: &[u8] = b"#!lua name=b_2\n";
        let payload = payload_of_libraries([other].into_iter());
        let mut libraries = Libraries::default();
        let mut leaves = |command: &[&[u8]], wanted: &[&[u8]]| {
            libraries.replay(&args_from(command)).expect("replayed");
            assert_eq!(libraries.sources().collect::<Vec<_>>(), wanted);
        };
        leaves(&[b"load", old], &[old]);
        leaves(&[b"LOAD", b"REPLACE", new], &[new]);
        leaves(&[b"RESTORE", &payload], &[new, other]);
        leaves(&[b"DELETE", b"b_2"], &[new]);
        leaves(&[b"RESTORE", &payload, b"FLUSH"], &[other]);
        leaves(&[b"FLUSH", b"ASYNC"], &[]);
    }
}
