"""The part of bench/shards that kills a primary again and again, under a writer behind a router."""

import os
import signal
from argparse import Namespace
from functools import partial
from statistics import median

from background import in_background
from generators import kvorum_bench
from launcher import progress
from servers import address, kvorum_up


def failover(options: Namespace) -> object:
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
