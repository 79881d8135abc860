//! Read-only scripts and transactions, which need no log entry, race with writes to the same few keys. They
//! are checked with the [appends](super::appends). The key names change often, so many keys are missing.

use kvorum_front::PortMode;

use super::appends::{alone, read};
use super::{Form, Spanner, Step, tagged};
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;

/// How long the clients use one set of keys before they switch to new names.
const KEYS_MS: u64 = 60;

/// A script that sets two keys with the same expiry time.
const TWINS: &str = "redis.call('SET',KEYS[1],1,'PX',ARGV[1]) \
                     redis.call('SET',KEYS[2],1,'PXAT',redis.call('PEXPIRETIME',KEYS[1]))";
const COUNT_TWINS: &str = "return redis.call('EXISTS',KEYS[1])+redis.call('EXISTS',KEYS[2])";

impl Spanner {
    /// Performs one random action, most often a read-only script or transaction over several shards.
    pub(super) async fn readers(&self) {
        let kind = format!("text{}", self.cluster.world.now().as_millis() / KEYS_MS);
        let keys = self.shuffled(&kind, 3);
        let reading = |form, keys: &[String]| Step {
            form,
            commands: keys.iter().map(|key| read(key)).collect(),
        };
        let any_form = || [Form::Multi, Form::Script, Form::Undeclared][self.below(3) as usize];
        let (client, steps) = match self.below(24) {
            // Omit cross-shard writes in every third phase. Those phases test scripts that call KEYS on the
            // fast read-only path, which is unavailable while a cross-shard write has any key locked.
            0..4 if !self.phase.is_multiple_of(3) => {
                let appends = keys.iter().map(|key| self.append(key)).collect();
                self.pipeline(self.routed(), &[self.step(appends)]).await;
                (self.routed(), vec![reading(any_form(), &keys[1..2])])
            }
            0..9 => {
                for key in &keys {
                    self.append_at_primary(key).await;
                }
                (self.routed(), vec![reading(any_form(), &keys[2..])])
            }
            9..13 if self.phase.is_multiple_of(3) => {
                self.append_at_primary(&keys[0]).await;
                (self.routed(), vec![reading(Form::Listing, &keys)])
            }
            9..19 => (self.routed(), vec![reading(any_form(), &keys)]),
            19 => {
                let steps = [&keys[..2], &keys[1..]].map(|keys| reading(any_form(), keys));
                (
                    self.routed(),
                    [&steps[..], &[alone(read(&keys[0]))]].concat(),
                )
            }
            20 => {
                let client = self.direct(&keys[0], PortMode::Primary);
                (client, vec![reading(any_form(), &keys[..1])])
            }
            21..23 => return self.watch_loop(&keys, read).await,
            _ => return self.outlive_twins().await,
        };
        self.pipeline(client, &steps).await;
    }

    /// Checks that a script sees two keys with one expiry time vanish together, even in different shards.
    async fn outlive_twins(&self) {
        let name = format!("twin.{}.{}", self.direct.number, self.cluster.world.now().0);
        let [one, other] = [0, 1].map(|index| tagged(self.phase + index, &name));
        if self
            .reply_to(&["EVAL", TWINS, "2", &one, &other, "25"])
            .await
            != Some(Reply::Bulk(None))
        {
            return;
        }
        for _ in 0..30 {
            match self
                .reply_to(&["EVAL", COUNT_TWINS, "2", &one, &other])
                .await
            {
                Some(Reply::Int(2)) => {}
                Some(Reply::Int(0)) => {
                    return self.hit_over(Mark::DeadlinesOverShards, [one, other]);
                }
                None => return,
                Some(count) => {
                    let text = format!("{one} and {other} have one deadline, and {count:?} exist");
                    return self.cluster.fail("expiry", text);
                }
            }
        }
    }
}
