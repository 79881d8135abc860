"""The data sets of bench/memory. Each is the same in every run."""

import random
from collections.abc import Callable, Iterator
from typing import NamedTuple

from resp import encode

INTEGER_MAX = 1_000_000


class Data(NamedTuple):
    name: str
    title: str
    # The number of keys, or of elements if all are under one key.
    size: int
    commands: Callable[[int], Iterator[bytes]]
    # The command that counts them.
    counter: tuple[str, ...] = ("DBSIZE",)


def counters(size: int) -> Iterator[bytes]:
    return (encode("INCRBY", f"counter:{number}", number % 1000) for number in range(size))


def sessions(size: int) -> Iterator[bytes]:
    return (encode("SET", f"session:{number:016x}", "x" * 100, "EX", 86_400) for number in range(size))


def hashes(size: int) -> Iterator[bytes]:
    rng = random.Random(1)
    for number in range(size):
        fields: list[object] = [
            "name",
            f"user{number}",
            "city",
            "Lisbon",
            "plan",
            "basic",
            "lang",
            "en",
            "role",
            "member",
        ]
        fields += ["age", rng.randrange(18, 90), "visits", rng.randrange(10_000), "seen", 1_790_000_000 + number]
        yield encode("HSET", f"user:{number}", *fields)


def sets(size: int) -> Iterator[bytes]:
    rng = random.Random(2)
    return (encode("SADD", f"friends:{number}", *rng.sample(range(INTEGER_MAX), 50)) for number in range(size))


def sorted_sets(size: int) -> Iterator[bytes]:
    rng = random.Random(3)
    for number in range(size):
        members = rng.sample(range(INTEGER_MAX), 30)
        pairs = (word for member in members for word in (1_790_000_000 + rng.randrange(INTEGER_MAX), member))
        yield encode("ZADD", f"feed:{number}", *pairs)


def large_sorted_set(size: int) -> Iterator[bytes]:
    rng = random.Random(4)
    return (encode("ZADD", "board", rng.randrange(INTEGER_MAX), f"player:{number}") for number in range(size))


def stream(size: int) -> Iterator[bytes]:
    rng = random.Random(5)
    for number in range(size):
        fields = ["sensor", number % 1000, "celsius", rng.randrange(40), "state", "ok"]
        # An id of the client's makes the reply as long in every run: ten entries in each millisecond.
        yield encode("XADD", "readings", f"{1_790_000_000_000 + number // 10}-{number % 10}", *fields)


DATA = [
    Data("counters", "2 million counters", 2_000_000, counters),
    Data("sessions", "1 million sessions of 100 bytes with a deadline", 1_000_000, sessions),
    Data("hashes", "500,000 hashes of 8 short fields", 500_000, hashes),
    Data("sets", "200,000 sets of 50 integers", 200_000, sets),
    Data("sorted-sets", "200,000 sorted sets of 30 integers", 200_000, sorted_sets),
    Data("board", "one sorted set of 2 million", 2_000_000, large_sorted_set, ("ZCARD", "board")),
    Data("stream", "one stream of 1 million entries with 3 fields", 1_000_000, stream, ("XLEN", "readings")),
]
