"""Compares two binaries of kvorum with each other: what a change costs or gains.

Starts a cluster of one shard with each, and sends SET and GET in alternated rounds. Prints the ratio NEW / OLD of the
rate and of the nodes' processor time per request: the median, and its 95 % confidence interval by the sign test.
A change inside the interval is not seen. It needs six rounds, and more make it narrower.

    bench/pairs /tmp/kvorum-before target/release/kvorum --rounds 15
"""

import argparse
from contextlib import ExitStack
from functools import partial
from statistics import median
from typing import NamedTuple

from alternation import alternate
from generators import CASES_C50, Case, kvorum_bench
from host import processor_seconds
from launcher import add_seconds, count, new_parser
from servers import PORTS_PER_CLUSTER, Cluster, kvorum_up
from summary import median_interval, number, print_header, print_row, ratios


class Run(NamedTuple):
    rate: float
    processor_seconds_per_request: float


def main() -> None:
    options = parse()
    with ExitStack() as stack:
        clusters = {}
        for position, (name, binary) in enumerate([("old", options.old), ("new", options.new)]):
            port = options.port + position * PORTS_PER_CLUSTER
            up = kvorum_up(binary, port, options.dir, nodes=options.nodes, shards=1, router=False)
            clusters[name] = cluster = stack.enter_context(up)
            kvorum_bench(options.old, *cluster.cluster_client_flags(), "--keys", options.keys, "--fill", "--seconds", 1)
        print_header("", "old, requests/s", "new, requests/s", "rate, new / old", "processor time, new / old")
        all_old, all_new = [], []
        for case in CASES_C50:
            sides = {name: partial(measure, cluster, case, options) for name, cluster in clusters.items()}
            old, new = alternate(sides, options.rounds).values()
            rates = (number(median(run.rate for run in runs)) for runs in (old, new))
            print_row(case.title, *rates, *ratio_cells(old, new))
            all_old += old
            all_new += new
        print_row("all cases", "", "", *ratio_cells(all_old, all_new))


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, rounds=11, port=18000)
    add_seconds(parser, 3, count)
    parser.add_argument("old")
    parser.add_argument("new")
    parser.add_argument("--nodes", type=count, default=1, help="nodes of each cluster (default 1)")
    parser.add_argument("--keys", type=count, default=100_000, help="distinct keys")
    return parser.parse_args()


def measure(cluster: Cluster, case: Case, options: argparse.Namespace) -> Run:
    flags = [*cluster.cluster_client_flags(), "--keys", options.keys, "--seconds", options.seconds]
    pids = cluster.process.pids()
    before = processor_seconds(pids)
    # The old binary generates the load for both, so that only the servers differ.
    rate = case.kvorum_rate(options.old, *flags)
    return Run(rate, (processor_seconds(pids) - before) / (rate * options.seconds))


def ratio_cells(old: list[Run], new: list[Run]) -> list[str]:
    """A cell for each field of `Run`."""
    cells = []
    for before, after in zip(zip(*old), zip(*new)):
        changes = ratios(after, before)
        interval = median_interval(changes)
        cells.append(f"{median(changes):.3f}" + (f" ({interval[0]:.3f}-{interval[1]:.3f})" if interval else ""))
    return cells
