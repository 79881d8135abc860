"""Decides from the nodes' own statuses whether a cluster is whole, and whether its replicas are equal.

The cluster's list of faults plays no part: a release that overlooks a lagging replica must not pass.
"""

from typing import Any, NamedTuple

MANAGER = 0


class Observation(NamedTuple):
    """The answers of `/api/v1/cluster`, and of each running node's `/api/v1/status`."""

    layout: Any
    processes: list[Any]

    def replicas(self) -> dict[int, dict[int, Any]]:
        """The status of each replica, by group and node."""
        groups: dict[int, dict[int, Any]] = {}
        for status in (process["status"] for process in self.processes if process["status"]):
            for replica in filter(None, [status["manager"], *status["groups"]]):
                groups.setdefault(replica["group"], {})[status["node"]] = replica
        return groups

    def commits(self) -> dict[int, int]:
        return {group: max(one["commit"] for one in replicas.values()) for group, replicas in self.replicas().items()}

    def members(self) -> dict[int, list[int]]:
        """The nodes that should have a replica of each group."""
        members = {shard["shard"]: shard["nodes"] for shard in self.layout["shards"]}
        managers = self.replicas().get(MANAGER, {}).values()
        return {**members, MANAGER: max(managers, key=lambda one: one["commit"])["voters"] if managers else []}

    def obstacle(self, commits: dict[int, int]) -> str | None:
        """Why the cluster is not whole. Each replica must have applied its group's index in `commits`."""
        replicas = self.replicas()
        for group, nodes in self.members().items():
            for node in nodes:
                name = f"{'the manager' if group == MANAGER else f'shard {group}'} on node {node}"
                replica = replicas.get(group, {}).get(node)
                if replica is None:
                    return f"{name} is missing"
                if replica.get("loading"):
                    return f"{name} is loading"
                if (missing := commits.get(group, 0) - replica["applied"]) > 0:
                    return f"{name} is {missing:,} entries behind"
                if sorted(replica["voters"]) != sorted(nodes):
                    return f"{name} has the voters {replica['voters']}, not {nodes}"
        if self.layout["moves"] or self.layout["orders"] or not self.layout["settled"]:
            return f"not settled, with {len(self.layout['moves'])} moves and {len(self.layout['orders'])} orders"
        for process in self.processes:
            if not process["ready"]:
                return f"the node at {process['addresses']['client']} is not ready: {process['reason']}"
        return None

    def hashes_are_equal(self) -> dict[int, bool]:
        """The comparison for each group whose replicas all have a hash, at the same applied index."""
        replicas, verdicts = self.replicas(), {}
        for group, nodes in self.members().items():
            present = [replicas[group][node] for node in nodes if node in replicas.get(group, {})]
            # A replica shows the hash 0 while it loads, or is in the middle of an entry.
            hashes = {int(replica["state_hash"], 16) for replica in present}
            if len(present) == len(nodes) and len({one["applied"] for one in present}) == 1 and 0 not in hashes:
                verdicts[group] = len(hashes) == 1
        return verdicts
