"""The parts of bench/shards that measure how long a failover and a restart keep clients waiting."""

import json
import os
import signal
import time
from argparse import Namespace
from functools import partial
from statistics import median

from background import in_background
from generators import kvorum_bench
from host import peak_memory_bytes
from launcher import progress
from resp import call
from servers import address, kvorum_up

# The nodes get this long to finish the work that the writes left.
REST_SECONDS = 10


def failover(options: Namespace) -> object:
    """Kills a primary again and again, under a writer behind a router."""
    pauses = []
    with kvorum_up(options.kvorum, options.port, options.dir, "--supervise") as cluster:
        load = ["--address", address(cluster.router_port), "--slots", "0-5000", "--reads", 0, "--clients", 1]
        for number in range(1, options.kills + 1):
            pid = cluster.status(cluster.primary(1))["pid"]
            killing = in_background(partial(os.kill, pid, signal.SIGKILL), delay=1)
            result = kvorum_bench(options.kvorum, *load, "--seconds", 4, allow_errors=True)
            killing.result()
            pauses.append(result["longest_time_without_a_write_ms"])
            progress(f"kill {number}: {pauses[-1]:.0f} ms {result['errors']}")
            cluster.wait_for_all_nodes()
    pauses.sort()
    print(
        f"{len(pauses)} kills: longest time without an acknowledged write: median {median(pauses):.0f} ms, "
        f"90 % under {pauses[int(len(pauses) * 0.9)]:.0f} ms, longest {pauses[-1]:.0f} ms"
    )
    return pauses


def restart(options: Namespace) -> object:
    """All nodes at once: until the cluster is ready and has counted its keys, and until all replicas are loaded."""
    with kvorum_up(options.kvorum, options.port, options.dir) as cluster:
        load = ["--address", address(cluster.router_port), "--keys", options.keys or 7_500_000]
        kvorum_bench(options.kvorum, *load, "--fill", "--seconds", 1)
        time.sleep(REST_SECONDS)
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
    found = {
        "keys": keys,
        "seconds": round(seconds, 1),
        "all_loaded_seconds": round(loaded, 1),
        "peak_memory_per_state": round(peak / state, 2),
    }
    print(f"restart: {json.dumps(found)}", flush=True)
    return found
