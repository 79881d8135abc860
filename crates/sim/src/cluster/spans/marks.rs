//! Takes *marks*: consistent snapshots of all shards, for backups. A valid mark contains only whole bank
//! transfers, and the write that was acknowledged before it began.
//!
//! This client is careless: it queries one shard after another, may skip `KVORUM.MARK CALM`, and often asks
//! the shards to pause too briefly. None of that may make an inconsistent mark pass as valid.

use kvorum_base::SlotSet;
use kvorum_base::slot::slot_of;
use kvorum_front::PortMode;

use super::Spanner;
use super::stocks::ACCOUNTS;
use crate::cluster::client::Answer;
use crate::cluster::coverage::Mark;
use crate::cluster::jobs::covered;
use crate::cluster::reply::Reply;
use crate::cluster::transactions::integer;
use crate::cluster::workload::request;

/// The most shards that one snapshot of the cluster may involve.
const VIEWS_MAX: usize = 12;

/// The name of one shard's snapshot, and the slots that it covers.
type View = (String, SlotSet);

impl Spanner {
    /// Tries to take a consistent snapshot of all shards, and checks the account balances in it.
    pub(super) async fn mark(&mut self) {
        let tag = self.worker.unique();
        let before = format!("before-{tag}");
        if self.reply_to(&["SET", &before, "1"]).await.is_none() {
            return;
        }
        let (ms, mut views) = (["0", "10", "300"][self.below(3) as usize], Vec::new());
        if self.below(3) > 0 {
            self.query_all(|_| vec!["CALM".into(), ms.into()], &mut Vec::new())
                .await;
        }
        let begin = |number: usize| vec!["BEGIN".into(), format!("{tag}:{number}"), ms.into()];
        let counts = self.query_all(begin, &mut views).await && self.all_stand(&views).await;
        self.query_all(|_| vec!["END".into()], &mut Vec::new())
            .await;
        if counts {
            self.add_up(&views, &before).await;
        }
        for (name, slots) in &views {
            self.go_to_primary(slots);
            self.direct
                .ask(&[request(&["KVORUM.VIEW", "DROP", name])])
                .await;
        }
    }

    fn go_to_primary(&self, slots: &SlotSet) {
        let first = slots.next_from(0).unwrap_or_default();
        self.direct_to(first, PortMode::Primary);
    }

    /// Sends a `KVORUM.MARK` subcommand (a step of a cluster-wide snapshot) to the shard of the first of
    /// `slots`. Returns the slots for which that shard has answered, and its result.
    async fn query_shard(
        &self,
        mut args: Vec<String>,
        slots: &SlotSet,
    ) -> Option<(SlotSet, Reply)> {
        args.insert(0, "KVORUM.MARK".into());
        args.extend(
            slots
                .runs()
                .flat_map(<[u16; 2]>::from)
                .map(|slot| slot.to_string()),
        );
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        self.go_to_primary(slots);
        let answer = self.direct.ask(&[request(&args)]).await.remove(0);
        self.cluster
            .trace(|| format!("mark: {:?} -> {answer:.200?}", &args[1..3]));
        let Answer::Done(reply) = answer else {
            return None;
        };
        covered(&reply).map(|(slots, result)| (slots, result.clone()))
    }

    /// Sends a `KVORUM.MARK` subcommand (a step of a cluster-wide snapshot) to each shard, and adds each
    /// shard's slots to `parts`. Returns true if all shards have answered.
    async fn query_all(&self, args: impl Fn(usize) -> Vec<String>, parts: &mut Vec<View>) -> bool {
        let mut left = SlotSet::all();
        while !left.is_empty() && parts.len() < VIEWS_MAX {
            let args = args(parts.len());
            let name = args.get(1).cloned().unwrap_or_default();
            let Some((slots, _)) = self.query_shard(args, &left).await else {
                return false;
            };
            left.remove_all(&slots);
            parts.push((name, slots));
        }
        left.is_empty()
    }

    async fn all_stand(&self, views: &[View]) -> bool {
        for (name, slots) in views {
            match self
                .query_shard(vec!["CHECK".into(), name.clone()], slots)
                .await
            {
                Some((_, Reply::Int(1))) => {}
                Some(_) => {
                    self.cluster.hit(Mark::MarksSpoiled);
                    return false;
                }
                None => return false,
            }
        }
        true
    }

    async fn add_up(&self, views: &[View], before: &str) {
        let phase = self
            .cluster
            .spans
            .borrow()
            .banks
            .last()
            .copied()
            .unwrap_or_default();
        let accounts =
            (0..ACCOUNTS).map(|index| super::tagged(phase + index, &format!("account.{phase}")));
        let mut values = Vec::new();
        for key in [before.to_owned()].into_iter().chain(accounts) {
            let Some(value) = self.value_in(views, &key).await else {
                return;
            };
            values.push(value);
        }
        self.cluster.hit(Mark::MarksCounted);
        if values[0] != 1 || values[1..].iter().sum::<i64>() != 0 {
            let text =
                format!("{before} and the accounts of round {phase} hold {values:?} in {views:?}");
            self.cluster.fail("marks", text);
        }
    }

    /// Reads a key's integer value from the shard snapshots: 0 if it is missing, `None` if the read fails.
    async fn value_in(&self, views: &[View], key: &str) -> Option<i64> {
        let slot = slot_of(key.as_bytes());
        let (name, _) = views.iter().find(|(_, slots)| slots.contains(slot))?;
        let number = slot.to_string();
        let args = [
            "KVORUM.VIEW",
            "READ",
            name,
            &number,
            &number,
            "0",
            "MATCH",
            key,
            "COUNT",
            "100000",
        ];
        let answer = self
            .direct_to(slot, PortMode::Primary)
            .ask(&[request(&args)])
            .await
            .remove(0);
        let Answer::Done(Reply::Array(page)) = answer else {
            return None;
        };
        let Some(Reply::Array(found)) = page.get(1) else {
            return None;
        };
        found.get(2).map_or(Some(0), integer)
    }
}
