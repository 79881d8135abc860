//! Clients append numbers to lists and strings in several shards, and read them, by every kind of request.
//! [`crate::checkers::serializable`] checks the combined history.

use std::collections::BTreeSet;

use kvorum_front::PortMode;
use kvorum_history::Outcome;

use super::{Fate, Form, Spanner, Step};
use crate::checkers::serializable::{self, Access, Lists, Transaction};
use crate::cluster::client::{Client, Request};
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;
use crate::cluster::workload::request;
use crate::world::Time;

/// The fixed width of each appended number, so that a string can be parsed as a list of numbers.
const DIGITS: usize = 6;

/// The number of spaces that pad some string values. In most runs that makes a value too large for another
/// shard to fetch, so a cross-shard request runs its commands at the value's own shard.
const BALLAST_BYTES: usize = 9_000;

const BALLAST: &str = "return redis.call('SETNX',KEYS[1],string.rep(' ',ARGV[1]+0))";

fn is_list(key: &str) -> bool {
    key.contains("list")
}

pub(super) fn read(key: &str) -> Request {
    match is_list(key) {
        true => request(&["LRANGE", key, "0", "-1"]),
        false => request(&["GET", key]),
    }
}

fn number(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

fn numbers(reply: &Reply) -> Option<Vec<u64>> {
    match reply {
        Reply::Bulk(text) => text
            .as_deref()
            .unwrap_or_default()
            .trim_ascii_start()
            .chunks(DIGITS)
            .map(number)
            .collect(),
        Reply::Array(items) => items.iter().map(|item| numbers(item)?.pop()).collect(),
        _ => None,
    }
}

/// Converts a command and its reply to a history entry; `None` for an unanswered read or a bad reply.
fn access(command: &Request, reply: Option<&Reply>) -> Option<(String, Access)> {
    let key = String::from_utf8_lossy(&command[1]).into_owned();
    let unit = if is_list(&key) { 1 } else { DIGITS };
    let access = match (&command[..], reply) {
        ([_, _, digits], None) => Access::Append(number(digits)?, None),
        ([_, _, digits], Some(Reply::Int(len))) => {
            Access::Append(number(digits)?, Some(*len as usize % BALLAST_BYTES / unit))
        }
        ([_, _, _], _) => return None,
        _ => Access::Read(numbers(reply?)?),
    };
    Some((key, access))
}

pub(super) fn alone(command: Request) -> Step {
    Step {
        form: Form::Plain,
        commands: vec![command],
    }
}

impl Spanner {
    /// Performs one random action that appends numbers to keys in several shards, or reads them.
    pub(super) async fn appends(&mut self) {
        let kind = if self.phase.is_multiple_of(3) {
            "list"
        } else {
            "text"
        };
        let mut keys = self.shuffled(kind, 4);
        keys.truncate(2 + self.below(2) as usize);
        match self.below(16) {
            0..3 => self.write_then_read(&keys).await,
            3..5 => {
                let step = self.step(keys.iter().map(|key| read(key)).collect());
                self.pipeline(self.routed(), &[step]).await;
            }
            5..7 => self.routed_pipeline(&keys).await,
            7..9 => self.direct_pipeline(&keys[0]).await,
            9..11 => self.watch_loop(&keys, |key| self.append(key)).await,
            11..14 => self.plain_pipeline(&keys).await,
            14 => self.crowd().await,
            _ => self.once(&keys).await,
        }
    }

    /// Pads one of the current string keys with spaces to make it large, unless it already exists.
    pub(super) async fn add_ballast(&self) {
        let key = self.keys("text", 4).remove(self.direct.number / 2 % 4);
        self.reply_to(&["EVAL", BALLAST, "1", &key, &BALLAST_BYTES.to_string()])
            .await;
    }

    pub(super) fn append(&self, key: &str) -> Request {
        let number = &mut self.cluster.spans.borrow_mut().number;
        *number += 1;
        let name = if is_list(key) { "RPUSH" } else { "APPEND" };
        request(&[name, key, &format!("{number:0DIGITS$}")])
    }

    /// Appends a number to a key directly at its shard's primary, as a Redis Cluster client does.
    pub(super) async fn append_at_primary(&self, key: &str) {
        let client = self.direct(key, PortMode::Primary);
        self.pipeline(client, &[alone(self.append(key))]).await;
    }

    fn any(&self, key: &str) -> Request {
        match self.below(3) {
            0 => read(key),
            _ => self.append(key),
        }
    }

    fn any_over(&self, keys: &[String]) -> Step {
        self.step(keys.iter().map(|key| self.any(key)).collect())
    }

    /// Sends a cross-shard request, and immediately reads one of its keys, which is probably still locked.
    async fn write_then_read(&self, keys: &[String]) {
        self.pipeline(self.routed(), &[self.any_over(keys)]).await;
        let client = match self.below(3) {
            0 => self.routed(),
            1 => self.direct(&keys[1], PortMode::Primary),
            _ => self.direct(&keys[1], PortMode::Replica),
        };
        self.pipeline(client, &[alone(read(&keys[1]))]).await;
    }

    async fn routed_pipeline(&self, keys: &[String]) {
        let step = |_| match self.below(5) as usize {
            first @ 0..2 => self.any_over(&keys[first..]),
            other => alone(self.any(&keys[other % keys.len()])),
        };
        let steps: Vec<Step> = (0..3).map(step).collect();
        self.pipeline(self.routed(), &steps).await;
    }

    /// Sends a pipeline of random single-key commands, without a transaction or script around them.
    async fn plain_pipeline(&self, keys: &[String]) {
        let only_reads = self.below(3) == 0;
        let step = |_| {
            let key = &keys[self.below(keys.len() as u64) as usize];
            alone(if only_reads { read(key) } else { self.any(key) })
        };
        let steps: Vec<Step> = (0..2 + self.below(8)).map(step).collect();
        self.pipeline(self.routed(), &steps).await;
    }

    /// Pipelines requests on two keys of one slot: `key`, which cross-shard requests often lock, and one that
    /// they never use.
    async fn direct_pipeline(&self, key: &str) {
        let twin = format!("{key}.twin");
        let step = |_| match self.below(10) {
            0..3 => alone(self.any(key)),
            3..6 => alone(self.any(&twin)),
            other => Step {
                form: [Form::Multi, Form::Script, Form::Undeclared][other as usize % 3],
                commands: vec![self.any(&twin), self.any(key)],
            },
        };
        let steps: Vec<Step> = (0..2 + self.below(4)).map(step).collect();
        self.pipeline(self.direct(key, PortMode::Primary), &steps)
            .await;
    }

    /// Watches and reads all keys but the first, then runs `command` on the first in MULTI/EXEC. If EXEC
    /// succeeds, the reads count as part of the transaction.
    pub(super) async fn watch_loop(&self, keys: &[String], command: impl Fn(&str) -> Request) {
        for _ in 0..3 {
            let client = self.routed();
            let mut watch = vec!["WATCH"];
            watch.extend(keys[1..].iter().map(String::as_str));
            let is_watched = matches!(self.reply_to(&watch).await, Some(Reply::Simple(_)));
            if !is_watched || !client.is_connected() {
                return client.disconnect();
            }
            let reads: Vec<Step> = keys[1..].iter().map(|key| alone(read(key))).collect();
            let seen = self.pipeline(client, &reads).await;
            if !client.is_connected() {
                return;
            }
            let step = Step {
                form: Form::Multi,
                commands: vec![command(&keys[0])],
            };
            let called = self.cluster.world.now();
            let fate = self.query_one(&step).await;
            let mut transaction = self.transaction(&step, &fate, called);
            transaction
                .accesses
                .extend(seen.into_iter().flat_map(|read| read.accesses));
            self.cluster
                .spans
                .borrow_mut()
                .transactions
                .push(transaction);
            match fate {
                Fate::NotRun => self.hit_over(Mark::WatchesBrokenOverShards, keys),
                Fate::Run(_) => return self.hit_over(Mark::WatchesOverShards, keys),
                Fate::Refused | Fate::Unknown => return,
            }
        }
    }

    /// Retries a script in an exactly-once session until it is answered, and sometimes once more after that.
    async fn once(&mut self, keys: &[String]) {
        let Some((token, number)) = self.next_of_session().await else {
            return;
        };
        let step = Step {
            form: if self.below(3) == 0 {
                Form::Undeclared
            } else {
                Form::Script
            },
            commands: keys.iter().map(|key| self.append(key)).collect(),
        };
        let head = request(&["KVORUM.ONCE", &token, &number.to_string()]);
        let once = alone([head, step.requests().remove(0)].concat());
        let (called, mut fate) = (self.cluster.world.now(), Fate::Unknown);
        while self.cluster.failure().is_none() {
            let mut replies = match self.query_one(&once).await {
                Fate::Run(replies) => replies,
                _ => {
                    self.worker.back_off().await;
                    continue;
                }
            };
            match (replies.remove(0), &fate) {
                (Reply::Error(text), _) if text.starts_with("SESSIONEXPIRED ") => {
                    self.session = None;
                }
                (Reply::Array(replies), Fate::Unknown) => fate = Fate::Run(replies),
                (Reply::Array(replies), Fate::Run(first)) if replies == *first => {
                    self.hit_over(Mark::RepeatedOverShards, keys);
                }
                (other, _) => {
                    let text =
                        format!("session {token} number {number} -> {other:?} after {fate:?}");
                    self.cluster.fail("exactly-once", text);
                }
            }
            if self.session.is_none() || self.below(3) > 0 {
                break;
            }
        }
        let transaction = self.transaction(&step, &fate, called);
        self.cluster
            .spans
            .borrow_mut()
            .transactions
            .push(transaction);
    }

    pub(super) async fn next_of_session(&mut self) -> Option<(String, u64)> {
        if self.session.is_none()
            && let Reply::Bulk(Some(token)) = &self.reply_to(&["KVORUM.SESSION", "86400"]).await?
        {
            self.session = Some((String::from_utf8_lossy(token).into_owned(), 0));
        }
        self.session.as_mut()?.1 += 1;
        self.session.clone()
    }

    /// Sends requests in one pipeline, and records their outcomes for the serializability check.
    pub(super) async fn pipeline(&self, client: &Client, steps: &[Step]) -> Vec<Transaction> {
        let (called, (target, mode)) = (self.cluster.world.now(), client.place());
        let fates = self.ask(client, steps).await;
        let number = self.cluster.spans.borrow().transactions.len();
        let pipeline = client.is_ordered_at(target, mode).then_some(number);
        let transaction = |(step, fate)| Transaction {
            pipeline,
            ..self.transaction(step, fate, called)
        };
        let pipeline: Vec<Transaction> = steps.iter().zip(&fates).map(transaction).collect();
        if let Err(text) = serializable::check_pipeline(&pipeline) {
            self.cluster.fail("pipeline-order", text);
        }
        self.cluster
            .spans
            .borrow_mut()
            .transactions
            .extend_from_slice(&pipeline);
        pipeline
    }

    fn transaction(&self, step: &Step, fate: &Fate, called: Time) -> Transaction {
        let (outcome, replies) = match fate {
            Fate::Run(replies) => (Outcome::Done(()), &replies[..]),
            Fate::NotRun | Fate::Refused => (Outcome::Refused, &[][..]),
            Fate::Unknown => (Outcome::Unknown, &[][..]),
        };
        let commands = step.commands.iter().enumerate();
        let accesses: Vec<_> = commands
            .filter_map(|(at, command)| access(command, replies.get(at)))
            .collect();
        if accesses.len() < replies.len() {
            self.cluster
                .fail("replies", format!("appends and reads -> {replies:?}"));
        }
        Transaction {
            called,
            returned: self.cluster.world.now(),
            outcome,
            pipeline: None,
            accesses,
        }
    }

    /// Reads the final value of every key, and checks that the transactions are serializable.
    pub(super) async fn judge_appends(&self, transactions: &[Transaction]) {
        let accesses = transactions
            .iter()
            .flat_map(|transaction| &transaction.accesses);
        let keys: BTreeSet<&String> = accesses.map(|(key, _)| key).collect();
        let mut lists = Lists::new();
        for keys in Vec::from_iter(keys).chunks(20) {
            let Some(replies) = self
                .read_at_last(keys.iter().map(|key| read(key)).collect())
                .await
            else {
                return;
            };
            for (key, reply) in keys.iter().zip(replies) {
                let Some(list) = numbers(&reply) else {
                    return self
                        .cluster
                        .fail("replies", format!("{key} holds {reply:?}"));
                };
                lists.insert((*key).clone(), list);
            }
        }
        if let Err(text) = serializable::check(transactions, &lists) {
            self.cluster.fail("serializability", text);
        }
    }
}
