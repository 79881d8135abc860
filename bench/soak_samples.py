"""What bench/soak reads from the nodes while its clients run."""

from itertools import pairwise
from typing import NamedTuple

from host import disk_bytes
from servers import Cluster


class Sample(NamedTuple):
    """The lists have a figure for each node. Snapshots and processor time are sums over all nodes."""

    at: float
    memory_bytes: list[float]
    disk_bytes: list[float]
    terms: int
    snapshots: float
    evicted_keys: float
    processor_seconds: float
    # The moment of the last good backup, in seconds of the run.
    backup_at: float | None
    backup_failed: bool


def take_sample(cluster: Cluster, at: float) -> Sample:
    nodes = [cluster.metrics(node) for node in cluster.nodes]

    def values(name: str) -> list[float]:
        return [metrics[name] for metrics in nodes if name in metrics]

    return Sample(
        at=at,
        memory_bytes=values("process_resident_memory_bytes"),
        disk_bytes=[disk_bytes(cluster.directory / f"node-{node}") for node in cluster.nodes],
        terms=cluster.terms(),
        snapshots=sum(values("kvorum_snapshots_total")),
        evicted_keys=max(values("kvorum_evicted_keys_total"), default=0),
        processor_seconds=sum(values("process_cpu_seconds_total")),
        backup_at=max((at - age for age in values("kvorum_backup_age_seconds")), default=None),
        backup_failed=any(values("kvorum_backup_failed")),
    )


def events(samples: list[Sample]) -> list[tuple[float, str]]:
    """Elections, finished snapshots and finished backups, each at the first sample that shows it."""
    found = []
    for before, after in pairwise(samples):
        found += [(after.at, "election")] * (after.terms - before.terms)
        found += [(after.at, "snapshot")] * int(after.snapshots - before.snapshots)
        # Only a new backup makes the age fall.
        if after.backup_at is not None and (
            before.backup_at is None or after.at - after.backup_at < before.at - before.backup_at
        ):
            found.append((after.at, "backup"))
    return found
