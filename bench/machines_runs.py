"""Runs one load of bench/machines on three servers, and checks that they remain a primary and its replicas."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from everyday_runs import BUNDLE_SECONDS, IDLE_CORES, wait_until_idle
from generators import Exchange, Generator
from host import processor_seconds
from machines_loads import Mix
from processes import BenchError, wait_until
from resp import call, parse_info
from servers import Cluster, Redis

SERVERS = 3
# How far one server has applied each log, by the log's number.
Positions = Mapping[int, int]


@dataclass(frozen=True)
class Run:
    requests: int
    seconds: float
    # Of each server, from before the clients connect until all servers are idle again. So it can exceed the limit
    # times `seconds` a little. The primary, or that of the first shard, comes first.
    processor_seconds: list[float]
    generator_cores: float
    # What the slowest server lacked after the last reply: bytes for Redis, and Raft entries for kvorum.
    lag: int
    catch_up_seconds: float
    # Since the previous run on these servers.
    elections: int = 0

    @property
    def rate(self) -> float:
        return self.requests / self.seconds


class ThreeRedis:
    """A Redis or Valkey with its replicas on the next two ports."""

    lag_unit, has_shards = "bytes", False

    def __init__(self, redis: Redis) -> None:
        self.ports = [redis.port + number for number in range(SERVERS)]
        self.pids = [process.pid for process in (redis.process, *redis.replicas)]

    def positions(self) -> list[Positions]:
        return [{0: int(parse_info(call(port, "INFO", "replication"))["master_repl_offset"])} for port in self.ports]

    def confirm_roles(self) -> int:
        """Fails if a replica was lost. Redis holds no elections."""
        require_attached(parse_info(call(self.ports[0], "INFO", "replication", "stats")))
        return 0


class ThreeNodes:
    """A kvorum cluster whose primaries have settled."""

    lag_unit = "entries"

    def __init__(self, cluster: Cluster) -> None:
        primary = cluster.primary(1)
        nodes = sorted(cluster.nodes, key=lambda node: node != primary)
        self.ports = [cluster.one_redis_ports[node - 1] for node in nodes]
        self.pids: list[int] = [cluster.status(node)["pid"] for node in nodes]
        self.has_shards = len(cluster.layout()["shards"]) > 1
        self._cluster, self._nodes, self._terms = cluster, nodes, cluster.terms()

    def positions(self) -> list[Positions]:
        return [{group["group"]: group["applied"] for group in self._cluster.groups(node)} for node in self._nodes]

    def confirm_roles(self) -> int:
        """Returns the elections since the last call, and gets the primaries back to their nodes after one."""
        if elections := self._cluster.terms() - self._terms:
            self._cluster.settle_primaries()
            self._terms = self._cluster.terms()
        return elections


def require_attached(primary: Mapping[str, str]) -> None:
    """A primary that has lost a replica, if only for a moment, has had less work."""
    online = sum("state=online" in primary.get(f"slave{number}", "") for number in range(SERVERS - 1))
    attachments = int(primary["sync_full"]) + int(primary["sync_partial_ok"])
    if online != SERVERS - 1 or attachments != SERVERS - 1:
        raise BenchError(f"the primary lost a replica: {online} are online, after {attachments} attachments")


def log_ends(servers: Sequence[Positions]) -> Positions:
    return {log: max(server.get(log, 0) for server in servers) for log in set().union(*servers)}


def lag_behind(ends: Positions, servers: Sequence[Positions]) -> int:
    """What the slowest server lacks, over all logs."""
    return max(sum(max(0, end - server.get(log, 0)) for log, end in ends.items()) for server in servers)


def catch_up(servers: ThreeRedis | ThreeNodes) -> tuple[int, float]:
    """Waits until each server has applied what any has applied now. Returns the lag, and the seconds that it lasted."""
    begin, positions = time.monotonic(), servers.positions()
    ends = log_ends(positions)
    if (lag := lag_behind(ends, positions)) == 0:
        return 0, 0
    wait_until(lambda: lag_behind(ends, servers.positions()) == 0, "a replica does not catch up")
    return lag, time.monotonic() - begin


@dataclass(frozen=True)
class Side:
    """A column of the table: three servers, and the way in which the clients use them."""

    servers: ThreeRedis | ThreeNodes
    ports: Sequence[int]
    exchange: Exchange


@dataclass(frozen=True)
class Runner:
    generator: Generator
    mix: Mix
    seconds: float
    cores: float | None

    def warm_up(self, side: Side) -> None:
        forms_bundle = self.mix.like.forms_bundle and side.servers.has_shards
        self.generator.send(side.ports, side.exchange, BUNDLE_SECONDS if forms_bundle else self.seconds / 4)
        self._settle(side)
        side.servers.confirm_roles()

    def measure(self, side: Side) -> Run:
        if self.mix.like.grows:
            call(side.ports[0], "FLUSHALL", "SYNC")
            self._settle(side)
        pids = side.servers.pids
        before = [processor_seconds([pid]) for pid in pids]
        exchanges, seconds, generator_cores = self.generator.send(side.ports, side.exchange, self.seconds)
        lag, catch_up_seconds = self._settle(side)
        used = [processor_seconds([pid]) - then for pid, then in zip(pids, before, strict=True)]
        elections = side.servers.confirm_roles()
        return Run(exchanges * self.mix.requests, seconds, used, generator_cores, lag, catch_up_seconds, elections)

    def _settle(self, side: Side) -> tuple[int, float]:
        lag = catch_up(side.servers)
        # A server at its limit must not pass for idle.
        idle_cores = min(IDLE_CORES, self.cores / 2) if self.cores else IDLE_CORES
        wait_until_idle(side.servers.pids, 2 * self.seconds, idle_cores)
        return lag
