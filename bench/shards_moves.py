"""The parts of bench/shards that move slots between shards."""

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
LOG_BYTES = "kvorum_log_written_bytes_total"
SIDES = ("reads", "writes")


def wait_until_moved(cluster: Cluster, shard: int, slots: int, pause: float = 0.05) -> None:
    def is_done() -> bool:
        layout = cluster.layout()
        return not layout["moves"] and any(row["shard"] == shard and row["slots"] == slots for row in layout["shards"])

    wait_until(is_done, f"the move to shard {shard} does not end", seconds=1200, pause=pause)


def timed_move(cluster: Cluster, slots: str, shard: int, slots_after: int) -> float:
    cluster.ctl("shards", "move", slots, shard)
    begin = time.monotonic()
    wait_until_moved(cluster, shard, slots_after)
    return time.monotonic() - begin


def move(options: Namespace) -> object:
    keys = 2 * (options.megabytes or 1000) * 1_000_000 // VALUE_BYTES
    with kvorum_up(options.kvorum, options.port, options.dir, shards=2) as cluster:
        load = [*cluster.cluster_client_flags(), "--keys", keys, "--value-size", VALUE_BYTES]
        sets = kvorum_bench(options.kvorum, *load, "--fill", "--reads", 0, "--pipeline", 16, "--seconds", 10)
        moved = sum(group["logical_bytes"] for group in cluster.groups(1) if group["group"] == 2)
        time.sleep(5)
        logged_before = cluster.metric(LOG_BYTES)
        alone = timed_move(cluster, "8192-16383", 1, slots_after=16384)
        logged = cluster.metric(LOG_BYTES) - logged_before
        half = int(kvorum_bench(options.kvorum, *load, "--seconds", 10)["requests_per_second"] / 2)
        load += ["--rate", half, "--seconds", 15]
        quiet = kvorum_bench(options.kvorum, *load)
        moving = in_background(lambda: timed_move(cluster, "8192-16383", 2, slots_after=8192), delay=2)
        runs = load_during(moving, options.kvorum, *load)
    found = {
        "set_mb_per_second": sets["writes"]["per_second"] * VALUE_BYTES / 1e6,
        "alone": {
            "bytes": moved,
            "seconds": alone,
            "mb_per_second": moved / alone / 1e6,
            "log_bytes_per_byte": logged / moved,
        },
        "rate": half,
        "under_load": {
            "seconds": moving.result(),
            "mb_per_second": moved / moving.result() / 1e6,
            "before": {side: {key: quiet[side][key] for key in ("p50_ms", "p99_ms", "max_ms")} for side in SIDES},
            "during": {
                side: {key: max(run[side][key] for run in runs) for key in ("p99_ms", "max_ms")} for side in SIDES
            },
            "errors": [run["errors"] for run in runs],
            "longest_time_without_a_write_ms": max(run["longest_time_without_a_write_ms"] for run in runs),
        },
    }
    print(json.dumps(found, indent=1))
    return found


def grow(options: Namespace) -> object:
    """Each measurement has a cluster of its own, so that both new shards get the same slots from the same state."""
    keys = 4 * (options.megabytes or 250) * 1_000_000 // VALUE_BYTES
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
    begin = time.monotonic()
    cluster.ctl("shards", "add")
    wait_until_moved(cluster, 4, 4096, pause=0.1)
    return time.monotonic() - begin


def saturate(options: Namespace) -> object:
    with kvorum_up(options.kvorum, options.port, options.dir, shards=2) as cluster:
        load = [*cluster.cluster_client_flags(), "--slots", "0-999", "--reads", 0, "--keys", 1_000_000, "--pipeline", 4]
        kvorum_bench(options.kvorum, *load, "--fill", "--seconds", 1)
        quiet = kvorum_bench(options.kvorum, *load, "--seconds", 5)
        moving = in_background(lambda: timed_move(cluster, "0-999", 2, slots_after=8192 + 1000), delay=2)
        runs = load_during(moving, options.kvorum, *load, "--seconds", 10)
    found = {
        "writes_per_second_before": quiet["writes"]["per_second"],
        "writes_per_second_during": min(run["writes"]["per_second"] for run in runs),
        "seconds": moving.result(),
        "p99_ms_before": quiet["writes"]["p99_ms"],
        "p99_ms": max(run["writes"]["p99_ms"] for run in runs),
        "max_ms": max(run["writes"]["max_ms"] for run in runs),
        "longest_time_without_a_write_ms": max(run["longest_time_without_a_write_ms"] for run in runs),
        "redirects": sum(run["redirects"] for run in runs),
        "errors": [run["errors"] for run in runs],
    }
    print(json.dumps(found, indent=1))
    return found
