"""Runs one load of bench/everyday on one server, and measures what it costs."""

import time
from collections.abc import Sequence
from dataclasses import dataclass

from everyday_loads import Load
from host import own_processor_seconds, processor_seconds
from resp import call
from servers import Cluster, Redis

# A tiny run says little about the rate, so the next one is at most this many times as large.
GROWTH_MAX = 20
# A run that takes this much longer than planned fails the benchmark.
OVERRUN_SECONDS_MAX = 30
BUNDLE_SECONDS = 5
# A server is idle once it uses less than this share of a core for one interval.
IDLE_CORES, IDLE_INTERVAL_SECONDS = 0.15, 0.025


@dataclass(frozen=True)
class Run:
    requests: int
    seconds: float
    # Raft entries that the shards committed; 0 for Redis.
    commits: int
    server_processor_seconds: float
    generator_processor_seconds: float
    p50_ms: float = 0
    p99_ms: float = 0

    @property
    def rate(self) -> float:
        return self.requests / self.seconds


def next_batches(batches: int, seconds_taken: float, seconds_wanted: float) -> int:
    return max(1, round(batches * min(GROWTH_MAX, seconds_wanted / seconds_taken)))


def wait_until_idle(pids: Sequence[int], seconds_max: float, idle_cores: float = IDLE_CORES) -> None:
    """Lets followers and snapshots finish: their work belongs to this run, and would slow the next server."""
    deadline = time.monotonic() + seconds_max
    while time.monotonic() < deadline:
        before = processor_seconds(pids)
        time.sleep(IDLE_INTERVAL_SECONDS)
        if processor_seconds(pids) - before < idle_cores * IDLE_INTERVAL_SECONDS:
            return


class Runner:
    """Sizes each run by the rate of the previous one, so that a slow server takes no longer than a fast one."""

    def __init__(self, server: Cluster | Redis, load: Load, keys: int, seconds: float) -> None:
        self._cluster = server if isinstance(server, Cluster) else None
        self._port = server.one_redis_port if isinstance(server, Cluster) else server.port
        self._pids = server.process.pids() if isinstance(server, Cluster) else server.pids()
        self._load, self._keys, self._seconds = load, keys, seconds
        self._batches = 1

    def warm_up(self) -> None:
        self._load.set_up(self._port, self._keys)
        # The first run pays for new connections between the nodes, so its length does not end the calibration.
        self._send()
        while self._send().seconds < self._seconds / 8:
            pass
        if self._load.forms_bundle and self._cluster and len(self._cluster.layout()["shards"]) > 1:
            end = time.monotonic() + BUNDLE_SECONDS
            while time.monotonic() < end:
                self._send()

    def measure(self) -> Run:
        if self._load.grows:
            call(self._port, "FLUSHALL", "SYNC")
            wait_until_idle(self._pids, 2 * self._seconds)
        return self._send()

    def _send(self) -> Run:
        traffic, batches = self._load.traffic, self._batches
        send = traffic.prepare(self._port, batches, self._keys, self._seconds + OVERRUN_SECONDS_MAX)
        commits_before = self._commits()
        server_before, generator_before = processor_seconds(self._pids), own_processor_seconds()
        seconds, p50_ms, p99_ms = send()
        generator = own_processor_seconds() - generator_before
        wait_until_idle(self._pids, 2 * self._seconds)
        server = processor_seconds(self._pids) - server_before
        self._batches = next_batches(batches, seconds, self._seconds)
        commits = self._commits() - commits_before
        return Run(batches * traffic.batch_requests, seconds, commits, server, generator, p50_ms, p99_ms)

    def _commits(self) -> int:
        return self._cluster.committed_entries() if self._cluster else 0
