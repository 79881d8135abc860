//! One transaction increments a counter in a JSON document, appends an item to another document, and adds it
//! to a Bloom filter. The three keys lie in different slots and last for the whole run, so they must agree
//! after every slot move, cross-shard request and crash.

use super::{Fate, Spanner, tagged};
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;
use crate::cluster::workload::request;

/// The expected contents of one client's JSON documents and Bloom filter.
#[derive(Default)]
pub(super) struct Ledger {
    /// The items whose append was acknowledged, each with its index in the JSON array.
    items: Vec<(i64, String)>,
    /// The number of transactions that may have run.
    attempts: i64,
}

impl Spanner {
    /// Updates two JSON documents and a Bloom filter in one transaction, and checks that they agree.
    pub(super) async fn documents(&mut self) {
        let own = self.direct.number as u64;
        let keys = [0, 1, 2].map(|index| tagged(own + index, &format!("document-{own}")));
        let [counter, list, filter] = &keys;
        // Use large items, so that the JSON array soon outgrows one storage block.
        let item = format!("\"{:.<300}\"", self.worker.unique());
        let earlier = self
            .direct
            .prng
            .borrow_mut()
            .pick(&self.ledger.items)
            .cloned();
        let (index, earlier) = earlier.unwrap_or((-1, item.clone()));
        let step = self.step(vec![
            request(&["JSON.MERGE", counter, "$", "{}"]),
            request(&["JSON.SET", counter, "count", "0", "NX"]),
            request(&["JSON.SET", list, "$", "{\"items\":[]}", "NX"]),
            request(&["BF.INSERT", filter, "CAPACITY", "4", "ITEMS", &item]),
            request(&["JSON.ARRAPPEND", list, "items", &item]),
            request(&["JSON.NUMINCRBY", counter, "count", "1"]),
            request(&["JSON.GET", list, &format!("items[{index}]")]),
            request(&["BF.EXISTS", filter, &earlier]),
        ]);
        let fate = self.query_one(&step).await;
        self.ledger.attempts += i64::from(fate != Fate::Refused);
        let Fate::Run(replies) = fate else { return };
        let least = self.ledger.items.last().map_or(1, |(index, _)| index + 2);
        let text = |text: &str| Reply::Bulk(Some(text.as_bytes().into()));
        match replies[4] {
            Reply::Int(len)
                if (least..=self.ledger.attempts).contains(&len)
                    && replies[5..] == [text(&len.to_string()), text(&earlier), Reply::Int(1)] =>
            {
                self.ledger.items.push((len - 1, item));
                self.hit_over(Mark::DocumentsOverShards, &keys);
            }
            _ => self.cluster.fail(
                "documents",
                format!("{list} should have {least} items: {replies:?}"),
            ),
        }
    }
}
