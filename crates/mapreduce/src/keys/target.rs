//! The keys to which a job writes its results, and the checks that keep it from losing data there.

use std::collections::BTreeSet;
use std::fs::File;
use std::hash::BuildHasher;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_secret::{random, to_hex};
use serde::{Deserialize, Serialize};

use super::url::Url;
use super::{look, moment, open};
use crate::error::{Error, Result, excerpt};
use crate::function::split_pair;
use crate::store::{BRIEFLY, is_record_of_jobs};

/// How long a job may write its results. Then its fencing tokens expire, and the cluster refuses its writes.
const TIME: Duration = Duration::from_secs(3 * 24 * 3600);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ExistingKeys {
    /// Delete all keys with the prefix, once the results are complete
    Delete,
    /// Replace the keys that have a new result, and keep the others
    Overwrite,
}

/// The flags that allow a job to replace keys.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize, clap::Args)]
pub(crate) struct Conflicts {
    /// What to do if keys with the prefix of a kv:// output exist [default: refuse the job]
    #[arg(long, value_name = "ACTION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) existing_keys: Option<ExistingKeys>,
    /// If several result lines have the same key, write the last to a kv:// output, instead of failing
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) keep_last: bool,
}

/// The kvorum cluster into which a job writes its results as keys. Stored in the job's description.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Target {
    /// The output URL as the user gave it: `kv://HOST:PORT/?prefix=PREFIX`.
    pub(super) url: String,
    /// The unique name prefix of this job's fencing tokens, which block the writes of a replaced coordinator.
    pub(super) job: String,
    /// When the cluster forgets this job's fencing tokens and refuses its writes, in Unix milliseconds.
    pub(super) until_ms: u64,
    /// True if the results are table rows, each of which is stored as a Redis hash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_rows: bool,
    #[serde(flatten)]
    pub(crate) conflicts: Conflicts,
}

impl Target {
    /// Returns the target of a new job, if it has a `kv://` output URL.
    ///
    /// # Errors
    /// If the URL is wrong, no node answers there, or its prefix is in use and no flag allows that.
    pub(crate) fn new(
        url: Option<&str>,
        conflicts: Conflicts,
        has_rows: bool,
    ) -> Result<Option<Self>> {
        let Some(url) = url else {
            return (conflicts == Conflicts::default())
                .then_some(None)
                .ok_or_else(|| {
                    Error::new("--existing-keys and --keep-last go only with a kv:// output")
                });
        };
        let until = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            + TIME;
        let this = Self {
            url: url.to_owned(),
            job: to_hex(&random::<8>()),
            until_ms: until.as_millis() as u64,
            has_rows,
            conflicts,
        };
        let url = this.url()?;
        look(&mut open(&url.nodes), &url.nodes, BRIEFLY)?;
        match conflicts.existing_keys {
            None => this.each_existing_key(|key| {
                Err(Error::new(format!(
                    "the output's prefix is in use, by the key {}: name another prefix, or say \
                     --existing-keys delete to delete all its keys, or --existing-keys overwrite to replace \
                     only those with a new result",
                    excerpt(key)
                )))
            })?,
            Some(ExistingKeys::Delete) if url.get("prefix").is_none_or(<[u8]>::is_empty) => {
                return Err(Error::new(
                    "--existing-keys delete would empty the database: give the output a prefix",
                ));
            }
            Some(_) => {}
        }
        Ok(Some(this))
    }

    pub(super) fn url(&self) -> Result<Url> {
        Url::parse(&self.url, &["prefix", "db"])
    }

    /// Calls `each` with every key that has the prefix, except the keys in which jobs keep their state.
    pub(super) fn each_existing_key(
        &self,
        mut each: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let (url, mut pattern) = (self.url()?, Vec::new());
        for byte in url.get("prefix").unwrap_or_default() {
            pattern.extend(b"*?[\\".contains(byte).then_some(b'\\'));
            pattern.push(*byte);
        }
        pattern.push(b'*');
        moment::each_key(
            &url.with("match", &pattern),
            |key| match is_record_of_jobs(key) {
                true => Ok(()),
                false => each(key),
            },
        )
    }

    /// Fails if two lines of the result files have the same key, unless `--keep-last` allows that. The first
    /// pass keeps only hashes, to save memory. The second compares the keys whose hashes are equal.
    pub(super) fn refuse_repeated_keys(&self, files: &[&Path]) -> Result<()> {
        if self.conflicts.keep_last {
            return Ok(());
        }
        let (hasher, mut hashes) = (foldhash::quality::RandomState::default(), Vec::new());
        each_line(files, |line| {
            hashes.push(hasher.hash_one(split_pair(line).0));
            Ok(())
        })?;
        hashes.sort_unstable();
        let equal = hashes.array_windows().filter(|[a, b]| a == b);
        let (suspects, mut seen) = (
            Vec::from_iter(equal.map(|[hash, _]| *hash)),
            BTreeSet::new(),
        );
        each_line(files, |line| {
            let (key, _) = split_pair(line);
            if suspects.binary_search(&hasher.hash_one(key)).is_err() || seen.insert(key.to_vec()) {
                return Ok(());
            }
            Err(Error::Lasting(format!(
                "several result lines have the key {}, but a key holds one value: write one line for each \
                 key, or say --keep-last",
                excerpt(key)
            )))
        })
    }
}

/// Calls `each` with every line of a job's result files.
pub(super) fn each_line(files: &[&Path], mut each: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
    for file in files {
        let failed = |error| Error::io(format!("read {}", file.display()))(error);
        for line in BufReader::new(File::open(file).map_err(failed)?).split(b'\n') {
            each(&line.map_err(failed)?)?;
        }
    }
    Ok(())
}
