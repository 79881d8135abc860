"""Measures requests over shards beside those in one slot, and beside a released binary, in about two minutes.

50 clients use the router of `kvorum up` in alternated runs. Prints thousand transactions a second and the ratio
second/first: medians, and the quartiles of the ratio. The last column is the largest share of a core that the load
generator used. Needs cc.
"""

import re
from functools import partial
from pathlib import Path
from typing import NamedTuple

from alternation import alternate
from launcher import add_only, new_parser
from processes import require, run, temporary_directory
from resp import Client, encode
from servers import PORTS_PER_CLUSTER, Cluster, kvorum_up
from summary import pair_cells, print_header, print_row

# As in rounds.c, which draws the hash tags {A}, {B} and {C} from different shards.
TAGS = 30_000
SCRIPT = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])"


class Request(NamedTuple):
    arguments: list[str]
    reply_lines: int


def multi(first: str, second: str) -> Request:
    return Request(["MULTI", ",", "INCR", first, ",", "INCR", second, ",", "EXEC"], 6)


def script(first: str, second: str) -> Request:
    return Request(["EVAL", SCRIPT, "2", first, second], 1)


SLOT_AND_SHARDS = {
    "MULTI, many keys": (multi("{A}x", "{A}y"), multi("{A}x", "{B}y")),
    "MULTI, two hot counters": (multi("{a}x", "{a}y"), multi("{a}x", "{b}y")),
    "EVAL, many keys": (script("{A}x", "{A}y"), script("{A}x", "{B}y")),
}
BESIDE_RELEASED = {
    "MULTI in one slot": multi("{A}x", "{A}y"),
    "EVAL in one slot": script("{A}x", "{A}y"),
    "MGET over three shards": Request(["MGET", "{A}x", "{B}y", "{C}z"], 7),
    "MSET over three shards": Request(["MSET", "{A}x", "1", "{B}y", "1", "{C}z", "1"], 1),
}


def main() -> None:
    parser = new_parser(__doc__, rounds=7)
    add_only(parser)
    parser.add_argument("binary")
    parser.add_argument("released", nargs="?")
    options = parser.parse_args()
    require("cc")
    with temporary_directory(options.dir) as directory, kvorum_up(options.binary, options.port, options.dir) as new:
        generator = directory / "rounds"
        run("cc", "-O2", "-o", generator, Path(__file__).with_name("rounds.c"))

        def compare(title: str, first: tuple[Cluster, Request], second: tuple[Cluster, Request]) -> None:
            if re.search(options.only, title):
                sides = {"first": partial(send, generator, *first), "second": partial(send, generator, *second)}
                figures = alternate(sides, options.rounds).values()
                busiest = max(cores for runs in figures for _, cores in runs)
                print_row(title, *pair_cells(*([rate for rate, _ in runs] for runs in figures)), f"{busiest:.2f}")

        write_counters(new)
        # The two hot counters are to stay in two shards.
        new.ctl("together", "off")
        print_header("load: first, second", "first", "second", "ratio", "generator")
        for title, (in_slot, over_shards) in SLOT_AND_SHARDS.items():
            compare(f"{title}: one slot, two shards", (new, in_slot), (new, over_shards))
        if options.released:
            with kvorum_up(options.released, options.port + PORTS_PER_CLUSTER, options.dir) as old:
                write_counters(old)
                for title, request in BESIDE_RELEASED.items():
                    compare(f"{title}: released, new", (old, request), (new, request))


def write_counters(cluster: Cluster) -> None:
    tags = (f"{{{number:05}}}" for number in range(TAGS))
    with Client(cluster.router_port) as client:
        client.pipe(encode("MSET", f"{tag}x", 1, f"{tag}y", 1, f"{tag}z", 1) for tag in tags)


def send(generator: Path, cluster: Cluster, request: Request) -> tuple[float, float]:
    """Sends a request for one second. Returns the rate, and the share of a core that the generator used."""
    thousands, cores = run(generator, cluster.router_port, 1, request.reply_lines, *request.arguments).split()
    return 1000 * float(thousands), float(cores)
