//! A client pipelines writes to several shards and then a PUBLISH. A subscriber at any node reads the keys as
//! soon as it receives the message, and must find every write that was acknowledged.

use std::rc::Rc;

use kvorum_front::PortMode;

use super::{Spanner, ranges};
use crate::cluster::client::{Answer, Connection, Request};
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;
use crate::cluster::workload::request;
use crate::world::ms;

const TIMEOUT_MS: u64 = 500;

impl Spanner {
    pub(super) async fn announce(&self) {
        let (cluster, keys) = (&self.cluster, self.shuffled("announced", 5));
        let name = format!("{}.{}", self.direct.number, self.below(u64::MAX));
        let host = &cluster.hosts()[self.below(cluster.options.nodes as u64) as usize];
        let [Some(listener), Some(reader)] = [(); 2].map(|()| host.connect(PortMode::Redis, None))
        else {
            return;
        };
        if listener
            .exchange(&[request(&["SUBSCRIBE", &name])], ms(TIMEOUT_MS))
            .await
            .is_empty()
        {
            return [listener, reader].iter().for_each(Connection::close);
        }
        let for_each_key = |command| {
            keys.iter()
                .map(|key| request(&[command, key, &name]))
                .collect::<Vec<_>>()
        };
        let database = if cluster.options.is_ordered {
            ranges::SHARED
        } else {
            0
        };
        let reads = [
            vec![request(&["SELECT", &database.to_string()])],
            for_each_key("SISMEMBER"),
        ];
        let found = cluster
            .world
            .spawn(read_when_told(listener, reader, reads.concat()));
        let pipeline = [for_each_key("SADD"), self.publishing(&name, &keys[0])];
        let written = self.routed().ask(&pipeline.concat()).await;
        let found = found.await.into_iter().flatten().skip(1);
        for ((key, written), found) in keys.iter().zip(written).zip(found) {
            match (written, found) {
                (Answer::Done(Reply::Int(1)), Reply::Int(0)) => {
                    let text =
                        format!("the message {name} was heard before the write to {key} was done");
                    cluster.fail("pipeline-order", text);
                }
                (Answer::Done(_), Reply::Int(_)) => cluster.hit(Mark::WritesHeardOf),
                _ => {}
            }
        }
    }

    /// Returns a plain PUBLISH on `channel`. If the server keeps this connection's pipelines in order across
    /// all keys, sometimes returns a transaction or script instead, which publishes and also names `key`.
    fn publishing(&self, channel: &str, key: &str) -> Vec<Request> {
        let (client, publish) = (self.routed(), request(&["PUBLISH", channel, ""]));
        match self.below(3) {
            _ if !client.is_ordered_at(client.place().0, client.place().1)
                || self.cluster.options.upgrades =>
            {
                vec![publish]
            }
            0 => vec![
                request(&["MULTI"]),
                request(&["SCARD", key]),
                publish,
                request(&["EXEC"]),
            ],
            1 => vec![request(&[
                "EVAL",
                "return redis.call('PUBLISH',ARGV[1],'')",
                "1",
                key,
                channel,
            ])],
            _ => vec![publish],
        }
    }
}

/// Waits for a pub/sub message, then sends `reads` and returns their replies; none if no message comes.
async fn read_when_told(
    listener: Rc<Connection>,
    reader: Rc<Connection>,
    reads: Vec<Request>,
) -> Vec<Reply> {
    let replies = match listener.exchange(&[], ms(TIMEOUT_MS)).await.is_empty() {
        true => Vec::new(),
        false => reader.exchange(&reads, ms(TIMEOUT_MS)).await,
    };
    [listener, reader].iter().for_each(Connection::close);
    replies
}
