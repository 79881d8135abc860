"""The parts of bench/shards with millions of keys under a steady load, and Redis under that load as their control."""

import json
import time
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from statistics import median

from background import in_background, p99_by_second
from generators import kvorum_bench
from host import Watch, peak_memory_bytes
from processes import require, run
from resp import call
from servers import Cluster, address, kvorum_up, redis_server
from shards_moves import wait_until_moved

# The steady load runs this long before the order for a new shard, and this long after it.
LEAD_SECONDS, MOVE_SECONDS = 15, 125


def calm(options: Namespace) -> object:
    require("redis-cli")
    found = {}
    with kvorum_up(options.kvorum, options.port, options.dir) as cluster:
        load = ["--address", address(cluster.router_port), "--keys", options.keys or 7_500_000]
        kvorum_bench(options.kvorum, *load, "--fill", "--seconds", 1)
        steps: dict[str, Callable[[], object]] = {
            "scan": lambda: scan(cluster, options.scans),
            "restart": lambda: restart(cluster),
            "new_shard": lambda: new_shard(cluster, load),
        }
        for name, measure in steps.items():
            found[name] = measure()
            print(f"{name}: {json.dumps(found[name])}", flush=True)
    return found


def scan(cluster: Cluster, scans: int) -> dict[str, object]:
    """redis-cli with its defaults. The first scan makes the shards build their index."""
    seconds, keys = [], None
    for _ in range(scans):
        begin = time.monotonic()
        output = run("redis-cli", "-p", cluster.router_port, "--scan", "--pattern", "key:00000000*")
        seconds.append(round(time.monotonic() - begin, 2))
        keys = len(output.split())
        time.sleep(3)
    return {"keys": keys, "seconds": seconds}


def restart(cluster: Cluster) -> dict[str, object]:
    """All nodes at once: until the cluster is ready and has counted its keys, and until all replicas are loaded."""
    cluster.process.shut_down()
    begin = time.monotonic()
    cluster.process.start_again()
    cluster.wait_until_serving()
    keys = int(call(cluster.router_port, "DBSIZE"))
    seconds = time.monotonic() - begin
    cluster.wait_for_all_nodes()
    loaded = time.monotonic() - begin
    peak = peak_memory_bytes(cluster.status(1)["pid"])
    state = sum(group["logical_bytes"] for group in cluster.groups(1))
    return {
        "keys": keys,
        "seconds": round(seconds, 1),
        "all_loaded_seconds": round(loaded, 1),
        "peak_memory_per_state": round(peak / state, 2),
    }


def new_shard(cluster: Cluster, load: list[object]) -> dict[str, object]:
    def add() -> float:
        begin = time.monotonic()
        cluster.ctl("shards", "add")
        wait_until_moved(cluster, 4, 4096, pause=1)
        return round(time.monotonic() - begin, 1)

    adding = in_background(add, delay=LEAD_SECONDS)
    found = steady_load(cluster.binary, cluster.directory, load)
    return {"move_seconds": adding.result(), **found}


def floor(options: Namespace) -> object:
    """Nothing works in the background here, so a slow second is the machine's."""
    with redis_server(options.port, options.dir) as redis:
        found = steady_load(options.kvorum, redis.directory, ["--address", address(redis.port)])
    print(f"floor: {json.dumps(found)}", flush=True)
    return found


def steady_load(binary: str, directory: Path, load: list[object]) -> dict[str, object]:
    """Each second's p99, and the processor time and disk service that the machine withheld in it."""
    with Watch(directory) as watch:
        result = kvorum_bench(
            binary, *load, "--rate", 8000, "--seconds", LEAD_SECONDS + MOVE_SECONDS, allow_errors=True
        )
    p99 = p99_by_second(result)
    before, during = median(p99[:LEAD_SECONDS]), p99[LEAD_SECONDS:]
    return {
        "errors": result["errors"],
        "p99_ms_before": before,
        "p99_ms_median": median(during),
        "p99_ms_worst": max(during),
        "slow_seconds": [at for at, ms in enumerate(during, LEAD_SECONDS) if ms > max(50, 3 * before)],
        "p99_ms": [round(second) for second in p99],
        "stolen_percent": [second.stolen_percent for second in watch.seconds],
        "disk_stall_ms": [second.disk_stall_ms for second in watch.seconds],
    }
