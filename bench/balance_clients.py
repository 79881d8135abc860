"""The cluster clients of bench/balance. They follow `MOVED`, and count every other error instead of retrying it."""

import select
import socket
import time
from binascii import crc_hqx
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from typing import NamedTuple

from processes import BenchError
from resp import REPLY_TIMEOUT_SECONDS, call, encode

SLOTS = 16384
# After a redirect the clients fetch the whole map, as most libraries do, but no more often than this.
MAP_SECONDS = 1


def slot_of(tag: str) -> int:
    """The slot of a hash tag, or of a key without one."""
    return crc_hqx(tag.encode(), 0) % SLOTS


class Request(NamedTuple):
    slot: int
    encoded: bytes
    reply: bytes

    @staticmethod
    def of(tag: str, reply: str, *arguments: object) -> "Request":
        return Request(slot_of(tag), encode(*arguments), f"{reply}\r\n".encode())


class Load:
    """The clients of one cluster. Each has an endless source of requests, and sends one at a time."""

    def __init__(self, port: int, sources: Iterable[Iterator[Request]]) -> None:
        self.clients = [Client(self, source) for source in sources]
        self.owners = [port] * SLOTS
        # The right replies in each second, and the longest time that one of them took.
        self.rates: list[int] = []
        self.longest_seconds: list[float] = []
        self.errors: Counter[str] = Counter()
        self._mapped_at = 0.0

    def redirect(self, slot: int, port: int) -> None:
        if time.monotonic() > self._mapped_at + MAP_SECONDS:
            self.owners = [new or old for new, old in zip(owners_of_slots(port), self.owners)]
            self._mapped_at = time.monotonic()
        self.owners[slot] = port


def owners_of_slots(port: int) -> list[int]:
    """The port of each slot's primary; 0 if the node knows none."""
    owners = [0] * SLOTS
    for fields in map(str.split, call(port, "CLUSTER", "NODES").decode().splitlines()):
        owner = int(fields[1].partition("@")[0].rpartition(":")[2])
        for first, _, last in (run.partition("-") for run in fields[8:]):
            owners[int(first) : int(last or first) + 1] = [owner] * (int(last or first) + 1 - int(first))
    return owners


class Client:
    def __init__(self, load: Load, source: Iterator[Request]) -> None:
        self.load, self.source = load, source
        self.request, self.sent_at, self.received = next(source), 0.0, b""
        self.sockets: dict[int, socket.socket] = {}


class Driver(ExitStack):
    """Runs the clients of several loads in one thread, and closes their connections at its end."""

    def __init__(self, loads: Iterable[Load]) -> None:
        super().__init__()
        self._loads, self._poll = list(loads), self.enter_context(select.epoll())
        self._connections: dict[int, tuple[Client, socket.socket]] = {}

    def run(self, seconds: int) -> None:
        """Adds so many seconds to each load's figures, and then waits for the last replies."""
        begin, waiting = time.monotonic(), 0
        for load in self._loads:
            load.rates += [0] * seconds
            load.longest_seconds += [0] * seconds
            for client in load.clients:
                client.sent_at, waiting = begin, waiting + 1
                self._send(client)
        while waiting:
            if not (events := self._poll.poll(REPLY_TIMEOUT_SECONDS)):
                raise BenchError(f"{waiting} clients got no reply in {REPLY_TIMEOUT_SECONDS} s")
            now = time.monotonic()
            # The current second, counted from the end of the figures.
            second = int(now - begin) - seconds
            for descriptor, _ in events:
                client, connection = self._connections[descriptor]
                if (is_right := self._receive(client, connection)) is None:
                    continue
                load, at = client.load, min(second, -1)
                load.longest_seconds[at] = max(load.longest_seconds[at], now - client.sent_at)
                client.request, client.sent_at = next(client.source), now
                if second < 0:
                    load.rates[second] += is_right
                    self._send(client)
                else:
                    waiting -= 1

    def _send(self, client: Client) -> None:
        port = client.load.owners[client.request.slot]
        if not (connection := client.sockets.get(port)):
            connection = client.sockets[port] = self.enter_context(socket.create_connection(("127.0.0.1", port)))
            self._connections[connection.fileno()] = client, connection
            self._poll.register(connection, select.EPOLLIN)
        connection.sendall(client.request.encoded)

    def _receive(self, client: Client, connection: socket.socket) -> bool | None:
        """Whether the reply is right; `None` while it has yet to come."""
        if not (received := connection.recv(4096)):
            raise BenchError("a node closed a client's connection")
        reply, client.received = client.received + received, b""
        if reply == client.request.reply:
            return True
        if client.request.reply.startswith(reply) or not reply.endswith(b"\r\n"):
            client.received = reply
            return None
        if reply.startswith(b"-MOVED "):
            client.load.redirect(client.request.slot, int(reply.rpartition(b":")[2]))
            self._send(client)
            return None
        client.load.errors[reply.decode(errors="replace").strip()] += 1
        return False
