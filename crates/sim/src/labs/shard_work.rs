//! The workloads of the sharding labs: keys with known values, which one client (*clerk*) or one for each key
//! reads and appends to, and reads that can finish only if their group is up.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use super::clerk::Clerk;
use super::shards::ShardCluster;
use crate::world::{Joining, Time, ms};

/// If no read finishes for this long, the remaining reads count as blocked, as in the 6.824 labs.
const SILENCE: Duration = Duration::from_secs(2);
/// The time within which a client's last operation must finish once all faults are repaired.
const LAST_OPERATION_MAX: Duration = Duration::from_secs(10);

struct Key {
    shard: u16,
    key: String,
    value: RefCell<String>,
}

/// A set of test keys with their expected values.
#[derive(Clone)]
pub struct Table {
    shards: ShardCluster,
    keys: Rc<Vec<Key>>,
}

impl Table {
    /// Creates a table of empty keys from pairs of shard and name.
    #[must_use]
    pub fn new(shards: &ShardCluster, keys: impl IntoIterator<Item = (u16, String)>) -> Self {
        let key = |(shard, name): (u16, String)| Key {
            shard,
            key: shards.ground().key(shard, &name),
            value: RefCell::default(),
        };
        Self {
            shards: shards.clone(),
            keys: Rc::new(keys.into_iter().map(key).collect()),
        }
    }

    /// Creates the keys "0", "1", ..., each in the shard given by its first byte, as in the older labs.
    #[must_use]
    pub fn numbered(shards: &ShardCluster, count: usize) -> Self {
        let named = (0..count).map(|number| {
            let name = number.to_string();
            let first = u16::from(name.as_bytes()[0]);
            (first % shards.ground().shards(), name)
        });
        Self::new(shards, named)
    }

    /// Creates the keys "k0", "k1", ..., each in the shard given by its FNV-1a hash, as in the newer labs.
    #[must_use]
    pub fn hashed(shards: &ShardCluster, count: usize) -> Self {
        let named = (0..count).map(|number| {
            let name = format!("k{number}");
            let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
                (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
            });
            let shard = hash % u32::from(shards.ground().shards());
            (shard as u16, name)
        });
        Self::new(shards, named)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the full name of the key at `index`, including its hash tag.
    #[must_use]
    pub fn key(&self, index: usize) -> &str {
        &self.keys[index].key
    }

    /// Returns the indexes of the keys that lie in `shards`.
    #[must_use]
    pub fn of_shards(&self, shards: &BTreeSet<u16>) -> Vec<usize> {
        let all = 0..self.len();
        all.filter(|index| shards.contains(&self.keys[*index].shard))
            .collect()
    }

    /// Sets the key at `index`, and records its expected value.
    pub async fn put(&self, clerk: &Clerk, index: usize, value: &str) {
        let key = &self.keys[index];
        clerk.put(&key.key, value).await;
        value.clone_into(&mut key.value.borrow_mut());
    }

    pub async fn put_all(&self, clerk: &Clerk, len: usize) {
        for index in 0..self.len() {
            let text = self.text(len);
            self.put(clerk, index, &text).await;
        }
    }

    /// Reads the key at `index`, and compares it with its expected value.
    ///
    /// # Panics
    /// If the values differ.
    pub async fn check(&self, clerk: &Clerk, index: usize) {
        let key = &self.keys[index];
        let value = clerk.get(&key.key).await;
        assert_eq!(value, *key.value.borrow(), "key {}", key.key);
    }

    pub async fn check_all(&self, clerk: &Clerk) {
        for index in 0..self.len() {
            self.check(clerk, index).await;
        }
    }

    /// Appends `len` random letters to the key at `index`.
    pub async fn append(&self, clerk: &Clerk, index: usize, len: usize) {
        let (key, text) = (&self.keys[index], self.text(len));
        clerk.append(&key.key, &text).await;
        key.value.borrow_mut().push_str(&text);
    }

    /// Checks each key's value, and appends `len` random letters to it.
    pub async fn check_and_append_all(&self, clerk: &Clerk, len: usize) {
        for index in 0..self.len() {
            self.check(clerk, index).await;
            self.append(clerk, index, len).await;
        }
    }

    #[must_use]
    pub fn text(&self, len: usize) -> String {
        let letter = |_| char::from(b'a' + self.shards.below(26) as u8);
        (0..len).map(letter).collect()
    }

    /// Reads all keys concurrently, until no read has finished for `SILENCE`. Returns the indexes of the keys
    /// that were read, and the time that took. The other reads keep running.
    ///
    /// # Panics
    /// If a read returns an unexpected value.
    pub async fn read_at_once(&self, clerk: impl Fn() -> Clerk) -> (BTreeSet<usize>, Duration) {
        let world = self.shards.world().clone();
        let ended: Rc<RefCell<BTreeSet<usize>>> = Rc::default();
        let begun = world.now();
        let last = Rc::new(Cell::new(begun));
        for index in 0..self.len() {
            let (table, clerk, ended, last) =
                (self.clone(), clerk(), Rc::clone(&ended), Rc::clone(&last));
            drop(world.spawn(async move {
                table.check(&clerk, index).await;
                ended.borrow_mut().insert(index);
                last.set(table.shards.world().now());
            }));
        }
        while world.now() - last.get() < SILENCE {
            self.shards.sleep(ms(50)).await;
        }
        let ended = ended.borrow().clone();
        (ended, last.get() - begun)
    }

    /// Starts one client per key that keeps appending `len` letters, with pauses of up to `pause_max`.
    #[must_use]
    pub fn keep_appending(&self, len: usize, pause_max: Duration) -> Working {
        self.keep(self.len(), pause_max, async move |table, clerk, index| {
            table.append(clerk, index, len).await;
        })
    }

    /// Starts `clerks` clients that use random keys: 50% appends, 5% puts and 45% gets. Only the
    /// linearizability check verifies their results.
    #[must_use]
    pub fn keep_mixing(&self, clerks: usize, pause_max: Duration) -> Working {
        self.keep(clerks, pause_max, async |table, clerk, _| {
            let index = table.shards.below(table.len() as u64) as usize;
            let (key, text) = (table.key(index), table.text(5));
            match table.shards.below(100) {
                0..50 => clerk.append(key, &text).await,
                50..55 => clerk.put(key, &text).await,
                _ => drop(clerk.get(key).await),
            }
        })
    }

    /// Starts `clerks` clients that repeat `act`, with random pauses of up to `pause_max`.
    fn keep(
        &self,
        clerks: usize,
        pause_max: Duration,
        act: impl AsyncFn(&Self, &Clerk, usize) + 'static,
    ) -> Working {
        let (stop, act) = (Rc::new(Cell::new(false)), Rc::new(act));
        let tasks = (0..clerks).map(|index| {
            let (table, stop, act) = (self.clone(), Rc::clone(&stop), Rc::clone(&act));
            let clerk = self.shards.clerk(&self.shards.all());
            self.shards.world().spawn(async move {
                let mut count = 0;
                while !stop.get() {
                    act(&table, &clerk, index).await;
                    count += 1;
                    table.shards.pause(pause_max).await;
                }
                count
            })
        });
        Working {
            tasks: tasks.collect(),
            shards: self.shards.clone(),
            stop,
        }
    }
}

impl ShardCluster {
    pub async fn pause(&self, most: Duration) {
        let micros = self.below(most.as_micros() as u64 + 1);
        self.sleep(Duration::from_micros(micros)).await;
    }
}

/// A handle to clients that run in the background.
pub struct Working {
    shards: ShardCluster,
    stop: Rc<Cell<bool>>,
    tasks: Vec<Joining<usize>>,
}

impl Working {
    pub fn stop(&self) {
        self.stop.set(true);
    }

    /// Stops the clients, waits for them, and returns their total number of operations.
    ///
    /// # Panics
    /// If a client's last operation takes longer than `LAST_OPERATION_MAX`.
    pub async fn end(self) -> usize {
        self.stop();
        let begun: Time = self.shards.world().now();
        let mut count = 0;
        for (client, task) in self.tasks.into_iter().enumerate() {
            count += task.await.expect("a client ends by itself");
            let took = self.shards.world().now() - begun;
            assert!(
                took <= LAST_OPERATION_MAX,
                "client {client} ends after {took:?}"
            );
        }
        count
    }
}
