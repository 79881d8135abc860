//! A key that a cross-shard request has used behaves like any other: it stays linearizable, keeps its TTL and
//! its version, and a scan finds it.

use std::collections::BTreeSet;

use super::{Fate, Form, Spanner, Step, TAGS, tagged};
use crate::cluster::client::Answer;
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;
use crate::cluster::workload::{Call, request};

/// The range of random TTLs. It spans a few cross-shard requests, so that many keys expire during one.
const LIFE_MS_MAX: u64 = 60;

pub(super) fn names(keys: &[Reply]) -> impl Iterator<Item = String> {
    keys.iter().map(|key| match key {
        Reply::Bulk(Some(name)) => String::from_utf8_lossy(name).into_owned(),
        other => format!("{other:?}"),
    })
}

impl Spanner {
    /// Runs a cross-shard transaction on keys with TTLs, and records each command in its key's history.
    pub(super) async fn expiries(&mut self) {
        let keys = self.shuffled("brief", 3);
        let mut brief = |key: &String| self.worker.with_expiry(key, LIFE_MS_MAX);
        let (mut calls, after): (Vec<Call>, _) =
            (vec![brief(&keys[0]), brief(&keys[1])], brief(&keys[1]));
        if self.below(2) == 0 {
            calls.push(self.worker.shared_string());
        }
        let commands = calls.iter().map(|call| call.request.clone()).collect();
        let step = Step {
            form: Form::Multi,
            commands,
        };
        let (begun, ids) = (self.cluster.world.now(), self.worker.note_calls(&calls));
        let answers = match self.query_one(&step).await {
            Fate::Run(replies) => {
                self.hit_over(Mark::DeadlinesOverShards, &keys[..2]);
                replies.into_iter().map(Answer::Done).collect()
            }
            Fate::NotRun | Fate::Refused => vec![Answer::Refused; calls.len()],
            Fate::Unknown => vec![Answer::Unknown; calls.len()],
        };
        self.worker.note_answers(calls, ids, answers, begun);
        self.worker.run_calls(vec![after], None).await;
    }

    /// Writes three new keys in one request, and then checks either WATCH or a scan on them.
    pub(super) async fn own_keys(&mut self) {
        let (name, first) = (format!("own-{}", self.worker.unique()), self.below(TAGS));
        let keys = [0, 1, 2].map(|index| tagged(first + index, &name));
        let step = self.step(keys.iter().map(|key| request(&["SET", key, "1"])).collect());
        if !matches!(self.query_one(&step).await, Fate::Run(_)) {
            return;
        }
        if self.below(2) == 0 {
            if self.watch_a_loan(&keys).await.is_none() {
                // Reconnect, since the WATCH may still be active.
                self.worker.client.disconnect();
            }
        } else if let Some(found) = self.scan(&format!("*{name}")).await {
            self.hit_over(Mark::ScansBehindTransactions, &keys);
            if found != BTreeSet::from(keys) {
                let text = format!("three keys {name} were written, and a scan shows {found:?}");
                self.cluster.fail("scan", text);
            }
        }
    }

    /// Returns the keys that match `pattern`, using KEYS or SCAN at random.
    async fn scan(&self, pattern: &str) -> Option<BTreeSet<String>> {
        if self.below(3) > 0 {
            return match self.reply_to(&["KEYS", pattern]).await? {
                Reply::Array(keys) => Some(names(&keys).collect()),
                other => panic!("no list of keys: {other:?}"),
            };
        }
        let (mut cursor, mut found) = ("0".to_owned(), BTreeSet::new());
        while !self.cluster.is_closing.get() {
            let page = self
                .reply_to(&["SCAN", &cursor, "MATCH", pattern, "COUNT", "10000"])
                .await?;
            let Reply::Array(parts) = &page else {
                panic!("no page of a scan: {page:?}")
            };
            let [Reply::Bulk(Some(next)), Reply::Array(keys)] = &parts[..] else {
                panic!("no page of a scan: {page:?}")
            };
            found.extend(names(keys));
            cursor = String::from_utf8_lossy(next).into_owned();
            if cursor == "0" {
                return Some(found);
            }
        }
        None
    }

    /// Checks WATCH against cross-shard commands. EXEC must abort if such a command wrote the watched key,
    /// even with the same value. It must not abort if the command only read the key.
    async fn watch_a_loan(&self, [home, watched, other]: &[String; 3]) -> Option<()> {
        let client = self.routed();
        self.reply_to(&["WATCH", watched])
            .await
            .filter(|_| client.is_connected())?;
        let (args, is_changed): (&[&str], _) = match self.below(5) {
            0 => (&["MSET", home, "1", watched, "1"], true),
            1 => (&["RENAME", home, watched], true),
            2 => (&["DEL", home, watched], true),
            3 => (&["MSETNX", home, "2", watched, "2"], false),
            _ => (&["BITOP", "OR", home, watched], false),
        };
        self.reply_to(args)
            .await
            .filter(|_| client.is_connected())?;
        let step = Step {
            form: Form::Multi,
            commands: vec![request(&["DEL", other])],
        };
        let is_run = match self.query_one(&step).await {
            Fate::Run(_) => true,
            Fate::NotRun => false,
            Fate::Refused | Fate::Unknown => return None,
        };
        if is_run == is_changed {
            let text = format!("{watched} is watched, and after {args:?} run is {is_run}");
            self.cluster.fail("transactions", text);
        }
        Some(())
    }
}
