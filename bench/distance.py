"""Measures how many round trips requests take when the nodes are apart, in about a minute.

Three nodes each lead a shard, and a relay delays the bytes between them. One client sends each kind of request to the
first node's one-Redis port, on fresh keys. Meanwhile other clients send GET and SET to all nodes, at a fixed rate.
Prints the median and the 99th percentile in milliseconds, and the median over the round trip that a PING through the
relay takes under the same load. The times include the syncs.
"""

import binascii
import random
import time
from argparse import Namespace
from collections.abc import Iterator
from itertools import count as serials
from statistics import median, quantiles

from background import in_background
from distant import NODES, RELAYED, distant_cluster
from generators import kvorum_bench
from launcher import add_seconds, count, duration, new_parser, progress
from resp import Client, encode
from servers import CLUSTER, ONE_REDIS, address
from summary import number, print_header, print_row

SLOTS = 16384
PING = "PING through the relay"
# The words a, b and c stand for keys of the shards that nodes 1, 2 and 3 lead. With each, the lines of the replies.
REQUESTS = {
    PING: ("PING", 1),
    "read, at the primary's node": ("STRLEN a", 1),
    "read, at another node": ("STRLEN b", 1),
    "read over three shards": ("EXISTS a b c", 1),
    "write, at the primary's node": ("SET a 1", 1),
    "write, at another node": ("SET b 1", 1),
    "pipeline in one shard, at the primary's node": ("SET a 1; INCR a; SET a 1", 3),
    "pipeline in one shard, at another node": ("SET b 1; INCR b; SET b 1", 3),
    "transaction over shards, at a primary's node": ("MULTI; INCR a; INCR b; EXEC", 6),
    "transaction over shards, at another node": ("MULTI; INCR b; INCR c; EXEC", 6),
    "pipeline over shards, at a primary's node": ("INCR a; INCR b; INCR c", 3),
    "pipeline over shards, at another node": ("INCR b; INCR c; INCR b", 3),
}


def main() -> None:
    parser = new_parser(__doc__, rounds=1)
    add_seconds(parser, 25, count)
    parser.add_argument("--round-trip", type=duration, action="append", metavar="MS", help="default: 2 and 20")
    parser.add_argument("--rate", type=count, default=2000, help="requests a second of the others (default 2000)")
    parser.add_argument("binary")
    options = parser.parse_args()
    columns = {ms: measure(ms, options) for ms in options.round_trip or (2, 20)}
    print_header("request", *(title for ms in columns for title in (f"{ms:g} ms: median", "p99", "round trips")))
    for title in REQUESTS:
        cells = []
        for times in columns.values():
            own = times[title]
            cells += [median(own), quantiles(own, n=100, method="inclusive")[-1], median(own) / median(times[PING])]
        print_row(title, *map(number, cells))


def keys_of(third: int) -> Iterator[str]:
    """Fresh keys of one shard. A new cluster gives each a third of the slots, give or take one."""
    slots = range(third * SLOTS // 3 + 1, (third + 1) * SLOTS // 3 - 1)
    return (key for key in map(str, serials()) if binascii.crc_hqx(key.encode(), 0) % SLOTS in slots)


def measure(round_trip_ms: float, options: Namespace) -> dict[str, list[float]]:
    """The milliseconds that each request took. The kinds take turns, so that all meet the same machine."""
    progress(f"Measuring at a round trip of {round_trip_ms:g} ms")
    times: dict[str, list[float]] = {title: [] for title in REQUESTS}
    with distant_cluster(options.binary, options.port, options.dir, len(NODES), round_trip_ms) as cluster:
        cluster.settle_primaries()
        keys = {"abc"[cluster.primary(shard) - 1]: keys_of(shard - 1) for shard in NODES}
        flags = ["--address", ",".join(address(options.port + ONE_REDIS + node) for node in NODES), "--clients", 150]
        flags += ["--rate", options.rate, "--keys", 1000, "--fill", "--seconds", options.seconds * options.rounds]
        load = in_background(lambda: kvorum_bench(options.binary, *flags))
        with Client(cluster.one_redis_port) as near, Client(options.port + CLUSTER + 1 + RELAYED) as far:
            while not load.done() or len(times[PING]) < 2:
                for title, (text, lines) in REQUESTS.items():
                    commands = (command.split() for command in text.split(";"))
                    request = b"".join(encode(*(next(keys[w]) if w in keys else w for w in one)) for one in commands)
                    # Otherwise each request would come just when a batch has ended.
                    time.sleep(random.random() * round_trip_ms / 1000)
                    begin = time.monotonic()
                    (far if title == PING else near).exchange(request, lines)
                    times[title].append(1000 * (time.monotonic() - begin))
        load.result()
    return times
