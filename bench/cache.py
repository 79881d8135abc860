"""Compares the hit rates of kvorum and Redis as caches, and measures SET while kvorum evicts, in about five minutes.

A client reads keys with a Zipf distribution, and writes those that it misses. With scans, every fourth stretch of
requests reads keys that never come again. Both servers get the same requests at the same rate, since Redis counts idle
time in seconds. Its memory limit is adjusted during the warm-up until it holds as many keys as kvorum.
"""

import itertools
import random
import statistics
import time
from collections.abc import Iterator

from generators import redis_benchmark
from launcher import add_seconds, count, new_parser
from resp import Client, call, encode, key
from servers import PORTS_PER_CLUSTER, kvorum_up, redis_server
from summary import print_header, print_row

KEYS = 500_000
ZIPF_EXPONENT = 0.99
LIMIT_BYTES = 8 << 20
REQUESTS_PER_SECOND = 40_000
BATCH = 500
SCAN_BATCHES = 100
VALUE = "x" * 100


def main() -> None:
    parser = new_parser(__doc__, rounds=3)
    add_seconds(parser, 40, count)
    parser.add_argument("binary")
    options = parser.parse_args()
    with kvorum_up(options.binary, options.port, options.dir, router=False) as cluster:
        cluster.settle_primaries()
        port = cluster.one_redis_port
        print_header("policy", "load", "kvorum: hit rate", "keys", "Redis: hit rate", "keys")
        for policy, has_scans in itertools.product(["allkeys-lru", "allkeys-lfu"], [False, True]):
            reset(port, policy, LIMIT_BYTES)
            settings = ["--save", "", "--maxmemory", LIMIT_BYTES, "--maxmemory-policy", policy]
            with redis_server(options.port + PORTS_PER_CLUSTER, options.dir, settings) as redis:
                figures = hit_rates(port, redis.port, has_scans, options.seconds)
            print_row(policy, "Zipf and scans" if has_scans else "Zipf", *figures)
        print()
        print_header("SET of new keys", "with room, requests/s", "share while evicting")
        for title, depth, requests in [("c50", 1, 50_000), ("c50 P16", 16, 200_000)]:
            rates = [
                [set_rate(port, evicts, depth, requests) for evicts in (False, True)] for _ in range(options.rounds)
            ]
            shares = sorted(evicting / roomy for roomy, evicting in rates)
            spread = f"{statistics.median(shares):.2f} ({shares[0]:.2f}-{shares[-1]:.2f})"
            print_row(title, f"{statistics.median(roomy for roomy, _ in rates):,.0f}", spread)


def reset(port: int, policy: str, limit: int) -> None:
    """Without a policy in between, kvorum would remember the use of the flushed keys."""
    call(port, "FLUSHALL")
    call(port, "CONFIG", "SET", "maxmemory-policy", "noeviction")
    call(port, "CONFIG", "SET", "maxmemory", limit)
    call(port, "CONFIG", "SET", "maxmemory-policy", policy)


def batches(has_scans: bool) -> Iterator[tuple[list[str], bool]]:
    """The keys of each pipeline, and whether it is a part of a scan."""
    rng, fresh = random.Random(1), itertools.count(KEYS)
    weights = list(itertools.accumulate(rank**-ZIPF_EXPONENT for rank in range(1, KEYS + 1)))
    for number in itertools.count():
        is_scan = has_scans and number // SCAN_BATCHES % 4 == 0
        ranks = itertools.islice(fresh, BATCH) if is_scan else rng.choices(range(KEYS), cum_weights=weights, k=BATCH)
        yield [key(rank) for rank in ranks], is_scan


def hit_rates(kvorum_port: int, redis_port: int, has_scans: bool, seconds: int) -> list[str]:
    """For each server: the hit rate of the Zipf requests in the second half, and its mean number of keys."""
    total, limit = seconds * REQUESTS_PER_SECOND // BATCH, LIMIT_BYTES
    rows: list[list[float]] = []
    with Client(kvorum_port) as kvorum, Client(redis_port) as redis:
        began = time.monotonic()
        for number, (names, is_scan) in zip(range(total), batches(has_scans)):
            time.sleep(max(0, began + number * BATCH / REQUESTS_PER_SECOND - time.monotonic()))
            ours, theirs = (read_through(client, names) for client in (kvorum, redis))
            our_keys, their_keys = (int(client.call("DBSIZE")) for client in (kvorum, redis))
            if number < total // 2:
                limit += 5 * (our_keys - their_keys)
                redis.call("CONFIG", "SET", "maxmemory", limit)
            elif not is_scan:
                rows.append([ours, our_keys, theirs, their_keys])
    return [format(statistics.mean(column), form) for column, form in zip(zip(*rows), [".3f", ",.0f"] * 2)]


def read_through(client: Client, names: list[str]) -> float:
    """Reads keys, writes the missing ones, and returns the hit rate."""
    lengths = client.integers(b"".join(b"STRLEN %s\r\n" % name.encode() for name in names), len(names))
    missed = [name for name, length in zip(names, lengths) if length == 0]
    client.pipe(encode("SET", name, VALUE) for name in missed)
    return 1 - len(missed) / len(names)


def set_rate(port: int, evicts: bool, depth: int, requests: int) -> float:
    reset(port, "allkeys-lru" if evicts else "noeviction", 2 * LIMIT_BYTES if evicts else 0)
    load = ["-t", "set", "-d", len(VALUE), "-r", 10**9, "-c", 50]
    redis_benchmark(port, *load, "-P", 200, "-n", 120_000)
    return redis_benchmark(port, *load, "-P", depth, "-n", requests).rate
