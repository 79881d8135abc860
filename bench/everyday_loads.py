"""The loads of bench/everyday. A request is one command, or one transaction from MULTI to EXEC."""

import hashlib
import math
import random
import time
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from functools import cache
from itertools import count, pairwise
from typing import NamedTuple

from generators import redis_benchmark
from resp import Client, call, encode, fill, key

VALUE = "x" * 100
RANDOM = "__rand_int__"
RANDOM_KEY = f"key:{RANDOM}"
# With 100,000 keys, each replica of the large values would grow towards 10 GB.
LARGE_VALUE_KEYS = 1000
# A placeholder in a pipeline, which each batch replaces with a new number of the same length.
SERIAL = "#" * 9
_serials = count(10 ** (len(SERIAL) - 1))

JOB = f"job:{SERIAL}"
ADD_JOB = [["HSET", JOB, "data", VALUE], ["SADD", "jobs", JOB], ["RPUSH", "queue", JOB]]

RATE_LIMITER = """local hits = redis.call('INCR', KEYS[1])
if hits == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return hits"""
ENCODE_JSON = """local rows = {}
for id = 1, 300 do rows[id] = {id = id, name = 'item' .. id} end
return #cjson.encode(rows)"""
SET_AND_COUNT = "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('INCR', KEYS[2])"


class Sent(NamedTuple):
    """How long a run took, and how long a client waited for a request or a pipeline."""

    seconds: float
    p50_ms: float
    p99_ms: float


@dataclass(frozen=True)
class Repeated:
    """One command, which redis-benchmark repeats. A batch is one pipeline from each client."""

    command: list[object]
    clients: int
    pipeline: int = 1
    keys: int | None = None

    @property
    def batch_requests(self) -> int:
        return self.clients * self.pipeline

    def prepare(self, port: int, batches: int, keys: int, timeout: float) -> Callable[[], Sent]:
        """Returns a function that sends the batches."""
        requests = batches * self.batch_requests
        flags = ["-c", self.clients, "-P", self.pipeline, "-n", requests, "-r", self.keys or keys]

        def send() -> Sent:
            rate, p50_ms, p99_ms = redis_benchmark(port, *flags, *self.command, timeout=timeout)
            # redis-benchmark counts whole milliseconds. For a shorter run it reports zero or infinity, by its version.
            return Sent(requests / rate if 0 < rate < math.inf else 0.001, p50_ms, p99_ms)

        return send


@dataclass(frozen=True)
class Mixed:
    """Different commands in one write, which redis-benchmark cannot send. One client sends batch after batch."""

    # From the number of keys to the batches that the client cycles through.
    templates: Callable[[int], list[bytes]]
    batch_requests: int
    reply_lines: int

    def prepare(self, port: int, batches: int, keys: int, timeout: float) -> Callable[[], Sent]:
        """Builds all bytes, and returns a function that sends them."""
        templates = self.templates(keys)
        serials = (next(_serials) for _ in range(batches))
        writes = [templates[serial % len(templates)].replace(SERIAL.encode(), b"%d" % serial) for serial in serials]

        def send() -> Sent:
            with Client(port) as client:
                times = [time.monotonic()]
                for commands in writes:
                    client.exchange(commands, self.reply_lines)
                    times.append(time.monotonic())
                    if times[-1] - times[0] > timeout:
                        raise TimeoutError(f"a run did not finish in {timeout:.0f} s")
            waits = sorted(1000 * (end - begin) for begin, end in pairwise(times))
            return Sent(times[-1] - times[0], waits[batches // 2], waits[batches * 99 // 100])

        return send


@dataclass(frozen=True)
class Load:
    name: str
    title: str
    traffic: Repeated | Mixed
    _: KW_ONLY
    script: str | None = None
    # All keys are written before the first run.
    filled: bool = False
    # The data grows with every request. It is flushed before each run, or the faster server would carry more of it.
    grows: bool = False
    # A command that runs for each number below that of the keys, before the first run.
    preparation: Callable[[int], bytes] | None = None
    # The cluster moves two of the load's slots to one shard after a few seconds: see docs/operate/together.md.
    forms_bundle: bool = False

    def set_up(self, port: int, keys: int) -> None:
        """Gives a new server what the load needs before its first run."""
        if self.filled:
            fill(port, range(keys))
        if self.preparation:
            with Client(port) as client:
                client.pipe(map(self.preparation, range(keys)))
        if self.script:
            call(port, "SCRIPT", "LOAD", self.script)


def evalsha(script: str, *arguments: object) -> list[object]:
    return ["EVALSHA", hashlib.sha1(script.encode()).hexdigest(), *arguments]


def transaction(*commands: bytes) -> bytes:
    return b"".join([encode("MULTI"), *commands, encode("EXEC")])


def transaction_lines(commands: int) -> int:
    """OK, a QUEUED for each command, the header of EXEC's array, and a reply for each command."""
    return 2 + 2 * commands


def indexed_hashes(_keys: int) -> list[bytes]:
    commands = []
    for number in range(500):
        name = f"item:{SERIAL}:{number}"
        commands += [encode("HSET", name, "data", VALUE), encode("EXPIRE", name, 3600)]
        commands += [encode("ZADD", "index", f"{SERIAL}{number:03}", name)]
    return [b"".join(commands)]


@cache
def large_transactions(keys: int) -> list[bytes]:
    rng = random.Random(1)
    return [transaction(*(encode("SET", key(rng.randrange(keys)), VALUE) for _ in range(1000))) for _ in range(100)]


def job_transaction(_keys: int) -> list[bytes]:
    return [transaction(*(encode(*command) for command in ADD_JOB))]


def counting_scripts(_keys: int) -> list[bytes]:
    names = (f"item:{SERIAL}:{number}" for number in range(200))
    return [b"".join(encode(*evalsha(SET_AND_COUNT, 2, name, "counter", VALUE)) for name in names)]


def into_collection(name: str, *command: str) -> Load:
    """Writes random members of one collection, which has them all before the first run."""

    def add(number: int) -> bytes:
        return encode(*(word.replace(RANDOM, f"{number:012}") for word in command))

    title = f"{command[0]} of existing members in one large key, c50 P16"
    return Load(name, title, Repeated([*command], 50, 16), preparation=add)


EVERYDAY = [
    Load("set-c1", "SET, c1", Repeated(["SET", RANDOM_KEY, VALUE], 1), filled=True),
    Load("set-c50", "SET, c50", Repeated(["SET", RANDOM_KEY, VALUE], 50), filled=True),
    Load("set-p16", "SET, c50 P16", Repeated(["SET", RANDOM_KEY, VALUE], 50, 16), filled=True),
    Load("get-c1", "GET, c1", Repeated(["GET", RANDOM_KEY], 1), filled=True),
    Load("get-c50", "GET, c50", Repeated(["GET", RANDOM_KEY], 50), filled=True),
    Load("get-p16", "GET, c50 P16", Repeated(["GET", RANDOM_KEY], 50, 16), filled=True),
    Load("incr", "INCR of one key, c50 P16", Repeated(["INCR", "counter"], 50, 16)),
    Load("rpush", "RPUSH to one list, c1 P1000", Repeated(["RPUSH", "list", VALUE], 1, 1000), grows=True),
    Load(
        "xadd",
        "XADD to one stream with `MAXLEN ~ 1000`, c4 P100",
        Repeated(["XADD", "stream", "MAXLEN", "~", 1000, "*", "data", VALUE], 4, 100),
    ),
    Load("mget-10", "MGET of 10, c50", Repeated(["MGET", *[RANDOM_KEY] * 10], 50), filled=True),
    Load("mget-100", "MGET of 100, c10", Repeated(["MGET", *[RANDOM_KEY] * 100], 10), filled=True),
    Load("mset", "MSET of 10, c50", Repeated(["MSET", *[RANDOM_KEY, VALUE] * 10], 50), filled=True),
    Load("del", "DEL of 10 missing keys, c50", Repeated(["DEL", *[RANDOM_KEY] * 10], 50)),
    Load(
        "limiter",
        "rate limiter script (INCR, PEXPIRE), c50",
        Repeated(evalsha(RATE_LIMITER, 1, RANDOM_KEY, 60_000), 50),
        script=RATE_LIMITER,
        grows=True,
    ),
    Load(
        "json",
        "script that encodes 300 tables as JSON, c10",
        Repeated(evalsha(ENCODE_JSON, 1, RANDOM_KEY), 10),
        script=ENCODE_JSON,
    ),
    Load("set-100kb", "SET of 100 KB, c10", Repeated(["SET", RANDOM_KEY, "x" * 100_000], 10, keys=LARGE_VALUE_KEYS)),
    Load("publish", "PUBLISH, c50", Repeated(["PUBLISH", "channel", VALUE], 50)),
    Load(
        "pipeline-index",
        "pipeline of 500 times (HSET, EXPIRE, ZADD), c1",
        Mixed(indexed_hashes, batch_requests=1500, reply_lines=1500),
        grows=True,
    ),
    Load(
        "multi-sets",
        "MULTI of 1,000 SETs, c1",
        Mixed(large_transactions, batch_requests=1, reply_lines=transaction_lines(1000)),
        filled=True,
    ),
    Load(
        "multi-job",
        "MULTI (HSET, SADD, RPUSH), c1",
        Mixed(job_transaction, batch_requests=1, reply_lines=transaction_lines(3)),
        grows=True,
        forms_bundle=True,
    ),
    Load(
        "pipeline-scripts",
        "pipeline of 200 scripts (SET, INCR), c1",
        Mixed(counting_scripts, batch_requests=200, reply_lines=200),
        script=SET_AND_COUNT,
        grows=True,
    ),
]
COLLECTIONS = [
    into_collection("large-zadd", "ZADD", "board", RANDOM, f"member:{RANDOM}"),
    into_collection("large-hset", "HSET", "table", f"field:{RANDOM}", RANDOM),
    into_collection("large-sadd", "SADD", "members", f"member:{RANDOM}"),
]
LOADS = EVERYDAY + COLLECTIONS
BY_NAME = {load.name: load for load in LOADS}
