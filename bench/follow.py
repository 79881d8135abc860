"""Measures the lag of `ctl import --follow` behind a redis-server that takes writes at a fixed rate, in about a minute.

The writes are SET with a time to live, INCR, HSET and ZADD on random keys. They come in a hundred bursts a second, each
with its number in a key. A second client reads that key from kvorum, so the lag is not the importer's own figure.
In the end `--finish` compares all keys.
"""

import itertools
import random
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from launcher import add_seconds, count, new_parser
from processes import BenchError, daemon, run, wait_until
from resp import Client, call, encode, fill, key
from servers import PORTS_PER_CLUSTER, address, kvorum_up, redis_server
from summary import print_header, print_row

KEYS = 100_000
BURSTS_PER_SECOND = 100
PREPARED_SECONDS = 10
LAG_SECONDS_MAX = 120


def main() -> None:
    parser = new_parser(__doc__, rounds=1)
    add_seconds(parser, 40, count)
    parser.add_argument("--rate", type=count, default=20_000, help="writes a second")
    parser.add_argument("binary")
    options = parser.parse_args()
    with (
        kvorum_up(options.binary, options.port, options.dir, router=False) as cluster,
        redis_server(options.port + PORTS_PER_CLUSTER, options.dir, ["--repl-diskless-sync-delay", 0]) as redis,
    ):
        cluster.settle_primaries()
        fill(redis.port, range(KEYS))
        call(redis.port, "SET", "clock", 0)
        follow = [options.binary, "ctl", "import", "--follow", "--from", f"redis://{address(redis.port)}"]
        follow += ["--to", address(cluster.one_redis_port)]
        with daemon(follow, redis.directory / "follow.log", []) as importer:
            importer.wait_for_log("lag 0\n")
            print_header("writes/s", "median lag", "99th percentile", "longest")
            for _ in range(options.rounds):
                rate, lags = measure(redis.port, cluster.one_redis_port, options.rate, options.seconds)
                figures = (statistics.median(lags), sorted(lags)[len(lags) * 99 // 100], max(lags))
                print_row(f"{rate:,.0f}", *(f"{1000 * lag:.0f} ms" for lag in figures))
        print(run(*follow, "--finish"), end="")


def measure(source_port: int, target_port: int, rate: int, seconds: int) -> tuple[float, list[float]]:
    """The rate that the source took, and for each burst the seconds until kvorum showed it."""
    size, rng = max(1, rate // BURSTS_PER_SECOND), random.Random(1)
    bursts = [b"".join(write(rng) for _ in range(size)) for _ in range(PREPARED_SECONDS * BURSTS_PER_SECOND)]
    sent: list[float] = []
    call(source_port, "SET", "clock", 0)
    wait_until(lambda: call(target_port, "GET", "clock") == b"0", "the importer does not follow")

    def load() -> float:
        with Client(source_port) as source:
            began = time.monotonic()
            for number, burst in zip(range(seconds * BURSTS_PER_SECOND), itertools.cycle(bursts)):
                time.sleep(max(0, began + number / BURSTS_PER_SECOND - time.monotonic()))
                sent.append(time.monotonic())
                source.exchange(burst + encode("SET", "clock", len(sent)), size + 1)
        return size * len(sent) / max(seconds, time.monotonic() - began)

    lags: list[float] = []
    with ThreadPoolExecutor(1) as pool, Client(target_port) as target:
        loading = pool.submit(load)
        while not loading.done() or len(lags) < len(sent):
            time.sleep(1 / BURSTS_PER_SECOND)
            shown = int(target.call("GET", "clock"))
            lags += [time.monotonic() - moment for moment in sent[len(lags) : shown]]
            if len(lags) < len(sent) and time.monotonic() - sent[len(lags)] > LAG_SECONDS_MAX:
                raise BenchError(f"the importer lags by over {LAG_SECONDS_MAX} s")
        return loading.result(), lags


def write(rng: random.Random) -> bytes:
    number = rng.randrange(KEYS)
    commands = [
        ("SET", key(number), "x" * 100, "EX", 3600),
        ("INCR", f"counter:{number}"),
        ("HSET", f"hash:{number // 10}", number % 10, "x" * 20),
        ("ZADD", f"board:{number % 100}", rng.random(), number),
    ]
    return encode(*rng.choice(commands))
