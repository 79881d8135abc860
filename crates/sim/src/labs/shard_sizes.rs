//! Measures the data that the servers of the sharding labs keep: logs, snapshots, and keys in memory.

use kvorum_base::{GroupId, Slot};
use kvorum_node::Control;

use super::kv_cluster::{LOG_SIZE_FACTOR, log_bytes_of};
use super::shards::ShardCluster;
use crate::world::ms;

impl ShardCluster {
    /// Returns the indexes of all servers but the shard controller's.
    fn group_servers(&self) -> impl Iterator<Item = usize> + '_ {
        let groups = self.ground().groups();
        groups.flat_map(|group| self.ground().servers_of(group))
    }

    /// Asserts that all logs are short or, if the setup disables snapshots, that no snapshot exists.
    ///
    /// # Panics
    /// If the assertion fails.
    pub fn check_logs(&self) {
        for server in self.group_servers() {
            let snapshots = self.snapshot_sizes(server);
            let Some(wanted) = self.setup().log_bytes else {
                assert!(snapshots.is_empty(), "server {server} has a snapshot");
                continue;
            };
            for (group, recovered) in self.groups_in_log(server) {
                let log = log_bytes_of(&recovered);
                let snapshot = snapshots.get(&group).copied().unwrap_or(0);
                assert!(
                    log <= LOG_SIZE_FACTOR * wanted + snapshot,
                    "server {server}: {log} bytes beside a snapshot of {snapshot}, wanted {wanted}"
                );
            }
        }
    }

    /// Returns the total bytes of snapshots and uncompacted log entries on all servers but the controller's.
    #[must_use]
    pub fn kept_bytes(&self) -> u64 {
        let kept = self.group_servers().map(|server| {
            let logs = self.groups_in_log(server);
            let logs: u64 = logs.values().map(log_bytes_of).sum();
            logs + self.snapshot_bytes(server)
        });
        kept.sum()
    }

    /// Returns the size of the largest snapshot on a group's servers.
    #[must_use]
    pub fn snapshot_size_of(&self, group: usize) -> u64 {
        let servers = self.ground().servers_of(group);
        let sizes = servers.flat_map(|server| self.snapshot_sizes(server).into_values());
        sizes.max().unwrap_or(0)
    }

    /// Returns the number of replicas that hold keys of `shard` in memory.
    #[must_use]
    pub fn copies_of(&self, shard: u16) -> usize {
        let holds = |server: usize, group: GroupId| {
            let look = |node: &kvorum_node::Node| {
                Some(node.inspect(group)?.summary?.slot_len(Slot(shard)) > 0)
            };
            self.host(server).with_node(look).flatten() == Some(true)
        };
        let hosted = self.group_servers().map(|server| {
            let groups = self.host(server).hosted().into_iter();
            groups.filter(|group| holds(server, *group)).count()
        });
        hosted.sum()
    }

    /// Makes all servers of the data groups take Raft snapshots, and waits half a second for them.
    pub async fn take_snapshots(&self) {
        for server in self.group_servers() {
            for group in self.host(server).hosted() {
                self.cluster().control(server, Control::Snapshot { group });
            }
        }
        self.sleep(ms(500)).await;
    }
}
