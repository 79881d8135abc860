"""Offers the default cluster twice the load that it can serve, in about three minutes.

  requests   GET and SET, one at a time on each connection
  pipelines  pipelines of 1,000 SETs; under overload their clients send without waiting for replies

Closed loops with three numbers of clients find a load's best rate. Then four times the most clients offer twice that
rate on a fixed schedule. Each load runs on a new cluster: once with all cores, and once with half a core for each node.
That limit needs the right to make control groups, which root has.

Prints Markdown. Exits with 1 after an election or a client error, if the rate falls below 0.8 of the best, or if a
node's memory is above that of docs/operate/sizing.md and still grows by a quarter in the second half of the overload.
"""

import argparse
import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from background import in_background
from cgroups import limited_group
from host import describe_machine, peak_memory_bytes
from launcher import count, new_parser, positive, progress, save_json
from overload_loads import KEYS, LOADS, VALUE_BYTES, WARM_UP_SECONDS
from processes import BenchError
from resp import fill
from servers import Cluster, documented_memory_bytes, kvorum_up
from summary import megabytes, number, print_header, print_row

NODES = 3
RATE_SHARE_MIN, MEMORY_GROWTH_MAX = 0.8, 1.25


class Result(NamedTuple):
    case: str
    best_rate: float
    overload_rate: float
    # The highest peak of a node before the overload, halfway through it, and at its end.
    peak_memory_bytes: tuple[int, int, int]
    documented_memory_bytes: int
    # These two include the search for the best rate.
    elections: int
    errors: dict[str, int]

    @property
    def misses(self) -> list[str]:
        """The conditions that do not hold."""
        misses = [f"{times:,} client errors: {error}" for error, times in self.errors.items()]
        if self.elections:
            misses.append(f"elections: {self.elections}")
        if self.overload_rate < RATE_SHARE_MIN * self.best_rate:
            misses.append(f"the rate fell to {number(self.overload_rate / self.best_rate)} of the best")
        _, halfway, end = self.peak_memory_bytes
        if end > max(self.documented_memory_bytes, MEMORY_GROWTH_MAX * halfway):
            misses.append(f"memory grew from {megabytes(halfway)} to {megabytes(end)} MB in the second half")
        return misses


def main() -> None:
    options = parse()
    results: list[Result] = []
    try:
        for cores in options.cores * options.rounds:
            for name in options.loads or LOADS:
                results.append(run_case(name, cores, options))
    finally:
        if results:
            print_results(results)
            save_json(options.json, [{**result._asdict(), "misses": result.misses} for result in results])
    if any(result.misses for result in results):
        sys.exit(1)


def run_case(name: str, cores: float | None, options: argparse.Namespace) -> Result:
    case = f"{name}, {f'{cores:g} cores a node' if cores else 'all cores'}"
    progress(f"-- {case}")
    with ExitStack() as stack:
        try:
            groups = [stack.enter_context(limited_group(str(node), cores)) for node in range(NODES)] if cores else []
        except (BenchError, OSError) as error:
            raise BenchError(f"cannot limit the nodes ({error}): run as root, or pass --cores all") from error
        # A node that starts within a limit chooses its threads by it.
        flags = ["--threads", max(1, int(cores))] if cores else []
        cluster = stack.enter_context(
            kvorum_up(options.binary, options.port, options.dir, *flags, nodes=NODES, router=False)
        )
        if options.logs:
            stack.callback(cluster.copy_logs, options.logs / f"{name}-{cores or 'all'}")
        fill(cluster.one_redis_port, range(KEYS), VALUE_BYTES)
        cluster.settle_primaries()
        for node, group in zip(cluster.nodes, groups):
            group.write_text(str(cluster.status(node)["pid"]))
        return measure(case, name, cluster, options)


def measure(case: str, name: str, cluster: Cluster, options: argparse.Namespace) -> Result:
    load, pids = LOADS[name], [cluster.status(node)["pid"] for node in cluster.nodes]
    terms, documented = cluster.terms(), documented_memory_bytes(cluster.groups(1))
    errors: Counter[str] = Counter()

    def peak() -> int:
        return max(map(peak_memory_bytes, pids))

    def serve(clients: int, seconds: int, rate: int | None) -> float:
        served = load.run(cluster, clients, seconds, rate)
        errors.update(served.errors)
        offered = f" of {rate:,}" if rate else ""
        progress(f"{clients:,} clients: {served.rate:,.0f}{offered} requests/s, {sum(served.errors.values()):,} errors")
        return served.rate

    best = max(serve(clients, options.probe_seconds, None) for clients in load.probe_clients)
    if best < 1:
        raise BenchError(f"the cluster served no load; errors: {dict(errors)}")
    before, halfway = peak(), in_background(peak, delay=WARM_UP_SECONDS + options.seconds / 2)
    rate = serve(load.overload_clients, options.seconds, round(2 * best))
    peaks = before, halfway.result(), peak()
    return Result(case, best, rate, peaks, documented, cluster.terms() - terms, dict(errors))


def print_results(results: list[Result]) -> None:
    print(f"{describe_machine()}.\n")
    memory = ("peak memory of a node before, MB", "halfway", "at the end")
    print_header("case", "best, requests/s", "under overload", "share", *memory, "elections", "client errors")
    for result in results:
        rates = map(number, (result.best_rate, result.overload_rate, result.overload_rate / result.best_rate))
        peaks = map(megabytes, result.peak_memory_bytes)
        print_row(result.case, *rates, *peaks, str(result.elections), f"{sum(result.errors.values()):,}")
    misses = [f"- MISSED in {result.case}: {miss}" for result in results for miss in result.misses]
    print("", *misses or ["The cases above met all conditions."], sep="\n", flush=True)


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, rounds=1)
    parser.add_argument("binary", help="the kvorum binary")
    parser.add_argument("loads", nargs="*", metavar="LOAD", help="loads to run (default: all)")
    parser.add_argument("--cores", type=limits, default="all,0.5", help="limits of each node to try (default all,0.5)")
    parser.add_argument("--seconds", type=count, default=20, help="length of an overload (default 20)")
    parser.add_argument("--probe-seconds", type=count, default=5, help="length of a closed loop (default 5)")
    parser.add_argument("--logs", type=Path, metavar="DIR", help="keep the nodes' logs in this directory")
    parser.add_argument("--json", help="write every figure to this file")
    options = parser.parse_intermixed_args()
    for name in options.loads:
        if name not in LOADS:
            parser.error(f"no load {name}: choose from {', '.join(LOADS)}")
    return options


def limits(text: str) -> list[float | None]:
    return [None if part == "all" else positive(part) for part in text.split(",")]
