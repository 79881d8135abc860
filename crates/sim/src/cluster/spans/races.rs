//! Two races of read-only scripts that run without a log entry, which random faults hardly ever cause. One
//! client stages them by pausing nodes. They are checked with the [appends](super::appends).

use std::rc::Rc;

use kvorum_base::GroupId;
use kvorum_base::slot::slot_of;
use kvorum_front::PortMode;

use super::appends::read;
use super::{Form, Spanner, Step, TAGS};
use crate::cluster::host::Host;
use crate::cluster::schedule::leads;
use crate::world::{Joining, ms};

/// The longest time that a node stays paused while the test waits for a slot move to finish.
const MOVE_MS_MAX: u64 = 3_000;

impl Spanner {
    /// Makes a read-only script race with a slot move, or with writes to two shards. Does nothing unless two
    /// keys have different primaries, and a third node can run the script.
    pub(super) async fn race(&self) {
        let kind = format!("text.race{}", self.cluster.world.now().0);
        let keys = self.shuffled(&kind, TAGS);
        let mut led = (keys.iter()).filter_map(|key| Some((key, self.primary_of(key)?)));
        let Some((first, one)) = led.next() else {
            return;
        };
        let Some((second, other)) = led.find(|(_, host)| host.index() != one.index()) else {
            return;
        };
        let mut hosts = self.cluster.hosts();
        hosts.retain(|host| ![one.index(), other.index()].contains(&host.index()));
        let Some(reader) = self.direct.prng.borrow_mut().pick(&hosts).cloned() else {
            return;
        };
        match self.below(2) {
            0 => self.read_behind_move([first, second], &reader).await,
            _ => (self.write_between_views([first, second], &other, &reader)).await,
        }
    }

    /// Makes a read-only script race with a slot move:
    /// 1. The node `reader` is paused, while `key` moves to the shard of `target` and is written there.
    /// 2. The node runs a script before it applies any entry, and so reads the old shard's stale value.
    /// 3. The node's check with the old shard's primary must reveal that the key has moved.
    async fn read_behind_move(&self, [key, target]: [&String; 2], reader: &Rc<Host>) {
        let (world, from) = (&self.cluster.world, self.owner_of(key));
        let (Some(manager), Some(to)) = (self.cluster.manager(), self.owner_of(target)) else {
            return;
        };
        if !manager.move_slot(slot_of(key.as_bytes()), to) {
            return;
        }
        reader.pause();
        let end = world.now() + ms(MOVE_MS_MAX);
        while [from, None].contains(&self.owner_of(key)) && world.now() < end {
            world.sleep(ms(10)).await;
        }
        self.append_at_primary(key).await;
        let reading = self.begin_read(reader, Form::Script, &[key]);
        world.sleep(ms(20)).await;
        reader.resume();
        reading.await;
    }

    /// 1. A slow script is to read both keys. The second key's primary, `late`, is paused, so the node
    ///    `reader` snapshots only the first key's shard. Then `reader` is paused.
    /// 2. The first key is written, and after that the second.
    /// 3. `reader` applies both writes, and only then snapshots the second key's shard.
    async fn write_between_views(&self, keys: [&String; 2], late: &Rc<Host>, reader: &Rc<Host>) {
        let world = &self.cluster.world;
        late.pause();
        let reading = self.begin_read(reader, Form::Long, &keys);
        // Wait for more than a network round trip, but less than the node's timeout for a reply.
        world.sleep(2 * self.cluster.options.latency + ms(20)).await;
        reader.pause();
        late.resume();
        // Write the second key twice: followers learn that one write is committed only with the next.
        for key in [keys[0], keys[1], keys[1]] {
            self.append_at_primary(key).await;
        }
        reader.resume();
        reading.await;
    }

    /// Starts another client that reads `keys` atomically through `host`.
    fn begin_read(&self, host: &Host, form: Form, keys: &[&String]) -> Joining<()> {
        let other = Self::new(&self.cluster, self.cluster.options.spanners() + 2);
        other.direct.go_to(host.index(), PortMode::Redis);
        let commands = keys.iter().map(|key| read(key)).collect();
        self.cluster.world.spawn(async move {
            (other.pipeline(&other.direct, &[Step { form, commands }])).await;
            other.direct.disconnect();
        })
    }

    fn primary_of(&self, key: &str) -> Option<Rc<Host>> {
        let group = self.owner_of(key)?;
        (self.cluster.hosts().into_iter()).find(|host| leads(host, group))
    }

    fn owner_of(&self, key: &str) -> Option<GroupId> {
        self.cluster.judge.borrow().owners().of(key.as_bytes())
    }
}
