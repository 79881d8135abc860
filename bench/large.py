"""Times large requests on the default cluster and on Redis with `appendfsync always`, in about three minutes.

Each request ends with a command that shows its result, which must be that of Redis. Meanwhile another client writes
to all shards; an error for it ends the run. Prints medians of seconds, their ratio, and the elections in all rounds.
"""

import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from statistics import median
from typing import NamedTuple

from launcher import add_only, count, new_parser
from processes import BenchError
from resp import Client, call, encode
from servers import PORTS_PER_CLUSTER, kvorum_up, redis_server
from summary import number, print_header, print_row


class Case(NamedTuple):
    """`request` has as many lines of reply as `lines`."""

    setup: Iterator[bytes]
    request: bytes
    lines: int
    check: list[object]


def batches(size: int, head: list[object], words: Callable[[int], list[object]]) -> Iterator[bytes]:
    for first in range(0, size, 500):
        yield encode(*head, *(word for at in range(first, first + 500) for word in words(at)))


def sorted_set(size: int) -> Iterator[bytes]:
    return batches(size, ["ZADD", "z"], lambda at: [at, f"member:{at}"])


def script(body: str) -> tuple[bytes, int]:
    return encode("EVAL", f"redis.call('DECRBY', 'from', 10) {body} return redis.call('INCRBY', 'to', 10)", 0), 1


def multi(commands: list[bytes]) -> tuple[bytes, int]:
    queued = [encode("DECRBY", "from", 10), *commands, encode("INCRBY", "to", 10)]
    return b"".join([encode("MULTI"), *queued, encode("EXEC")]), 2 * len(queued) + 2


def jobs(size: int) -> list[bytes]:
    steps = (("HSET", "job:{}", "data", "x" * 40), ("HSET", "job:{}", "status", "queued"), ("RPUSH", "queue", "{}"))
    return [encode(*(word.format(job) for word in step)) for job in range(size) for step in steps]


CASES: dict[str, tuple[int, Callable[[int], Case]]] = {
    "script: {:,} ZSCOREs": (
        300_000,
        lambda n: Case(
            sorted_set(100_000),
            *script(f"for i = 1, {n} do redis.call('ZSCORE', 'z', 'member:' .. i) end"),
            ["GET", "to"],
        ),
    ),
    "script: {:,} HSETs": (
        300_000,
        lambda n: Case(iter([]), *script(f"for i = 1, {n} do redis.call('HSET', 'h', i, i) end"), ["HLEN", "h"]),
    ),
    "script: KEYS and DEL of {:,} keys": (
        100_000,
        lambda n: Case(
            batches(n, ["MSET"], lambda at: [f"c:{at}", at]),
            *script("for _, key in ipairs(redis.call('KEYS', 'c:*')) do redis.call('DEL', key) end"),
            ["DBSIZE"],
        ),
    ),
    "script: reads {:,} jobs of 650 bytes": (
        70_000,
        lambda n: Case(
            batches(n, ["RPUSH", "due"], lambda _: ["x" * 650]),
            *script("redis.call('SET', 'n', #redis.call('LRANGE', 'due', 0, -1))"),
            ["GET", "n"],
        ),
    ),
    "MULTI: 8 ZUNIONSTOREs of {:,} members": (
        100_000,
        lambda n: Case(
            sorted_set(n),
            *multi([encode("ZUNIONSTORE", f"u{at}", 1, "z") for at in range(8)]),
            ["EXISTS", *(f"u{at}" for at in range(8))],
        ),
    ),
    "MULTI: {:,} jobs of 3 commands": (30_000, lambda n: Case(iter([]), *multi(jobs(n)), ["DBSIZE"])),
    "RENAME of {:,} members to another shard": (
        1_000_000,
        lambda n: Case(sorted_set(n), encode("RENAME", "z", "a"), 1, ["ZCARD", "a"]),
    ),
    "SETBIT at {:,}, and BITCOUNT": (
        2**31,
        lambda n: Case(iter([]), encode("SETBIT", "users", min(n, 2**32 - 1), 1), 1, ["BITCOUNT", "users"]),
    ),
}


def main() -> None:
    parser = new_parser(__doc__, rounds=3)
    add_only(parser)
    parser.add_argument("binary")
    parser.add_argument("--scale", type=count, default=1, help="multiplies all sizes (default 1)")
    options = parser.parse_args()
    with (
        kvorum_up(options.binary, options.port, options.dir, router=False) as cluster,
        redis_server(options.port + PORTS_PER_CLUSTER, options.dir) as redis,
    ):
        cluster.settle_primaries()
        print_header("request", "Redis, s", "kvorum, s", "ratio", "elections")
        for title, (size, make) in CASES.items():
            if not re.search(options.only, title):
                continue
            size, terms = size * options.scale, sum(group["term"] for group in cluster.groups(1))
            ports = [redis.port, cluster.one_redis_port] * options.rounds
            seconds, results = zip(*(measure(port, make(size)) for port in ports), strict=True)
            if len(set(results)) > 1:
                raise BenchError(f"Redis and kvorum gave these results in turn: {results}")
            theirs, ours = median(seconds[::2]), median(seconds[1::2])
            elections = sum(group["term"] for group in cluster.groups(1)) - terms
            print_row(title.format(size), number(theirs), number(ours), number(ours / theirs), str(elections))


def measure(port: int, case: Case) -> tuple[float, bytes]:
    def send() -> tuple[float, bytes]:
        began = time.monotonic()
        client.exchange(case.request, case.lines)
        result = client.call(*case.check)
        return time.monotonic() - began, result

    call(port, "FLUSHALL")
    with Client(port) as client, Client(port) as other, ThreadPoolExecutor() as pool:
        client.pipe(case.setup)
        other.call("MSET", "{a}", 0, "{b}", 0, "{c}", 0)
        sent = pool.submit(send)
        while not sent.done():
            for key in ("{a}", "{b}", "{c}"):
                other.call("INCR", key)
            time.sleep(0.01)
        return sent.result()
