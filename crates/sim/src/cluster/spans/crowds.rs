//! Several clients of one node or router send pipelines and `MGET`s at the same moment. So their reads are
//! batched together, and their writes are ordered with those of other nodes in shared batches (*epochs*).
//! They are checked with the [appends](super::appends).

use kvorum_front::PortMode;

use super::appends::{alone, read};
use super::{Form, Spanner, Step};

const CLIENTS: usize = 3;
/// The number of pipelines that each client sends, one after the other.
const ROUNDS: usize = 3;
/// How long the clients use one set of keys before they switch to new names.
const KEYS_MS: u64 = 200;

impl Spanner {
    /// Starts several clients that send pipelines to one node or router at once, and waits for them.
    pub(super) async fn crowd(&self) {
        let (cluster, options) = (&self.cluster, &self.cluster.options);
        let kind = format!("text.crowd{}", cluster.world.now().as_millis() / KEYS_MS);
        let keys = self.keys(&kind, 5);
        let place = self.below((options.machines() + options.routers) as u64) as usize;
        // Often let all clients only read or only write, since such requests are batched the most.
        let reading_per_three = self.below(4);
        let join = |_| {
            let other = Self::new(cluster, options.spanners() + 2);
            other.direct.go_to(place, PortMode::Redis);
            let pipeline = |_| self.crowd_pipeline(&keys, self.below(3) < reading_per_three);
            let pipelines: Vec<Vec<Step>> = (0..ROUNDS).map(pipeline).collect();
            cluster.world.spawn(async move {
                for steps in pipelines {
                    // After a failure, the client may have switched to a port for Redis Cluster clients.
                    if !other.direct.is_routed() {
                        other.direct.go_to(place, PortMode::Redis);
                    }
                    other.pipeline(&other.direct, &steps).await;
                }
                other.direct.disconnect();
            })
        };
        for client in Vec::from_iter((0..CLIENTS).map(join)) {
            client.await;
        }
    }

    fn crowd_pipeline(&self, keys: &[String], only_reads: bool) -> Vec<Step> {
        let key = || &keys[self.below(keys.len() as u64) as usize];
        let step = |_| match self.below(4) {
            0 => Step {
                form: Form::Mget,
                commands: (0..3).map(|_| read(key())).collect(),
            },
            _ if only_reads => alone(read(key())),
            _ => alone(self.append(key())),
        };
        (0..1 + self.below(6)).map(step).collect()
    }
}
