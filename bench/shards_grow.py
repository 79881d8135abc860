"""The part of bench/shards that adds a shard, and so moves a quarter of the slots."""

import json
import math
import time
from argparse import Namespace
from statistics import median

from background import in_background, load_during, p99_by_second
from generators import kvorum_bench
from launcher import progress
from processes import wait_until
from servers import Cluster, kvorum_up

VALUE_BYTES = 1024


def grow(options: Namespace) -> object:
    """Each measurement has a cluster of its own, so that both new shards get the same slots from the same state."""
    keys = 4 * options.megabytes * 1_000_000 // VALUE_BYTES
    with kvorum_up(options.kvorum, options.port, options.dir, router=False) as cluster:
        fill(cluster, keys)
        alone = timed_new_shard(cluster)
        moved = sum(group["logical_bytes"] for group in cluster.groups(1) if group["group"] == 4)
    progress(f"without load: {alone:.1f} s")
    with kvorum_up(options.kvorum, options.port, options.dir, router=False) as cluster:
        load = fill(cluster, keys)
        half = int(kvorum_bench(options.kvorum, *load, "--seconds", 10)["requests_per_second"] / 2)
        load += ["--rate", half, "--seconds", 15]
        before = p99_by_second(kvorum_bench(options.kvorum, *load))
        progress(f"adding a shard beside {half:,} requests a second")
        adding = in_background(lambda: timed_new_shard(cluster))
        runs = load_during(adding, options.kvorum, *load)
    # The last run outlasts the move, and its quiet seconds would lower the median.
    during = [ms for run in runs for ms in p99_by_second(run)][: math.ceil(adding.result())]
    found = {
        "bytes": moved,
        "rate": half,
        "seconds": {"alone": alone, "under_load": adding.result(), "ratio": adding.result() / alone},
        "p99_ms_median": {"before": median(before), "during": median(during), "ratio": median(during) / median(before)},
        "p99_ms_worst": {"before": max(before), "during": max(during)},
        "errors": [run["errors"] for run in runs if run["errors"]],
    }
    print(json.dumps(found, indent=1))
    return found


def fill(cluster: Cluster, keys: int) -> list[object]:
    """Writes the keys, lets the cluster come to rest, and returns the flags of a load on those keys."""
    load = [*cluster.cluster_client_flags(), "--keys", keys, "--value-size", VALUE_BYTES]
    kvorum_bench(cluster.binary, *load, "--fill", "--seconds", 1)
    time.sleep(5)
    return load


def timed_new_shard(cluster: Cluster) -> float:
    """Adds a fourth shard, and returns the seconds until it has its quarter of the slots."""

    def is_done() -> bool:
        layout = cluster.layout()
        return not layout["moves"] and any(row["shard"] == 4 and row["slots"] == 4096 for row in layout["shards"])

    begin = time.monotonic()
    cluster.ctl("shards", "add")
    wait_until(is_done, "the move to the new shard does not end", seconds=1200, pause=0.1)
    return time.monotonic() - begin
