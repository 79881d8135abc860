"""Measures DBSIZE and a search beside writes, in about three minutes.

One client repeats a read at port 7151 of the default cluster, which has 100,000 strings and 20,000 indexed hashes.
Meanwhile 50 clients write nothing, overwrite the strings, or create hashes, which changes the results of both reads.
Prints the read's latency, the writers' rate beside the reader relative to their rate alone, and the share of a shard's
time in which it paused writes: medians of the rounds. Needs redis-benchmark.
"""

import time
from concurrent.futures import Future
from statistics import median, quantiles
from typing import NamedTuple

from background import in_background
from generators import redis_benchmark
from launcher import count, new_parser
from processes import require
from resp import Client, encode, fill
from servers import Cluster, describe_build, kvorum_up
from summary import number, print_header, print_row

STRINGS, HASHES, SHARDS = 100_000, 20_000, 3
# Each read with the number of lines in its reply.
READS = {"DBSIZE": (encode("DBSIZE"), 1), "FT.SEARCH": (encode("FT.SEARCH", "docs", "@n:[5 5]", "LIMIT", 0, 0), 2)}
WRITES: dict[str, list[object]] = {
    "none": [],
    "other keys": ["-r", STRINGS, "SET", "key:__rand_int__", "x" * 100],
    "new hashes": ["-r", 10**9, "HSET", "doc:__rand_int__", "n", -1],
}


class Figures(NamedTuple):
    median_ms: float
    p99_ms: float
    write_ratio: float
    pause_percent: float


def main() -> None:
    parser = new_parser(__doc__, rounds=3)
    parser.add_argument("binary")
    parser.add_argument("--requests", type=count, default=50_000, help="writes in each run")
    options = parser.parse_args()
    require("redis-benchmark")
    with kvorum_up(options.binary, options.port, options.dir, shards=SHARDS) as cluster:
        prepare(cluster)
        print(describe_build(options.binary))
        print_header("read", "writes", "median, ms", "p99, ms", "writers' rate", "paused, %")
        for writes in WRITES:
            for read in READS:
                rounds = [measure(cluster, read, writes, options.requests) for _ in range(options.rounds)]
                print_row(read, writes, *(number(median(column)) for column in zip(*rounds, strict=True)))


def prepare(cluster: Cluster) -> None:
    cluster.settle_primaries()
    fill(cluster.one_redis_port, range(STRINGS))
    with Client(cluster.one_redis_port) as client:
        client.call("FT.CREATE", "docs", "PREFIX", 1, "doc:", "SCHEMA", "n", "NUMERIC")
        client.pipe(encode("HSET", f"doc:{at}", "n", at % 1000) for at in range(HASHES))


def measure(cluster: Cluster, read: str, writes: str, requests: int) -> Figures:
    def write() -> float:
        if not WRITES[writes]:
            time.sleep(1)
            return 1
        return redis_benchmark(cluster.one_redis_port, "-n", requests, *WRITES[writes]).rate

    rate_alone = write()
    paused_before, began = cluster.metric("kvorum_write_pause_seconds_total"), time.monotonic()
    writers = in_background(write)
    latencies_ms = read_during(writers, cluster.one_redis_port, read)
    paused = (cluster.metric("kvorum_write_pause_seconds_total") - paused_before) / (time.monotonic() - began)
    p99_ms = quantiles(latencies_ms, n=100, method="inclusive")[-1]
    return Figures(median(latencies_ms), p99_ms, writers.result() / rate_alone, 100 * paused / SHARDS)


def read_during(writers: Future[float], port: int, read: str) -> list[float]:
    """Repeats a read until the writers are done, and returns each latency in milliseconds."""
    latencies_ms: list[float] = []
    with Client(port) as client:
        while len(latencies_ms) < 2 or not writers.done():
            began = time.monotonic()
            client.exchange(*READS[read])
            latencies_ms.append(1000 * (time.monotonic() - began))
    return latencies_ms
