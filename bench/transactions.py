"""Measures requests over shards beside those in one slot, in about a minute.

50 clients use the router of `kvorum up` in alternated runs. Prints thousand transactions a second and the ratio
two shards/one slot: medians, and the quartiles of the ratio. The last column is the largest share of a core that the
load generator used. Needs cc.
"""

import re
from functools import partial
from pathlib import Path
from typing import NamedTuple

from alternation import alternate
from launcher import add_only, new_parser
from processes import require, run, temporary_directory
from resp import Client, encode
from servers import Cluster, kvorum_up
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


def main() -> None:
    parser = new_parser(__doc__, rounds=7)
    add_only(parser)
    parser.add_argument("binary")
    options = parser.parse_args()
    require("cc")
    with temporary_directory(options.dir) as directory, kvorum_up(options.binary, options.port, options.dir) as cluster:
        generator = directory / "rounds"
        run("cc", "-O2", "-o", generator, Path(__file__).with_name("rounds.c"))
        write_counters(cluster)
        # The two hot counters are to stay in two shards.
        cluster.ctl("together", "off")
        sender = partial(send, generator, cluster)
        print_header("load", "one slot", "two shards", "ratio", "generator")
        for title, (in_slot, over_shards) in SLOT_AND_SHARDS.items():
            if re.search(options.only, title):
                sides = {"one slot": partial(sender, in_slot), "two shards": partial(sender, over_shards)}
                figures = alternate(sides, options.rounds).values()
                busiest = max(cores for runs in figures for _, cores in runs)
                print_row(title, *pair_cells(*([rate for rate, _ in runs] for runs in figures)), f"{busiest:.2f}")


def write_counters(cluster: Cluster) -> None:
    tags = (f"{{{number:05}}}" for number in range(TAGS))
    with Client(cluster.router_port) as client:
        client.pipe(encode("MSET", f"{tag}x", 1, f"{tag}y", 1, f"{tag}z", 1) for tag in tags)


def send(generator: Path, cluster: Cluster, request: Request) -> tuple[float, float]:
    """Sends a request for one second. Returns the rate, and the share of a core that the generator used."""
    thousands, cores = run(generator, cluster.router_port, 1, request.reply_lines, *request.arguments).split()
    return 1000 * float(thousands), float(cores)
