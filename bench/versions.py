"""Compares two kvorum binaries in short alternated runs of SET and GET, in three ways:

  direct  at the primary of one shard
  router  through the router of three shards
  node    the new binary's one-Redis port beside the old binary's router

Prints thousand requests a second and the ratio new/old: medians, and the quartiles of the ratio. Needs redis-benchmark.
"""

import argparse
import re
from functools import partial

from alternation import alternate
from generators import CASES_C50, CASES_C500
from launcher import add_only, count, new_parser
from processes import require
from resp import fill
from servers import PORTS_PER_CLUSTER, kvorum_up
from summary import pair_cells, print_header, print_row

WAYS = ("direct", "router", "node")
KEYS = 100_000
REQUESTS = dict(zip(CASES_C50 + CASES_C500, (20_000, 40_000, 120_000, 300_000, 30_000, 30_000), strict=True))


def main() -> None:
    parser = new_parser(__doc__, rounds=9)
    add_only(parser)
    parser.add_argument("old")
    parser.add_argument("new")
    parser.add_argument("round_count", nargs="?", type=count, metavar="ROUNDS", help="the same as --rounds")
    parser.add_argument("ways", nargs="*", metavar="WAY", help="ways to measure (default: all)")
    options = parser.parse_args()
    if not set(options.ways) <= set(WAYS):
        parser.error(f"choose ways from {', '.join(WAYS)}")
    require("redis-benchmark")
    print_header("load", "old", "new", "ratio")
    for way in options.ways or WAYS:
        measure(way, options)


def measure(way: str, options: argparse.Namespace) -> None:
    shards = 1 if way == "direct" else 3
    with (
        kvorum_up(options.old, options.port, options.dir, shards=shards) as old,
        kvorum_up(options.new, options.port + PORTS_PER_CLUSTER, options.dir, shards=shards) as new,
    ):
        for cluster in (old, new):
            fill(cluster.router_port, range(KEYS))
        if way == "direct":
            ports = {"old": old.primary_port(1), "new": new.primary_port(1)}
        else:
            ports = {"old": old.router_port, "new": new.router_port if way == "router" else new.one_redis_port}
        for case, requests in REQUESTS.items():
            title = f"{way} {case.command} c{case.clients} P{case.pipeline}"
            if re.search(options.only, title):
                sides = {name: partial(case.redis_rate, port, requests, KEYS) for name, port in ports.items()}
                print_row(title, *pair_cells(*alternate(sides, options.round_count or options.rounds).values()))
