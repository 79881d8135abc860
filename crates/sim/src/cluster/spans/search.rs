//! Clients write hashes in several shards, and search for them with KVORUM.VERIFY.
//!
//! That command has each shard compare its index with a scan. The client checks the merged result: it must
//! reflect each of the client's acknowledged writes, and contain no key twice.

use std::collections::{BTreeMap, BTreeSet};

use super::{Fate, Spanner, tagged};
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;
use crate::cluster::workload::request;

/// The name under which this checker's failures are reported.
pub(crate) const CHECKER: &str = "search";

/// The memory limit of each node in runs with eviction.
pub(in crate::cluster) const MEMORY_BYTES_MAX: u64 = 1 << 20;

const KEYS: u64 = 6;
const CREATE: &str = "FT.CREATE found PREFIX 1 {z SCHEMA owner TAG n NUMERIC words TEXT";

/// A script that keeps an expired hash field `n` in memory for a while. It lets 3,500 fields of another hash
/// expire 1 ms earlier, which keeps the server busy removing those first.
const EXPIRE_LAST: &str = "local all={} for i=1,7000 do all[i]=i end redis.call('HSET',KEYS[2],'stays',1) \
                           redis.call('HSETEX',KEYS[2],'PX',30,'FIELDS',3500,unpack(all)) \
                           return redis.call('HSETEX',KEYS[1],'PX',31,'FIELDS',1,'n',-1)";

/// A script that writes a hash of 20 kB with a TTL, so that it can be evicted.
const FLOOD: &str = "for i=1,20 do redis.call('HSET',KEYS[1],'owner',ARGV[1],i,('x'):rep(1000)) end \
                     return redis.call('EXPIRE',KEYS[1],99999999)";

/// The expected state of a client's hashes: each one's field `n`, or `None` if it is deleted.
#[derive(Default)]
pub(super) struct Written {
    has_index: bool,
    steps: u64,
    acknowledged: BTreeMap<String, Option<u64>>,
    /// The writes with an unknown outcome, which may take effect at any later time.
    unknown: BTreeSet<(String, Option<u64>)>,
    /// The number of large hashes written to fill the memory. Only eviction removes them.
    flooded: i64,
}

impl Spanner {
    /// Creates the search index, or else writes some hashes and checks searches for them.
    pub(super) async fn search(&mut self) {
        let owner = self.direct.number.to_string();
        if !self.written.has_index {
            let reply = self.reply_to(&Vec::from_iter(CREATE.split(' '))).await;
            self.written.has_index =
                matches!(reply, Some(Reply::Error(text)) if text.contains("exists"));
            return;
        }
        self.written.steps += 1;
        match self.below(40) {
            ..20 if self.cluster.options.evicts_documents() => self.flood(&owner).await,
            choice @ ..3 => self.let_expire(&owner, choice == 0).await,
            _ => {
                self.write_hashes(&owner).await;
                self.find_hashes(&owner).await;
                let query = format!(
                    "w{}|w{} @n:[{} +inf]",
                    self.below(5),
                    self.below(5),
                    self.written.steps / 2
                );
                self.verified(&query, &["WITHSCORES", "NOCONTENT"]).await;
            }
        }
    }

    async fn write_hashes(&mut self, owner: &str) {
        let write = |_| {
            (
                tagged(self.below(KEYS), &format!("found-{owner}")),
                (self.below(5) > 0).then_some(self.written.steps),
            )
        };
        let writes = BTreeMap::from_iter((0..3).map(write));
        let commands = writes.iter().map(|(key, value)| match value {
            Some(n) => request(&[
                "HSET",
                key,
                "owner",
                owner,
                "n",
                &n.to_string(),
                "words",
                &format!("w{} w{}", n % 5, n % 3),
            ]),
            None => request(&["DEL", key]),
        });
        match self.query_one(&self.step(commands.collect())).await {
            Fate::Run(_) => self.written.acknowledged.extend(writes),
            Fate::Unknown => self.written.unknown.extend(writes),
            Fate::NotRun | Fate::Refused => {}
        }
    }

    async fn find_hashes(&self, owner: &str) {
        let Some(reply) = self
            .verified(
                &format!("@owner:{{{owner}}}"),
                &["SORTBY", "n", "RETURN", "1", "n"],
            )
            .await
        else {
            return;
        };
        let found = BTreeMap::from_iter(reply[1..].chunks(2).filter_map(|pair| match pair {
            [key, Reply::Array(fields)] => {
                Some((text_of(key)?, text_of(fields.last()?)?.parse::<u64>().ok()?))
            }
            _ => None,
        }));
        let Written {
            acknowledged,
            unknown,
            ..
        } = &self.written;
        let is_possible = |key: &String| {
            let value = found.get(key).copied();
            acknowledged.get(key).copied().flatten() == value
                || unknown.contains(&(key.clone(), value))
        };
        let is_counted =
            reply[0] == Reply::Int(found.len() as i64) && reply.len() == 1 + 2 * found.len();
        if !is_counted || !found.keys().chain(acknowledged.keys()).all(is_possible) {
            self.cluster.fail(
                CHECKER,
                format!("{owner} wrote {acknowledged:?}, and finds {reply:?}"),
            );
        }
    }

    /// Sets a TTL on an indexed hash or on one of its fields, and searches until it has expired.
    async fn let_expire(&self, owner: &str, is_whole: bool) {
        let key = tagged(self.below(KEYS), &format!("brief-{owner}"));
        self.reply_to(&["HSET", &key, "n", "-1", "words", "w0"])
            .await;
        match is_whole {
            true => self.reply_to(&["PEXPIRE", &key, "30"]).await,
            false => {
                self.reply_to(&["EVAL", EXPIRE_LAST, "2", &key, &format!("{key}+")])
                    .await
            }
        };
        for _ in 0..40 {
            if self
                .verified("@n:[-1 -1]", &["NOCONTENT"])
                .await
                .is_none_or(|reply| reply.len() == 1)
            {
                return;
            }
        }
    }

    async fn flood(&mut self, owner: &str) {
        let owner = format!("flood{owner}");
        let key = tagged(
            self.written.steps,
            &format!("{owner}-{}", self.written.steps),
        );
        let added = self.reply_to(&["EVAL", FLOOD, "1", &key, &owner]).await;
        self.written.flooded += i64::from(added == Some(Reply::Int(1)));
        let reply = self
            .verified(&format!("@owner:{{{owner}}}"), &["NOCONTENT"])
            .await;
        if matches!(reply.as_deref(), Some([Reply::Int(count), ..]) if *count < self.written.flooded)
        {
            self.cluster.hit(Mark::SearchesAfterEviction);
        }
    }

    /// Runs a search that each shard verifies against a full scan. Returns `None` if the request fails.
    async fn verified(&self, query: &str, options: &[&str]) -> Option<Vec<Reply>> {
        match self
            .reply_to(&[&["KVORUM.VERIFY", "found", query, "DIALECT", "2"], options].concat())
            .await?
        {
            Reply::Array(reply) => {
                self.cluster.hit(Mark::SearchesVerified);
                Some(reply)
            }
            other => {
                self.cluster
                    .fail(CHECKER, format!("{query} gives {other:?}"));
                None
            }
        }
    }
}

fn text_of(reply: &Reply) -> Option<String> {
    match reply {
        Reply::Bulk(Some(bytes)) => Some(String::from_utf8_lossy(bytes).into()),
        _ => None,
    }
}
