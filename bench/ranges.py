"""Measures an ordered database beside a hashed one, in about four minutes.

Two clusters of `kvorum up` have a million keys of 100 bytes each, and 50 clients use their routers in alternated runs.
Prints thousand requests a second and the ratio ordered/hashed: medians, and the quartiles of the ratio. Then one client
asks for ranges of 100 keys. Needs redis-benchmark.
"""

import random
from functools import partial

from alternation import alternate
from generators import Case, redis_benchmark
from launcher import add_seconds, count, duration, new_parser
from processes import require
from resp import fill
from servers import PORTS_PER_CLUSTER, kvorum_up
from summary import pair_cells, print_header, print_row

# The rate by which --seconds becomes a number of requests.
EXPECTED_RATE = 25_000


def main() -> None:
    parser = new_parser(__doc__, rounds=9)
    add_seconds(parser, 2, duration)
    parser.add_argument("binary")
    parser.add_argument("--keys", type=count, default=1_000_000, help="distinct keys")
    options = parser.parse_args()
    require("redis-benchmark")
    keys, requests = options.keys, int(options.seconds * EXPECTED_RATE)
    with (
        kvorum_up(options.binary, options.port, options.dir) as hashed,
        kvorum_up(options.binary, options.port + PORTS_PER_CLUSTER, options.dir, "--keys", "ordered") as ordered,
    ):
        ports = {"hashed": hashed.router_port, "ordered": ordered.router_port}
        for port in ports.values():
            fill(port, random.Random(1).sample(range(keys), keys))
        # Busy ranges split and spread first.
        Case("GET", 50).redis_rate(ordered.router_port, keys * 3 // 5, keys)
        print_header("load", *ports, "ratio")
        for case in (Case("SET", 50), Case("GET", 50)):
            sides = {name: partial(case.redis_rate, port, requests, keys) for name, port in ports.items()}
            print_row(case.title, *pair_cells(*alternate(sides, options.rounds).values()))
        print()
        measure_ranges(ordered.router_port, keys)
        print("\n" + ordered.ctl("ranges", "list"), end="")


def measure_ranges(port: int, keys: int) -> None:
    print_header("KVORUM.RANGE of 100 keys", "median", "p99")
    for modifiers in ("", "WITHVALUES", "WITHVALUES REV"):
        bounds = ["", "key:__rand_int__"] if "REV" in modifiers else ["key:__rand_int__", ""]
        command = ["KVORUM.RANGE", *bounds, "LIMIT", 100, *modifiers.split()]
        timing = redis_benchmark(port, "-r", keys, "-c", 1, "-n", 3000, *command)
        print_row(modifiers or "keys alone", f"{timing.p50_ms:.2f} ms", f"{timing.p99_ms:.2f} ms")
