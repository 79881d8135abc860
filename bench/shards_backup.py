"""The part of bench/shards that measures backups and a restore, beside the RDB file of redis-server."""

import json
import time
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from statistics import median

from background import in_background, load_during, p99_by_second
from generators import kvorum_bench
from processes import require, run, temporary_directory
from resp import call
from servers import Cluster, address, kvorum_up, redis_server

PHASE_SECONDS = 9


def backup(options: Namespace) -> object:
    require("redis-server", "redis-cli")
    keys, found = options.keys or 10_000_000, {}

    def note(name: str, figures: object) -> None:
        found[name] = figures
        print(f"{name}: {json.dumps(figures)}", flush=True)

    with temporary_directory(options.dir) as folder:
        with kvorum_up(options.kvorum, options.port, options.dir) as cluster:
            load = [*cluster.cluster_client_flags(), "--keys", keys]
            kvorum_bench(options.kvorum, *load, "--fill", "--seconds", 1)
            time.sleep(20)
            note("idle", back_up(cluster, folder / "idle", "--hold", "0"))
            half = int(kvorum_bench(options.kvorum, *load, "--seconds", 5)["requests_per_second"] / 2)
            load += ["--rate", half]
            note("no backup", {"rate": half, **beside(cluster, load, do_nothing)})
            note("full", beside(cluster, load, lambda: back_up(cluster, folder / "busy")))
            note("differences", beside(cluster, load, lambda: back_up(cluster, folder / "busy", "--hold", "0")))
        with kvorum_up(options.kvorum, options.port, options.dir) as cluster:
            note("restore", {"seconds": timed(lambda: cluster.ctl("restore", "--from", folder / "idle"))[0]})
        note("redis", redis_dump_and_load(options, folder, keys))
    return found


def timed(work: Callable[[], str]) -> tuple[float, str]:
    begin = time.monotonic()
    output = work()
    return round(time.monotonic() - begin, 1), output


def beside(cluster: Cluster, load: list[object], work: Callable[[], dict[str, object]]) -> dict[str, object]:
    """The figures of some work, and the latency of a load meanwhile."""
    working = in_background(work)
    runs = load_during(working, cluster.binary, *load, "--seconds", 5)
    p99 = [ms for result in runs for ms in p99_by_second(result)]
    errors = [error for result in runs for error in result["errors"]]
    return {**working.result(), "p99_ms_median": median(p99), "p99_ms_worst": max(p99), "errors": errors}


def back_up(cluster: Cluster, target: Path, *flags: str) -> dict[str, object]:
    seconds, output = timed(lambda: cluster.ctl("backup", "--json", "--to", target, *flags))
    return {"seconds": seconds, **{key: json.loads(output)[key] for key in ("keys_written", "bytes")}}


def do_nothing() -> dict[str, object]:
    time.sleep(PHASE_SECONDS)
    return {}


def redis_dump_and_load(options: Namespace, folder: Path, keys: int) -> dict[str, object]:
    """The same keys in a redis-server: `redis-cli --rdb`, and its own start from that file."""
    port, dump = options.port, folder / "dump.rdb"
    with redis_server(port, options.dir, ["--repl-diskless-sync-delay", 0]):
        kvorum_bench(options.kvorum, "--address", address(port), "--keys", keys, "--fill", "--seconds", 1)
        seconds, _ = timed(lambda: run("redis-cli", "-p", port, "--rdb", dump))
    begin = time.monotonic()
    with redis_server(port, options.dir, ["--dir", folder]):
        found = {"load_seconds": round(time.monotonic() - begin, 1), "keys": int(call(port, "DBSIZE"))}
    return {**found, "rdb_seconds": seconds, "bytes": dump.stat().st_size}
