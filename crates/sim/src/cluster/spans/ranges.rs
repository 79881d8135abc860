//! Tests range-partitioned (*ordered*) databases while their ranges split, merge and move.
//!
//! The other workloads use one shared database, whose ranges an operator splits and merges all the time. Here
//! each client has its own database, so it knows the keys: every way to read them must return each once, and
//! KVORUM.RANGE in order. A key is written once. If its write or removal has an unknown outcome, it may exist
//! or not from then on.

use std::collections::BTreeSet;
use std::time::Duration;

use super::strings::names;
use super::{Fate, Form, Records, Spanner, Step, TAGS, tagged};
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;
use crate::cluster::workload::request;
use crate::world::ms;

/// The range-partitioned database that all clients share for the other workloads.
pub(super) const SHARED: u8 = 1;

/// The number of keys at which a client stops adding keys to its own database.
const KEYS_MAX: usize = 40;

/// The keys that a client expects in its own range-partitioned database.
pub(super) struct Own {
    /// The database number; above 15 once the client has used up all databases reserved for it.
    database: u8,
    is_ordered: bool,
    there: BTreeSet<String>,
    perhaps: BTreeSet<String>,
}

impl Own {
    pub(super) fn new(index: usize) -> Self {
        Self::of(SHARED + 1 + index as u8)
    }

    fn of(database: u8) -> Self {
        Self {
            database,
            is_ordered: false,
            there: BTreeSet::new(),
            perhaps: BTreeSet::new(),
        }
    }

    /// Returns whether `shown` is a correct listing of those keys of the database that `is_meant` accepts.
    fn allows(&self, shown: &[String], is_meant: impl Fn(&String) -> bool) -> bool {
        let once: BTreeSet<&String> = shown.iter().collect();
        let is_known = |key: &String| self.there.contains(key) || self.perhaps.contains(key);
        once.len() == shown.len()
            && shown.iter().all(|key| is_known(key) && is_meant(key))
            && self
                .there
                .iter()
                .all(|key| !is_meant(key) || once.contains(key))
    }
}

impl Spanner {
    /// Tries to switch a database to range partitioning. Returns whether it is range-partitioned now.
    async fn order(&self, database: u8) -> bool {
        let reply = self
            .reply_to(&["KVORUM.RANGES", "ORDER", &database.to_string()])
            .await;
        let is_ordered = matches!(reply, Some(Reply::Simple(_)));
        if is_ordered && self.cluster.spans.borrow_mut().ordered.insert(database) {
            self.cluster.hit(Mark::DatabasesOrdered);
        }
        is_ordered
    }

    /// Retries until the shared database is range-partitioned. Returns false if the run ends first.
    pub(super) async fn await_order(&self) -> bool {
        while !self.cluster.is_closing.get() {
            if self.order(SHARED).await {
                return true;
            }
            self.cluster.world.sleep(ms(200)).await;
        }
        false
    }

    /// Splits the key range at `key`, or merges two ranges if their boundary is at `key`.
    async fn change_boundary(&self, database: u8, key: &str) {
        let database = database.to_string();
        for (verb, mark) in [("JOIN", Mark::RangesJoined), ("SPLIT", Mark::RangesSplit)] {
            match self
                .reply_to(&["KVORUM.RANGES", verb, &database, key])
                .await
            {
                Some(Reply::Simple(_)) => return self.cluster.hit(mark),
                Some(_) => {}
                None => return,
            }
        }
    }

    /// Splits and merges random key ranges until the run ends.
    pub(super) async fn move_boundaries(self) {
        self.await_order().await;
        while !self.cluster.is_closing.get() {
            let ordered = Vec::from_iter(self.cluster.spans.borrow().ordered.clone());
            match ordered[self.below(ordered.len() as u64) as usize] {
                database if database != SHARED && self.below(3) > 0 => {
                    self.change_boundary(database, &self.letter()).await;
                }
                _ => {
                    self.change_boundary(SHARED, &tagged(self.below(TAGS), ""))
                        .await;
                }
            }
            self.think(120).await;
        }
    }

    fn letter(&self) -> String {
        char::from(b'a' + 2 * self.below(13) as u8).to_string()
    }

    fn new_key(&mut self) -> String {
        let key = format!("{}{}", self.letter(), self.worker.unique());
        self.own.perhaps.insert(key.clone());
        key
    }

    /// Performs one random action on the client's own range-partitioned database.
    pub(super) async fn own_ranges(&mut self) {
        if self.own.database > 15 {
            return;
        }
        self.worker.client.select(self.own.database);
        match self.below(20) {
            _ if !self.own.is_ordered => drop(self.order_own().await),
            _ if self.own.there.len() < KEYS_MAX / 2 => self.add_keys().await,
            0..2 if self.own.there.len() < KEYS_MAX => self.add_keys().await,
            0..3 => self.remove_key().await,
            3..7 => drop(self.read_in_order().await),
            7..10 => drop(self.scan_own().await),
            10..15 => drop(self.count_own().await),
            15 => drop(self.watch_absent().await),
            16 => drop(self.repeat_over_walk().await),
            17 if self.below(8) == 0 => self.flush_own().await,
            _ => self.append_over_walk().await,
        }
        self.worker.client.select(SHARED);
    }

    fn judge_own(&self, holds: bool, what: &str) {
        self.cluster.hit(Mark::ReadsInOrder);
        if !holds {
            let Own {
                database,
                there,
                perhaps,
                ..
            } = &self.own;
            let text =
                format!("{what}; database {database} has {there:?}, and perhaps {perhaps:?}");
            self.cluster.fail("ranges", text);
        }
    }

    /// Tries to range-partition the client's database while it has a key, and checks that the key survives.
    /// Then empties the database, and switches it to range partitioning.
    async fn order_own(&mut self) -> Option<()> {
        let key = self.new_key();
        self.reply_to(&["SET", &key, "1"]).await?;
        self.order(self.own.database).await;
        let value = self.reply_to(&["GET", &key]).await?;
        self.judge_own(
            value != Reply::Bulk(None),
            &format!("{key} is gone after ORDER"),
        );
        let keys = self.own.perhaps.iter().map(String::as_str);
        self.reply_to(&["DEL"].into_iter().chain(keys).collect::<Vec<_>>())
            .await?;
        self.own.perhaps.remove(&key);
        self.own.is_ordered = self.order(self.own.database).await;
        Some(())
    }

    async fn add_keys(&mut self) {
        let keys: Vec<String> = (0..8).map(|_| self.new_key()).collect();
        let steps: Vec<Step> = keys
            .iter()
            .map(|key| Step::plain(&["SET", key, key]))
            .collect();
        for (key, fate) in keys.into_iter().zip(self.ask(self.routed(), &steps).await) {
            if fate != Fate::Unknown {
                self.own.perhaps.remove(&key);
            }
            if matches!(fate, Fate::Run(_)) {
                self.own.there.insert(key);
            }
        }
    }

    async fn remove_key(&mut self) {
        let at = self.below(self.own.there.len() as u64) as usize;
        let key = self.own.there.iter().nth(at).expect("it has keys").clone();
        match self.query_one(&Step::plain(&["DEL", &key])).await {
            Fate::Run(replies) => {
                self.judge_own(replies == [Reply::Int(1)], &format!("DEL misses {key}"));
            }
            Fate::Unknown => drop(self.own.perhaps.insert(key.clone())),
            Fate::NotRun | Fate::Refused => return,
        }
        self.own.there.remove(&key);
    }

    /// Runs FLUSHDB. If that gets no reply, it may still run later, so the client switches databases.
    async fn flush_own(&mut self) {
        match self.reply_to(&["FLUSHDB"]).await {
            Some(Reply::Simple(_)) => self.own.there.clear(),
            _ => self.own = Own::of(self.own.database + self.cluster.options.spanners() as u8),
        }
    }

    async fn read_in_order(&self) -> Option<()> {
        let end = || {
            if self.below(2) == 0 {
                String::new()
            } else {
                self.letter()
            }
        };
        let (from, to, limit, is_reversed) = (end(), end(), 1 + self.below(60), self.below(2) == 0);
        let limit_arg = limit.to_string();
        let mut args = vec!["KVORUM.RANGE", &from, &to, "LIMIT", &limit_arg];
        args.extend(is_reversed.then_some("REV"));
        let Reply::Array(keys) = self.reply_to(&args).await? else {
            return None;
        };
        let shown: Vec<String> = names(&keys).collect();
        let is_before = |one: &String, other: &String| {
            if is_reversed {
                one >= other
            } else {
                one <= other
            }
        };
        let last = shown.last().filter(|_| shown.len() as u64 >= limit);
        let is_meant = |key: &String| {
            *key >= from
                && (to.is_empty() || *key < to)
                && last.is_none_or(|last| is_before(key, last))
        };
        let holds = shown.is_sorted_by(is_before)
            && shown.len() as u64 <= limit
            && self.own.allows(&shown, is_meant);
        self.judge_own(holds, &format!("{args:?} shows {shown:?}"));
        Some(())
    }

    /// Checks a full SCAN of the client's database, with a range split or merge between its pages.
    async fn scan_own(&self) -> Option<()> {
        let prefix = if self.below(3) == 0 {
            self.letter()
        } else {
            String::new()
        };
        let (pattern, mut cursor, mut shown) = (format!("{prefix}*"), "0".to_owned(), Vec::new());
        loop {
            let Reply::Array(page) = self
                .reply_to(&["SCAN", &cursor, "MATCH", &pattern, "COUNT", "4"])
                .await?
            else {
                return None;
            };
            let [Reply::Bulk(Some(next)), Reply::Array(keys)] = &page[..] else {
                panic!("no page of a scan: {page:?}")
            };
            shown.extend(names(keys));
            cursor = String::from_utf8_lossy(next).into_owned();
            if cursor == "0" {
                break;
            }
            self.change_boundary(self.own.database, &self.letter())
                .await;
            (!self.cluster.is_closing.get()).then_some(())?;
        }
        let holds = self.own.allows(&shown, |key| key.starts_with(&prefix));
        self.judge_own(holds, &format!("a scan for {pattern} shows {shown:?}"));
        Some(())
    }

    async fn count_own(&self) -> Option<()> {
        let (least, more) = (self.own.there.len() as i64, self.own.perhaps.len() as i64);
        let args: &[&str] = if self.below(2) == 0 {
            &["DBSIZE"]
        } else {
            &["KEYS", "*"]
        };
        let reply = self.reply_to(args).await?;
        let holds = match &reply {
            Reply::Int(keys) => (least..=least + more).contains(keys),
            Reply::Array(keys) => self.own.allows(&names(keys).collect::<Vec<_>>(), |_| true),
            _ => false,
        };
        self.judge_own(holds, &format!("{args:?} -> {reply:?}"));
        Some(())
    }

    /// Checks that WATCH notices a key's SET and DEL, even if a range split then moves it to another slot.
    async fn watch_absent(&mut self) -> Option<()> {
        let key = self.new_key();
        let (client, database) = (self.routed(), self.own.database.to_string());
        let steps: [&[&str]; 4] = [
            &["WATCH", &key],
            &["SET", &key, "1"],
            &["DEL", &key],
            &["KVORUM.RANGES", "SPLIT", &database, &key],
        ];
        for args in steps {
            self.reply_to(args)
                .await
                .filter(|_| client.is_connected())?;
        }
        let step = Step {
            form: Form::Multi,
            commands: vec![request(&["EXISTS", &key])],
        };
        if matches!(self.query_one(&step).await, Fate::Run(_)) {
            self.cluster.fail(
                "transactions",
                format!("{key} was written under a WATCH, and EXEC ran"),
            );
        }
        self.reply_to(&["KVORUM.RANGES", "JOIN", &database, &key])
            .await;
        self.own.perhaps.remove(&key);
        Some(())
    }

    /// Checks that a retried exactly-once request runs only once, even if a split or merge has moved its key.
    async fn repeat_over_walk(&mut self) -> Option<()> {
        let ((token, number), key) = (self.next_of_session().await?, self.new_key());
        let once = ["KVORUM.ONCE", &token, &number.to_string(), "INCR", &key];
        let first = self.reply_to(&once).await?;
        self.change_boundary(self.own.database, &key[..1]).await;
        self.think(100).await;
        let again = self.reply_to(&once).await?;
        if matches!((&first, &again), (Reply::Int(first), Reply::Int(again)) if first != again) {
            self.cluster.fail(
                "exactly-once",
                format!("{once:?} -> {first:?}, and then {again:?}"),
            );
        }
        self.reply_to(&["DEL", &key]).await?;
        // Both attempts were answered, so no delayed INCR can create the key again.
        self.own.perhaps.remove(&key);
        Some(())
    }

    /// Checks that pipelined appends to a key keep their order while a range split moves it to another slot.
    async fn append_over_walk(&mut self) {
        let (key, database) = (self.new_key(), self.own.database.to_string());
        let mut steps = vec![Step::plain(&[
            "KVORUM.RANGES",
            "SPLIT",
            &database,
            &key[..1],
        ])];
        steps.extend((0..16).map(|_| Step::plain(&["APPEND", &key, "x"])));
        let client = self.routed();
        client.pace.set(Duration::from_millis(2));
        let fates = self.ask(client, &steps).await;
        client.pace.take();
        let lengths = fates.iter().skip(1).filter_map(|fate| match fate {
            Fate::Run(replies) if let [Reply::Int(length)] = replies[..] => Some(length),
            _ => None,
        });
        if !lengths.is_sorted() {
            self.cluster
                .fail("pipeline-order", format!("appends to {key} -> {fates:?}"));
        }
        if !fates.contains(&Fate::Unknown) && self.reply_to(&["DEL", &key]).await.is_some() {
            self.own.perhaps.remove(&key);
        }
    }

    /// Checks that `KVORUM.RANGE` lists as many keys as DBSIZE counts, in each range-partitioned database.
    pub(super) async fn judge_ranges(&self, records: &Records) {
        for database in &records.ordered {
            self.worker.client.select(*database);
            let reads = vec![
                request(&["KVORUM.RANGE", "", "", "LIMIT", "100000"]),
                request(&["DBSIZE"]),
            ];
            match self.read_at_last(reads).await.as_deref() {
                Some([Reply::Array(keys), Reply::Int(count)]) if keys.len() as i64 == *count => {}
                Some(replies) => self
                    .cluster
                    .fail("ranges", format!("database {database} -> {replies:?}")),
                None => {}
            }
        }
    }
}
