"""Checks that a cluster with gigabytes of data heals and grows while a client keeps writing.

  freeze   a follower gets SIGSTOP for 25 s; it must catch up without a snapshot
  restart  each node restarts as soon as `ctl nodes can-stop` allows it; none may need a snapshot
  replace  a node dies and an empty one takes its place; it may receive 1.5 times the data, plus the writes meanwhile
  add      a fourth node joins and gets its share

Without names all run; the first three share one cluster. Every scenario must heal in time, with equal hashes, without a
client error, and within the memory of docs/operate/sizing.md. The writer must reach half of its rate, since a shard
may slow it by no more. Prints Markdown, and exits with 1 if a condition is missed.

The default sizes need a release build, about 16 GB of memory and 40 GB of disk.
"""

import argparse
import shlex
import sys
from pathlib import Path

from heal_nodes import started_nodes
from heal_report import Result, print_results
from heal_scenarios import SCENARIOS, run_scenario, wait_until_healthy
from heal_writer import Dataset, fill
from host import describe_machine
from launcher import count, duration, new_parser, positive, progress, save_json


def main() -> None:
    options = parse()
    names = options.scenarios or list(SCENARIOS)
    results: list[Result] = []
    try:
        for _ in range(options.rounds):
            if on_three_nodes := [name for name in names if name != "add"]:
                run_cluster(options, on_three_nodes, options.megabytes, options.shards, results)
            if "add" in names:
                run_cluster(options, ["add"], options.add_megabytes, options.add_shards, results)
    finally:
        if results:
            print(f"{describe_machine()}.\nWrites: {options.rate:g} MB/s in values of {options.value_bytes:,} bytes.\n")
            print_results(results)
            save_json(options.json, [result.as_json() for result in results])
    if any(result.misses for result in results):
        sys.exit(1)


def run_cluster(
    options: argparse.Namespace, names: list[str], megabytes: int, shards: str, results: list[Result]
) -> None:
    """Fills a new cluster, and appends each scenario's result at once, so that a later failure does not lose it."""
    dataset = Dataset(max(1, megabytes * 1_000_000 // options.value_bytes), options.value_bytes)
    progress(f"-- a cluster of three nodes with {megabytes:,} MB, shards: {shards}")
    with started_nodes(options, shards) as cluster:
        wait_until_healthy(cluster, options.timeout)
        fill(cluster.nodes[0].one_redis_port, dataset)
        for name in names:
            wait_until_healthy(cluster, options.timeout)
            progress(f"-- {name}")
            results.append(run_scenario(name, cluster, dataset, options))
            progress(f"{name}: {'; '.join(results[-1].misses) or 'all conditions hold'}")


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, rounds=1)
    parser.add_argument("binary", help="the kvorum binary")
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help="scenarios to run (default: all)")
    parser.add_argument("--megabytes", type=count, default=3000, help="data of each node (default 3000)")
    parser.add_argument("--add-megabytes", type=count, default=2000, help="the same before add (default 2000)")
    parser.add_argument("--shards", default="1", help="a number, or auto (default 1: the largest replicas)")
    parser.add_argument("--add-shards", default="3", help="shards for add (default 3)")
    parser.add_argument("--value-bytes", type=count, default=10_000, help="size of a value (default 10000)")
    parser.add_argument("--rate", type=positive, default=20, help="megabytes of writes a second (default 20)")
    parser.add_argument("--clients", type=count, default=100, help="most connections of the writer (default 100)")
    parser.add_argument("--freeze-seconds", type=duration, default=25, help="length of the freeze (default 25)")
    parser.add_argument("--timeout", type=duration, default=300, help="seconds that healing may take (default 300)")
    parser.add_argument(
        "--node-flags", type=shlex.split, default=[], metavar="FLAGS", help="such as --node-flags='--threads 1'"
    )
    parser.add_argument("--logs", type=Path, metavar="DIR", help="keep the nodes' logs in this directory")
    parser.add_argument("--json", help="write every figure to this file")
    options = parser.parse_intermixed_args()
    for name in options.scenarios:
        if name not in SCENARIOS:
            parser.error(f"no scenario {name}: choose from {', '.join(SCENARIOS)}")
    if options.add_shards in ("1", "auto"):
        parser.error("a single shard leaves nothing for a fourth node: give --add-shards a higher number")
    return options
