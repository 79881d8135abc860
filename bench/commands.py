"""Compares the processor time of each data command at one node with that of Redis, in a few minutes.

Each line of commands.txt runs in pipelines of one client, on small and on large values. Redis has
`appendfsync always`, and must be of version 8.8 or later. Prints microseconds for a line, worst ratio first.
"""

import re
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import geometric_mean
from typing import NamedTuple

from host import processor_seconds
from launcher import add_only, add_seconds, counts, duration, new_parser, progress
from processes import BenchError
from resp import REPLY_TIMEOUT_SECONDS, Client, encode
from servers import PORTS_PER_CLUSTER, kvorum_up, redis_server
from summary import number, print_header, print_row

CASES = Path(__file__).with_name("commands.txt")
END = "the-end-of-a-pipeline"
PIPELINE_LINES_MAX = 1000
ELEMENTS_PER_COMMAND = 500

# The command that fills each collection, and its words for one element.
COLLECTIONS: dict[str, tuple[str, Callable[[int], list[object]]]] = {
    "l": ("RPUSH", lambda at: [f"m{at}"]),
    "h": ("HSET", lambda at: [f"m{at}", at]),
    "t": ("SADD", lambda at: [f"m{at}"]),
    "u": ("SADD", lambda at: [f"m{2 * at}"]),
    "z": ("ZADD", lambda at: [at, f"m{at}"]),
    "y": ("ZADD", lambda at: [0, f"m{at}"]),
    "g": ("GEOADD", lambda at: [at % 100 / 100, at // 100 % 8000 / 100, f"m{at}"]),
    "p": ("PFADD", lambda at: [f"m{at}"]),
    "q": ("PFADD", lambda at: [f"m{2 * at}"]),
}


class Server(NamedTuple):
    port: int
    pids: list[int]


class Row(NamedTuple):
    """The processor time of one line, in microseconds."""

    line: str
    size: int
    redis: float
    kvorum: float

    def ratio(self) -> float:
        return self.kvorum / self.redis


def read_cases() -> list[str]:
    return [line for line in CASES.read_text().splitlines() if line and not line.startswith("#")]


def commands_of(line: str, size: int) -> list[list[str]]:
    line = re.sub(r"(?<= )SIZE\b", str(size), line.replace("MID", str(size // 2)))
    return [command.split() for command in line.split("; ")]


def filling(key: str, size: int) -> Iterator[bytes]:
    """The commands that make a key, if it is one of those that exist at first."""
    if key in COLLECTIONS:
        name, words = COLLECTIONS[key]
        for first in range(0, size, ELEMENTS_PER_COMMAND):
            numbers = range(first, min(size, first + ELEMENTS_PER_COMMAND))
            yield encode(name, key, *(word for at in numbers for word in words(at)))
    elif key == "x":
        yield from (encode("XADD", key, at + 1, "f", "v") for at in range(size))
        yield encode("XGROUP", "CREATE", key, "g", 0)
        yield from [encode("XREADGROUP", "GROUP", "g", "c", "COUNT", 1000, "STREAMS", key, ">")] * (size // 1000 + 1)
    elif key in ("s", "n"):
        yield encode("SET", key, "0123456789" * size if key == "s" else 1)


def exchange(connection: socket.socket, requests: bytes) -> None:
    """Sends requests and skips their replies. No value begins a line with a dash and a capital, as errors do."""
    connection.sendall(requests + encode("ECHO", END))
    tail = b"\n"
    while not tail.endswith(f"{END}\r\n".encode()):
        received = connection.recv(1 << 20)
        if not received:
            raise BenchError("the server closed the connection")
        data = tail + received
        if error := re.search(rb"\n-[A-Z][^\r]*", data):
            raise BenchError(f"the server replied {error[0].decode(errors='replace').strip()}")
        tail = data[-len(END) - 2 :]


def measure(server: Server, commands: list[list[str]], size: int, seconds: float) -> float:
    """Microseconds of the server's processor time for one run of the commands."""
    with Client(server.port) as client:
        client.call("FLUSHALL", "SYNC")
    with socket.create_connection(("127.0.0.1", server.port), REPLY_TIMEOUT_SECONDS) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for key in {word for words in commands for word in words[1:]}:
            exchange(connection, b"".join(filling(key, size)))
        once = b"".join(encode(*words) for words in commands)
        # Pipelines grow until their work is a tenth of the run, so that a sync or a system call counts little.
        depth = 1
        while depth < PIPELINE_LINES_MAX:
            spent = processor_seconds(server.pids)
            exchange(connection, once * depth)
            if processor_seconds(server.pids) - spent > seconds / 10:
                break
            depth = min(4 * depth, PIPELINE_LINES_MAX)
        runs, spent, end = 0, processor_seconds(server.pids), time.monotonic() + seconds
        while runs == 0 or time.monotonic() < end:
            exchange(connection, once * depth)
            runs += depth
        return (processor_seconds(server.pids) - spent) / runs * 1e6


def compare(line: str, size: int, servers: list[Server], seconds: float) -> Row:
    try:
        return Row(line, size, *(measure(server, commands_of(line, size), size, seconds) for server in servers))
    except BenchError as error:
        raise BenchError(f"{line}, with {size:,} elements: {error}") from error


def main() -> None:
    parser = new_parser(__doc__, rounds=None)
    add_only(parser)
    add_seconds(parser, 0.15, duration)
    parser.add_argument("binary")
    parser.add_argument("--sizes", type=counts, default="10,20000", help="elements in a value (default 10,20000)")
    options = parser.parse_args()
    lines = [line for line in read_cases() if re.search(options.only, line)]
    if not lines:
        raise BenchError(f"no line of {CASES.name} matches {options.only}")
    rows = []
    with (
        kvorum_up(options.binary, options.port, options.dir, nodes=1, shards=1, router=False) as cluster,
        redis_server(options.port + PORTS_PER_CLUSTER, options.dir) as redis,
    ):
        servers = [Server(redis.port, redis.pids()), Server(cluster.one_redis_port, cluster.process.pids())]
        for done, line in enumerate(lines):
            progress(f"[{done + 1}/{len(lines)}] {line}")
            rows += [compare(line, size, servers, options.seconds) for size in options.sizes]
    print_header("commands", "elements", "Redis, us", "kvorum, us", "ratio")
    for row in sorted(rows, key=Row.ratio, reverse=True):
        print_row(f"`{row.line}`", f"{row.size:,}", *map(number, (row.redis, row.kvorum, row.ratio())))
    for size in options.sizes:
        mean = geometric_mean(row.ratio() for row in rows if row.size == size)
        print_row("**geometric mean**", f"{size:,}", "", "", number(mean))
