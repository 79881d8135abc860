"""Compares SET and GET at the cluster port of one shard's primary with redis-server (`appendfsync always`).

This is kvorum's shortest path; bench/everyday measures the default cluster. Prints medians, spreads and ratios of
alternated rounds. In a virtual machine, a round is repeated if the host took more than 3 % of the processors' time.
After three times as many rounds as were asked for, the quietest ones count.

With etcd and wrk installed, three etcd nodes are measured too, by their HTTP interface, which has no pipelines.
Needs redis-server and redis-benchmark.
"""

import argparse
import itertools
import random
import re
import shutil
from contextlib import ExitStack
from dataclasses import asdict
from functools import partial

from alternation import Round, by_side, quietest, run_rounds
from etcd import Etcd, etcd_cluster
from generators import CASES_C50, CASES_C500, Case
from launcher import (
    add_only,
    add_seconds,
    count,
    counts,
    duration,
    new_parser,
    progress,
    release_build,
    save_json,
)
from processes import BenchError, require
from resp import call, fill, key
from servers import PORTS_PER_CLUSTER, kvorum_up, redis_server
from summary import print_header, print_row, ratios, with_range

REDIS = "redis"
REQUESTS_MIN = 40_000


def main() -> None:
    options = parse()
    require("redis-server", "redis-benchmark")
    with ExitStack() as stack:
        ports, etcd = start(stack, options)
        for name, port in ports.items():
            progress(f"filling {name} with {options.keys} keys")
            fill(port, range(options.keys), options.value)
        cases = [case for case in CASES_C50 + CASES_C500 if re.search(options.only, case.title)]
        found = {case.title: measure(case, ports, etcd, options) for case in cases}
        for name, port in ports.items():
            sample = random.choices(range(options.keys), k=500)
            if any(len(call(port, "GET", key(number))) != options.value for number in sample):
                raise BenchError(f"{name} has a value of the wrong length")
    rates: dict[str, dict[str, list[float]]] = {}
    for title, rounds in found.items():
        for name, figures in by_side(quietest(rounds, options.rounds)).items():
            rates.setdefault(name, {})[title] = figures
    report(list(found), rates, options)
    all_rounds = {title: [asdict(one) for one in rounds] for title, rounds in found.items()}
    save_json(options.json, {"options": vars(options), "requests_per_second": rates, "rounds": all_rounds})


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, rounds=5)
    add_seconds(parser, 4, duration)
    add_only(parser)
    parser.add_argument("--keys", type=count, default=1_000_000, help="distinct keys")
    parser.add_argument("--value", type=count, default=100, help="bytes of a value")
    parser.add_argument("--nodes", type=counts, default=[1, 3], help="sizes of the kvorum clusters (default 1,3)")
    parser.add_argument("--kvorum", help="the kvorum binary (default: builds target/release)")
    parser.add_argument("--old", help="another kvorum binary, of which three nodes are measured too")
    parser.add_argument("--json", help="write every figure to this file")
    parser.add_argument("--no-etcd", dest="etcd", action="store_false", help="leave etcd out")
    return parser.parse_args()


def start(stack: ExitStack, options: argparse.Namespace) -> tuple[dict[str, int], Etcd | None]:
    """Returns the port of each server that speaks the Redis protocol, and etcd if it takes part."""
    kvorum = options.kvorum or release_build()
    clusters = {f"kvorum, {nodes} node{'s' if nodes > 1 else ''}": (kvorum, nodes) for nodes in options.nodes}
    if options.old:
        clusters["old kvorum, 3 nodes"] = options.old, 3
    ports = {REDIS: stack.enter_context(redis_server(options.port, options.dir)).port}
    bases = itertools.count(options.port, PORTS_PER_CLUSTER)
    for name, (binary, nodes) in clusters.items():
        up = kvorum_up(binary, next(bases), options.dir, "--replicas", nodes, nodes=nodes, shards=1, router=False)
        cluster = stack.enter_context(up)
        ports[name] = cluster.primary_port(1)
    if options.etcd and shutil.which("etcd") and shutil.which("wrk"):
        return ports, stack.enter_context(etcd_cluster(next(bases), options.dir))
    return ports, None


def measure(case: Case, ports: dict[str, int], etcd: Etcd | None, options: argparse.Namespace) -> list[Round[float]]:
    rate = partial(case.redis_rate, keys=options.keys, value_bytes=options.value)
    # A short run tells how many requests take about the wanted time on Redis.
    requests = max(REQUESTS_MIN, int(rate(ports[REDIS], REQUESTS_MIN) * options.seconds))
    sides = {name: partial(rate, port, requests) for name, port in ports.items()}
    if etcd and case.pipeline == 1:
        sides["etcd, 3 nodes"] = partial(etcd.rate, case, options.seconds, options.keys, options.value)
    rounds = run_rounds(sides, options.rounds, retries=2 * options.rounds)
    stolen = quietest(rounds, options.rounds)[-1].stolen
    progress(f"{case.title}: {options.rounds} of {len(rounds)} rounds count; the host took up to {stolen:.0%} in them")
    return rounds


def report(titles: list[str], rates: dict[str, dict[str, list[float]]], options: argparse.Namespace) -> None:
    print(f"Medians of {options.rounds} alternated rounds, thousand requests/s (lowest-highest).")
    print(f"{options.keys} keys, values of {options.value} bytes.\n")
    print_header("", *titles)
    for name, row in rates.items():
        cells = {title: with_range([rate / 1000 for rate in row[title]]) for title in row}
        print_row(name, *(cells.get(title, "-") for title in titles))
    for name, row in rates.items():
        if name != REDIS:
            cells = {title: with_range(ratios(row[title], rates[REDIS][title])) for title in row}
            print_row(f"{name}, ratio", *(cells.get(title, "-") for title in titles))
