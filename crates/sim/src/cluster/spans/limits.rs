//! Scripts write one random number to keys of several shards, and some exceed a limit halfway. The keys must
//! stay equal. Replicas move these scripts to another thread at different points, and must still generate the
//! same numbers.

use super::Spanner;
use crate::cluster::client::Answer;
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;
use crate::cluster::workload::request;

/// A script that sets all its keys to one random number. After each SET it loops `ARGV[1]` times and
/// allocates `ARGV[2]` bytes, to approach the limits on a script's work and memory.
const SCRIPT: &str = "local drawn = math.random(1e9) \
    for _, key in ipairs(KEYS) do \
      redis.call('SET', key, drawn) for i = 1, ARGV[1] do end pcall(string.rep, 'x', ARGV[2]) \
    end return drawn";

impl Spanner {
    pub(super) async fn draw_or_overrun(&self) {
        let cluster = &self.cluster;
        let [one, other, third] = &self.shuffled("drawn", 3)[..] else {
            unreachable!("three keys")
        };
        let (iterations, overruns) = (self.below(1000).to_string(), self.below(4) == 0);
        let len = if overruns { "2000000000" } else { "1" };
        let script = request(&["EVAL", SCRIPT, "3", one, other, third, &iterations, len]);
        match self.routed().ask(&[script]).await.pop() {
            Some(Answer::Done(Reply::Int(_))) if overruns => {
                cluster.fail("transactions", "a script has caught its limit".to_owned());
            }
            Some(Answer::Done(_)) if overruns => cluster.hit(Mark::LimitsPassed),
            _ => {}
        }
        if let Some(Answer::Done(Reply::Array(values))) = self
            .routed()
            .ask(&[request(&["MGET", one, other, third])])
            .await
            .pop()
            && values.iter().any(|value| *value != values[0])
        {
            cluster.fail(
                "transactions",
                format!("a script on {one} is half done: {values:?}"),
            );
        }
    }
}
