"""Measures 21 everyday loads and three on large collections, beside redis-server with `appendfsync always`.

It takes up to a quarter of an hour. The servers are the three nodes of `kvorum up`, one node, one Redis, and a Redis
with two replicas that sync too.

Clients use the first node's one-Redis port, by default 7151 in the first cluster. Every load gets new servers.
Prints a Markdown table:

  share      kvorum's rate over that of one Redis: median, lowest and highest round
  of three   the median of its rate over that of the Redis with two replicas
  commits    Raft entries per request
  CPU us     microseconds of processor time per request, in all of the server's processes
  generator  the share of a core that the load generator used with Redis; near 100 % it limits Redis's rate

With --round-trip, a relay delays the bytes between the nodes, and a second table has the latencies. Only one
Redis runs beside them then, without a delay.

Needs redis-server and redis-benchmark, version 7 or later. docs/reference/benchmarks.md describes the method.
"""

import argparse
import os
import tempfile
import time
from contextlib import ExitStack
from dataclasses import asdict
from fnmatch import fnmatchcase
from typing import NamedTuple

from alternation import quietest, run_rounds
from distant import distant_cluster
from everyday_loads import LOADS, Load
from everyday_report import (
    ONE_NODE,
    REDIS,
    THREE_REDIS,
    Result,
    overall,
    print_latencies,
    print_table,
    summarise,
)
from everyday_runs import Runner
from generators import redis_version
from host import describe_machine
from launcher import (
    add_seconds,
    count,
    counts,
    duration,
    new_parser,
    progress,
    save_json,
)
from processes import BenchError, require, run
from resp import call
from servers import (
    PORTS_PER_CLUSTER,
    Cluster,
    Redis,
    describe_build,
    kvorum_up,
    redis_server,
    three_redis,
)
from summary import number

# A load's time limit allows each server this long to start and warm up, and this multiple of its planned runs.
# With the default flags the limits add up to 14 minutes. A load inherits the time that earlier ones left.
SETUP_SECONDS, RUN_SLACK = 3.7, 1.2
# The distance of the first of three Redis from --port.
REDIS_MASTER = 20


class Shape(NamedTuple):
    binary: str
    nodes: int
    shards: int


def main() -> None:
    options = parse()
    setup, clusters = describe_setup(options), name_clusters(options)
    limit = (1 + options.has_rivals + len(clusters)) * (SETUP_SECONDS + RUN_SLACK * options.rounds * options.seconds)
    progress(f"Measuring for up to {limit * len(options.loads):.0f} s")
    begin, results = time.monotonic(), []
    for position, load in enumerate(options.loads, 1):
        try:
            result = measure(load, clusters, options, deadline=begin + position * limit)
        except (BenchError, OSError) as error:
            raise BenchError(f"{load.name}: {error}") from error
        results.append(result)
        rates = ", ".join(f"{name} {number(figures.rate)}/s" for name, figures in result.servers.items())
        progress(f"[{position}/{len(options.loads)}, {time.monotonic() - begin:.0f} s] {load.name}: {rates}")
    print(f"{setup['kvorum']} beside Redis {setup['redis']}, with redis-benchmark {setup['redis_benchmark']}.")
    print(f"{setup['machine']}, {setup['file_system']}.")
    print(f"Rounds: {options.rounds}, with runs of about {options.seconds:g} s. Keys: {options.keys:,}.\n")
    print_table(results, options.rounds)
    if options.round_trip:
        print(f"\nMilliseconds for a request or a pipeline, at a round trip of {options.round_trip:g} ms:\n")
        print_latencies(results)
    totals = {name: asdict(total) for name, total in overall(results).items()}
    save_json(options.json, {"setup": setup, "overall": totals, "loads": [asdict(result) for result in results]})


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, rounds=5, port=7000)
    parser.epilog = "loads:\n" + "\n".join(f"  {load.name:18}{load.title}" for load in LOADS)
    add_seconds(parser, 0.8, duration)
    parser.add_argument("--kvorum", action="append", help="the binary; repeat to compare (default: kvorum on PATH)")
    parser.add_argument("--loads", type=select_loads, default=LOADS, help="such as 'rpush,get-*' (default: all)")
    parser.add_argument("--shards", type=counts, default=[3], help="shards of each cluster, such as 3,1 (default 3)")
    parser.add_argument("--only-clusters", action="store_true", help="leave out the one node and the three Redis")
    parser.add_argument("--keys", type=count, default=100_000, help="distinct random keys (default 100000)")
    parser.add_argument("--pipeline-order", choices=["connection", "key"], help="sets it in every cluster")
    parser.add_argument("--local-reads", type=count, metavar="MS", help="sets it for database 0 of every cluster")
    parser.add_argument("--round-trip", type=duration, metavar="MS", help="between two nodes (default: no delay)")
    parser.add_argument("--json", metavar="FILE", help="also write the figures and every run to this file")
    options = parser.parse_args()
    options.kvorum = options.kvorum or ["kvorum"]
    options.has_rivals = not (options.only_clusters or options.round_trip)
    if options.json and not os.access(os.path.dirname(options.json) or ".", os.W_OK):
        parser.error(f"cannot write {options.json}")
    return options


def select_loads(text: str) -> list[Load]:
    patterns = text.split(",")
    for pattern in patterns:
        if not any(fnmatchcase(load.name, pattern) for load in LOADS):
            raise argparse.ArgumentTypeError(f"no load matches '{pattern}'; --help lists them")
    return [load for load in LOADS if any(fnmatchcase(load.name, pattern) for pattern in patterns)]


def describe_setup(options: argparse.Namespace) -> dict[str, object]:
    require(*options.kvorum, "redis-server", "redis-benchmark")
    file_system = run("df", "-PT", options.dir or tempfile.gettempdir()).splitlines()[-1].split()[1]
    if file_system == "tmpfs":
        progress("warning: the data is in memory, where a sync costs nothing; name a disk with --dir")
    return {
        "kvorum": " and ".join(describe_build(binary) for binary in options.kvorum),
        "redis": redis_version("redis-server"),
        "redis_benchmark": redis_version("redis-benchmark"),
        "machine": describe_machine(),
        "file_system": file_system,
        "rounds": options.rounds,
        "seconds": options.seconds,
        "keys": options.keys,
        "round_trip_ms": options.round_trip,
        "local_reads_ms": options.local_reads,
    }


def name_clusters(options: argparse.Namespace) -> dict[str, Shape]:
    """Each cluster by its name in the table."""
    sizes = {"1 shard" if shards == 1 else f"{shards} shards": (3, shards) for shards in options.shards}
    sizes |= {ONE_NODE: (1, 1)} if options.has_rivals else {}
    return {
        f"{name} (binary {position})" if len(options.kvorum) > 1 else name: Shape(binary, *size)
        for name, size in sizes.items()
        for position, binary in enumerate(options.kvorum, 1)
    }


def measure(load: Load, clusters: dict[str, Shape], options: argparse.Namespace, deadline: float) -> Result:
    """Measures a load on new servers, which have no keys, bundles of slots or log from an earlier load."""
    with ExitStack() as stack:
        servers: dict[str, Cluster | Redis] = {REDIS: stack.enter_context(redis_server(options.port, options.dir))}
        if options.has_rivals:
            servers[THREE_REDIS] = stack.enter_context(three_redis(options.port + REDIS_MASTER, options.dir))
        for position, (name, (binary, nodes, shards)) in enumerate(clusters.items()):
            port = options.port + position * PORTS_PER_CLUSTER
            servers[name] = cluster = stack.enter_context(
                distant_cluster(binary, port, options.dir, shards, options.round_trip)
                if options.round_trip
                else kvorum_up(binary, port, options.dir, nodes=nodes, shards=shards)
            )
            cluster.settle_primaries()
            if options.pipeline_order:
                call(cluster.one_redis_port, "CONFIG", "SET", "pipeline-order", options.pipeline_order)
            if options.local_reads:
                call(cluster.one_redis_port, "CONFIG", "SET", "local-reads", f"0={options.local_reads}")
        runners = {name: Runner(server, load, options.keys, options.seconds) for name, server in servers.items()}
        for runner in runners.values():
            runner.warm_up()
        sides = {name: runner.measure for name, runner in runners.items()}
        rounds = run_rounds(sides, options.rounds, retries=options.rounds // 2, deadline=deadline)
    return Result(load.name, load.title, summarise(quietest(rounds, options.rounds)), rounds)
