"""Measures what --threads gains on one node with two shards, and what each kind of thread does, in about three minutes.

Clients use the one-Redis port. The first server is the reference: one thread, or the binary of --old. Prints the rate,
its ratio to the reference, and the microseconds of processor time that a request costs each kind of thread. Needs
redis-benchmark 7 or later, with TLS.
"""

import re
from argparse import Namespace
from contextlib import ExitStack
from statistics import median
from typing import NamedTuple

from alternation import alternate
from everyday_loads import ENCODE_JSON, RANDOM_KEY, RATE_LIMITER, VALUE
from everyday_runs import next_batches
from generators import redis_benchmark
from host import processor_seconds, thread_seconds
from launcher import add_only, add_seconds, counts, duration, new_parser
from servers import PORTS_PER_CLUSTER, Cluster, kvorum_up
from summary import number, print_header, print_row, ratios, with_range

CLIENTS, KEYS = 50, 100_000
KINDS = ("event loop", "I/O", "apply", "other")
SET, GET = ["SET", RANDOM_KEY, VALUE], ["GET", RANDOM_KEY]
COUNT_UP = "local sum = 0 for i = 1, 50000 do sum = sum + i % 7 end return redis.call('INCRBY', KEYS[1], sum)"


class Load(NamedTuple):
    command: list[str]
    pipeline: int = 1
    has_tls: bool = False


LOADS = {
    "GET": Load(GET),
    "SET": Load(SET),
    "GET with TLS": Load(GET, has_tls=True),
    "SET with TLS": Load(SET, has_tls=True),
    "GET, P16": Load(GET, 16),
    "SET, P16": Load(SET, 16),
    "rate limiter script": Load(["EVAL", RATE_LIMITER, "1", f"hits:{RANDOM_KEY}", "60000"]),
    "script that encodes JSON": Load(["EVAL", ENCODE_JSON, "1", RANDOM_KEY]),
    "script with a loop of 50,000": Load(["EVAL", COUNT_UP, "1", f"sum:{RANDOM_KEY}"]),
}


class Run(NamedTuple):
    rate: float
    # For a request, by KINDS.
    processor_us: list[float]


def main() -> None:
    parser = new_parser(__doc__, rounds=5)
    add_seconds(parser, 1.5, duration)
    add_only(parser)
    parser.add_argument("--threads", type=counts, default=[1, 2], help="threads of each server (default 1,2)")
    parser.add_argument("--old", metavar="BINARY", help="also measure this binary, with its defaults")
    parser.add_argument("binary")
    options = parser.parse_args()
    print_header("load", "threads", "requests/s", "ratio", *(f"{kind}, us" for kind in KINDS))
    for title, load in LOADS.items():
        if re.search(options.only, title):
            sides = measure(load, options)
            reference = [run.rate for run in next(iter(sides.values()))]
            for name, runs in sides.items():
                rates = [run.rate for run in runs]
                costs = (f"{median(kind):.1f}" for kind in zip(*(run.processor_us for run in runs), strict=True))
                ratio = "" if rates == reference else with_range(ratios(rates, reference))
                print_row("" if ratio else title, name, number(median(rates)), ratio, *costs)


def measure(load: Load, options: Namespace) -> dict[str, list[Run]]:
    servers = {"old": [options.old]} if options.old else {}
    servers |= {str(threads): [options.binary, f"--threads={threads}"] for threads in options.threads}
    with ExitStack() as stack:
        sides = {}
        for position, (name, (binary, *flags)) in enumerate(servers.items()):
            port, tls = options.port + position * PORTS_PER_CLUSTER, ["--tls"] * load.has_tls
            up = kvorum_up(binary, port, options.dir, *flags, *tls, nodes=1, shards=2, router=False)
            sides[name] = Runner(stack.enter_context(up), load, options.seconds).run
        return alternate(sides, options.rounds)


class Runner:
    """Fills a node's keys, and sizes each run by the rate of the previous one."""

    def __init__(self, cluster: Cluster, load: Load, seconds: float) -> None:
        self._port, self._load, self._seconds = cluster.one_redis_port, load, seconds
        self._flags: list[object] = ["-c", CLIENTS, "-r", KEYS]
        self._flags += ["--tls", "--cacert", cluster.directory / "tls" / "ca.crt"] * load.has_tls
        self._pid = next(pid for pid in cluster.process.pids() if "kvorum-log" in thread_seconds(pid))
        redis_benchmark(self._port, *self._flags, "-P", 100, "-n", 3 * KEYS, *SET)
        self._batches = 20
        self.run()
        self.run()

    def run(self) -> Run:
        requests, before = self._batches * CLIENTS * self._load.pipeline, self._spent()
        flags = [*self._flags, "-P", self._load.pipeline, "-n", requests]
        rate = redis_benchmark(self._port, *flags, *self._load.command).rate
        self._batches = next_batches(self._batches, requests / rate, self._seconds)
        return Run(rate, [1e6 * max(0, now - then) / requests for then, now in zip(before, self._spent(), strict=True)])

    def _spent(self) -> list[float]:
        threads = thread_seconds(self._pid)
        known = [threads["main"], threads["kvorum-io"], threads["kvorum-apply"]]
        return [*known, processor_seconds([self._pid]) - sum(known)]
