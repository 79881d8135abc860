"""The loads of bench/overload. Each runs as a closed loop without a rate, and as an open loop with one."""

import random
import selectors
import socket
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import NamedTuple

from generators import kvorum_bench
from resp import encode, key
from servers import Cluster, address

KEYS, VALUE_BYTES = 100_000, 100
WARM_UP_SECONDS = 1
PIPELINE_DEPTH = 1000


class Served(NamedTuple):
    """The successful requests a second after the warm-up, and all errors."""

    rate: float
    errors: dict[str, int]


def single_requests(cluster: Cluster, clients: int, seconds: int, rate: int | None) -> Served:
    flags = ["--address", ",".join(map(address, cluster.one_redis_ports)), "--clients", clients, "--keys", KEYS]
    flags += ["--value-size", VALUE_BYTES, "--seconds", WARM_UP_SECONDS + seconds, *(["--rate", rate] if rate else [])]
    result = kvorum_bench(cluster.binary, *flags, allow_errors=True)
    rows = result["seconds"]
    served = sum(row["reads"]["requests"] + row["writes"]["requests"] for row in rows[WARM_UP_SECONDS:])
    lasted = max(seconds, rows[-1]["at_seconds"] - WARM_UP_SECONDS)
    return Served(served / lasted, result["errors"] | ({"missing key": result["misses"]} if result["misses"] else {}))


class Writer:
    """A connection that sends pipelines of SET without blocking, and counts the replies."""

    def __init__(self, connection: socket.socket, errors: Counter[str]) -> None:
        connection.setblocking(False)
        self._connection, self._errors = connection, errors
        self._unsent, self._unfinished = memoryview(b""), b""
        self.started = self.answered = 0

    def send(self, due: float, pipelines: list[bytes]) -> None:
        """Starts pipelines until more than `due` requests have started, or the socket is full."""
        # `receive` reports a broken connection.
        with suppress(BlockingIOError, ConnectionError):
            while self._unsent or self.started <= due:
                if not self._unsent:
                    self._unsent = memoryview(random.choice(pipelines))
                    self.started += PIPELINE_DEPTH
                self._unsent = self._unsent[self._connection.send(self._unsent) :]

    def receive(self) -> int | None:
        """The number of new successful replies, or `None` if the connection has ended."""
        received = b""
        with suppress(ConnectionError):
            received = self._connection.recv(1 << 16)
        if not received:
            self._errors["the server closed the connection"] += 1
            return None
        data = self._unfinished + received
        lines, _, self._unfinished = data.rpartition(b"\n")
        replies, successes = data.count(b"\n"), data.count(b"+OK\r\n")
        if successes < replies:
            self._errors.update(line[1:].split()[0].decode() for line in lines.splitlines() if line != b"+OK")
        self.answered += replies
        return successes


def pipelines(cluster: Cluster, clients: int, seconds: int, rate: int | None) -> Served:
    """With a rate, the clients never wait for replies, unlike those of `kvorum bench run`. Only TCP holds them back."""
    commands = [encode("SET", key(number), "x" * VALUE_BYTES) for number in range(KEYS)]
    batches = [b"".join(random.sample(commands, PIPELINE_DEPTH)) for _ in range(500)]
    errors: Counter[str] = Counter()
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        writers, ports = [], cluster.one_redis_ports
        for index in range(clients):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", ports[index % len(ports)])))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            writers.append(Writer(connection, errors))
            selector.register(connection, selectors.EVENT_READ, writers[-1])
        began, served, next_send = time.monotonic(), 0, 0.0
        while (now := time.monotonic() - began) < WARM_UP_SECONDS + seconds:
            if not rate or now >= next_send:
                next_send = now + 0.02
                for index, writer in enumerate(writers):
                    writer.send((now * rate - index * PIPELINE_DEPTH) / clients if rate else writer.answered, batches)
            for ready, _ in selector.select(0.01):
                if (successes := ready.data.receive()) is None:
                    selector.unregister(ready.fileobj)
                elif now >= WARM_UP_SECONDS:
                    served += successes
    return Served(served / seconds, dict(errors))


class Load(NamedTuple):
    run: Callable[[Cluster, int, int, int | None], Served]
    # The numbers of clients among which the best rate is sought.
    probe_clients: tuple[int, ...]
    overload_clients: int


LOADS = {"requests": Load(single_requests, (60, 240, 960), 3840), "pipelines": Load(pipelines, (3, 12, 48), 192)}
