"""A Redis client that sends prebuilt bytes, and checks replies without parsing them one by one."""

import socket
from collections.abc import Iterable
from itertools import islice
from typing import Self

from processes import BenchError

REPLY_TIMEOUT_SECONDS = 30
PIPELINE_DEPTH = 2000


def encode(*arguments: object) -> bytes:
    parts = [str(argument).encode() for argument in arguments]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


def key(number: int) -> str:
    """The key that redis-benchmark makes of `key:__rand_int__`."""
    return f"key:{number:012}"


class ReplyCounter:
    """Counts the lines of replies that consist of statuses, integers and arrays of them.

    A parser in Python would take longer than Redis takes to answer, and so hide the difference between two servers.
    Without bulk strings every line starts with its type, so a search finds each error, also inside the reply to EXEC.
    """

    def __init__(self, lines: int) -> None:
        self._missing = lines
        self._unfinished = b"\n"

    def feed(self, received: bytes) -> bool:
        """Takes the next bytes of the connection, and returns whether all replies are there."""
        if not received:
            raise BenchError("the server closed the connection")
        data = self._unfinished + received
        end = data.rfind(b"\n")
        for refused in (b"\n-", b"\n*-", b"\n$"):
            if (start := data.find(refused, 0, end)) >= 0:
                raise BenchError(f"the server replied {data[start + 1 :].splitlines()[0].decode(errors='replace')}")
        self._unfinished = data[end:]
        self._missing -= received.count(b"\n")
        if self._missing < 0:
            raise BenchError("the server sent more replies than expected")
        return self._missing == 0


class Client:
    """One connection to a server on this machine. Every error reply raises `BenchError`."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=REPLY_TIMEOUT_SECONDS)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def call(self, *arguments: object) -> bytes:
        """Runs a command whose reply is a status, an integer or a string that exists."""
        self._socket.sendall(encode(*arguments))
        with self._socket.makefile("rb") as replies:
            line = replies.readline().rstrip()
            if line.startswith((b"+", b":")):
                return line[1:]
            if line.startswith(b"$") and line != b"$-1":
                return replies.read(int(line[1:]) + 2)[:-2]
        raise BenchError(f"the server replied {line.decode(errors='replace') or 'nothing'} to {arguments[0]}")

    def exchange(self, commands: bytes, reply_lines: int) -> None:
        """Sends commands in one write and waits for their replies."""
        self._socket.sendall(commands)
        replies = ReplyCounter(reply_lines)
        while not replies.feed(self._socket.recv(1 << 16)):
            pass

    def pipe(self, commands: Iterable[bytes]) -> None:
        """Sends any number of commands whose replies have one line each."""
        remaining = iter(commands)
        while window := list(islice(remaining, PIPELINE_DEPTH)):
            self.exchange(b"".join(window), len(window))


def call(port: int, *arguments: object) -> bytes:
    with Client(port) as client:
        return client.call(*arguments)


def parse_info(reply: bytes) -> dict[str, str]:
    return dict(line.split(":", 1) for line in reply.decode().splitlines() if ":" in line)


def fill(port: int, numbers: Iterable[int], value_bytes: int = 100) -> None:
    """Writes the keys that redis-benchmark asks for: a miss would be a cheaper request."""
    template = encode("SET", key(0), "x" * value_bytes).replace(key(0).encode(), b"key:%012d")
    with Client(port) as client:
        client.pipe(template % number for number in numbers)
