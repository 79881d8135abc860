//! Data moves from key to key, and an atomic read of all keys must find each item exactly once.
//!
//! - Money is transferred between accounts, whose sum stays zero.
//! - Elements are moved between queues.
//! - Two large values (*parcels*), a list and a string, are renamed between keys (*shelves*). In most seeds
//!   they are larger than one message between two shards.

use super::{Fate, Form, Records, Spanner, Step};
use crate::cluster::client::Request;
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;
use crate::cluster::transactions::integer;
use crate::cluster::workload::request;

pub(super) const ACCOUNTS: u64 = 6;
const QUEUES: u64 = 3;
/// The number of keys between which each of the two large values is renamed.
const SHELVES: u64 = 2;
const ELEMENTS: i64 = 6;
/// The number of elements in the large list. The large string is their concatenation.
const PARCEL_PARTS: u64 = 70;
const PART_BYTES: usize = 128;

/// A script that creates a queue, a large list and a large string, unless that was done already.
const FILL: &str = "if redis.call('SETNX',KEYS[1],1)==0 then return 0 end \
                    for i=1,ARGV[1]+0 do redis.call('RPUSH',KEYS[2],i) end \
                    local t={} for i=1,ARGV[2]+0 do t[i]=i..string.rep('x',ARGV[3]+0) end \
                    redis.call('RPUSH',KEYS[3],unpack(t)) redis.call('SET',KEYS[4],table.concat(t)) return 1";

/// A script that empties two accounts into a third. Its later commands depend on earlier replies.
const SWEEP: &str = "for i=1,2 do local sum=redis.call('GET',KEYS[i]) or 0 \
                     redis.call('SET',KEYS[i],0) redis.call('INCRBY',KEYS[3],sum) end";

/// A script that creates the bank accounts that do not exist yet. A server first runs it speculatively,
/// guessing that keys in other shards are absent, and that run writes every account.
const OPEN: &str =
    "for i=3,1,-1 do if not redis.call('GET',KEYS[i]) then redis.call('SET',KEYS[i],0) end end";

fn gets(keys: &[String]) -> Vec<Request> {
    keys.iter().map(|key| request(&["GET", key])).collect()
}

/// Flattens the replies into one sequence of list elements and strings, without nulls.
fn contents(replies: &[Reply]) -> Vec<Reply> {
    let content = |reply: &Reply| match reply {
        Reply::Array(elements) => elements.clone(),
        Reply::Bulk(None) => Vec::new(),
        other => vec![other.clone()],
    };
    replies.iter().flat_map(content).collect()
}

impl Spanner {
    /// Transfers money between random accounts, or checks that all balances sum to zero.
    pub(super) async fn transfers(&self) {
        self.cluster.spans.borrow_mut().banks.insert(self.phase);
        let accounts = self.shuffled("account", ACCOUNTS);
        if self.below(5) < 2 {
            if let Fate::Run(balances) = self.query_one(&self.step(gets(&accounts))).await {
                self.hit_over(Mark::SumsOverShards, &accounts);
                self.check_sum(&balances);
            }
            return;
        }
        if self.cluster.options.has_remote_keys && self.below(3) == 0 {
            let script = [SWEEP, SWEEP, OPEN][self.below(3) as usize];
            self.reply_to(&[
                "EVAL",
                script,
                "3",
                &accounts[0],
                &accounts[1],
                &accounts[2],
            ])
            .await;
            return;
        }
        let (payees, amount) = (1 + self.below(2), 1 + self.below(99));
        let mut commands = vec![request(&[
            "DECRBY",
            &accounts[0],
            &(payees * amount).to_string(),
        ])];
        for payee in &accounts[1..=payees as usize] {
            commands.push(request(&["INCRBY", payee, &amount.to_string()]));
        }
        self.query_one(&self.step(commands)).await;
    }

    fn check_sum(&self, balances: &[Reply]) {
        let balances: Vec<Option<i64>> = balances.iter().map(integer).collect();
        if balances.iter().copied().sum::<Option<i64>>() != Some(0) {
            let text = format!("the accounts of round {} hold {balances:?}", self.phase);
            self.cluster.fail("conservation", text);
        }
    }

    /// Moves a list element or renames a large value, or checks that none was lost or duplicated.
    pub(super) async fn chains(&self) {
        if !self.cluster.spans.borrow().chains.contains(&self.phase) {
            return self.fill().await;
        }
        match self.below(12) {
            0..4 => self.move_element().await,
            4..9 => self.rename_parcel().await,
            9 => self.count_parcels().await,
            _ => {
                if let Fate::Run(replies) = self.query_one(&self.step(self.inventory())).await {
                    self.check_inventory(&replies);
                }
            }
        }
    }

    async fn fill(&self) {
        let kinds = [
            ("filled", 1),
            ("queue", QUEUES),
            ("shelf-l", SHELVES),
            ("shelf-s", SHELVES),
        ];
        let keys = kinds.map(|(kind, count)| self.shuffled(kind, count).remove(0));
        let sizes = [
            ELEMENTS.to_string(),
            PARCEL_PARTS.to_string(),
            PART_BYTES.to_string(),
        ];
        let mut args = vec!["EVAL", FILL, "4"];
        args.extend(keys.iter().chain(&sizes).map(String::as_str));
        match self.reply_to(&args).await {
            Some(Reply::Int(_)) => drop(self.cluster.spans.borrow_mut().chains.insert(self.phase)),
            Some(other) => self
                .cluster
                .fail("replies", format!("filling {keys:?} -> {other:?}")),
            None => {}
        }
    }

    async fn move_element(&self) {
        let queues = self.shuffled("queue", QUEUES);
        let (from, to) = (queues[0].as_str(), queues[1].as_str());
        let args: &[&str] = match self.below(3) {
            0 => &["BLMOVE", from, to, "LEFT", "RIGHT", "0.1"],
            _ => &["LMOVE", from, to, "LEFT", "RIGHT"],
        };
        match self.reply_to(args).await {
            Some(Reply::Bulk(Some(_))) => self.hit_over(Mark::ElementsOverShards, [from, to]),
            Some(Reply::Bulk(None) | Reply::Array(_)) | None => {}
            Some(other) => self
                .cluster
                .fail("replies", format!("{args:?} -> {other:?}")),
        }
    }

    async fn rename_parcel(&self) {
        let kind = if self.below(2) == 0 {
            "shelf-l"
        } else {
            "shelf-s"
        };
        let shelves = self.shuffled(kind, SHELVES);
        match self.reply_to(&["RENAME", &shelves[0], &shelves[1]]).await {
            Some(Reply::Simple(_)) => self.hit_over(Mark::RenamesOverShards, &shelves),
            Some(Reply::Error(text)) if text == "ERR no such key" => {}
            Some(other) => self
                .cluster
                .fail("replies", format!("RENAME {shelves:?} -> {other:?}")),
            None => {}
        }
    }

    /// Checks that KEYS and DBSIZE in a transaction see all shards at one moment, and its own writes.
    async fn count_parcels(&self) {
        let probes = self.shuffled("probe", QUEUES);
        let commands = vec![
            request(&["EXISTS", &probes[0]]),
            request(&["KEYS", &format!("*shelf-?.{}", self.phase)]),
            request(&["DBSIZE"]),
            request(&["SET", &probes[1], "1"]),
            request(&["DBSIZE"]),
            request(&["DEL", &probes[1]]),
        ];
        let form = if self.below(2) == 0 {
            Form::Multi
        } else {
            Form::Undeclared
        };
        let Fate::Run(replies) = self.query_one(&Step { form, commands }).await else {
            return;
        };
        match &replies[..] {
            [
                Reply::Int(0),
                Reply::Array(parcels),
                Reply::Int(before),
                _,
                Reply::Int(after),
                Reply::Int(1),
            ] if parcels.len() == 2 && *before >= 4 && *after == before + 1 => {
                self.hit_over(Mark::AllKeysInOneStep, &probes);
            }
            _ => {
                let text = format!(
                    "a count of the keys of round {} gives {replies:?}",
                    self.phase
                );
                self.cluster.fail("conservation", text);
            }
        }
    }

    /// Returns the requests that read all queues, and all keys that may hold the two large values.
    fn inventory(&self) -> Vec<Request> {
        let lists = [
            self.shuffled("queue", QUEUES),
            self.keys("shelf-l", SHELVES),
        ]
        .concat();
        let lists = lists.iter().map(|key| request(&["LRANGE", key, "0", "-1"]));
        lists.chain(gets(&self.keys("shelf-s", SHELVES))).collect()
    }

    fn check_inventory(&self, replies: &[Reply]) {
        let (queues, shelves) = replies.split_at(QUEUES as usize);
        let mut elements: Vec<Option<i64>> = contents(queues).iter().map(integer).collect();
        elements.sort_unstable();
        if !elements.iter().copied().eq((1..=ELEMENTS).map(Some)) {
            let text = format!("the queues of round {} hold {elements:?}", self.phase);
            self.cluster.fail("conservation", text);
        }
        let padding = "x".repeat(PART_BYTES);
        let mut parts: Vec<String> = (1..=PARCEL_PARTS)
            .map(|part| format!("{part}{padding}"))
            .collect();
        parts.push(parts.concat());
        let wanted: Vec<Reply> = parts
            .iter()
            .map(|part| Reply::Bulk(Some(part.as_bytes().into())))
            .collect();
        let found = contents(shelves);
        if found != wanted {
            let (phase, count) = (self.phase, found.len());
            let text = format!(
                "the {count} parts on the shelves of round {phase} are not the two parcels"
            );
            self.cluster.fail("conservation", text);
        }
    }

    /// Checks at the end of the run that no money, list element or large value was lost or duplicated.
    pub(super) async fn judge_stocks(&mut self, records: &Records) {
        for phase in &records.banks {
            self.phase = *phase;
            if let Some(balances) = self
                .read_at_last(gets(&self.keys("account", ACCOUNTS)))
                .await
            {
                self.check_sum(&balances);
            }
        }
        for phase in &records.chains {
            self.phase = *phase;
            if let Some(replies) = self.read_at_last(self.inventory()).await {
                self.check_inventory(&replies);
            }
        }
    }
}
