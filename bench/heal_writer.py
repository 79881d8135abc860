"""The data of bench/heal, and the client that keeps overwriting it.

`kvorum bench run` cannot do this. It runs for a fixed time at one address, and all its values are the same, so a replica
that missed an overwrite would still have the right hash.
"""

import random
import selectors
import socket
import threading
import time
from collections import Counter, defaultdict
from statistics import median
from typing import NamedTuple, Self

from launcher import progress
from processes import BenchError, uninterrupted, wait_until
from resp import REPLY_TIMEOUT_SECONDS, Client

NOISE_BYTES = 16 << 20
FILL_BATCH_BYTES = 4_000_000
# Requests are due in bursts, since a wake-up for each would cost more than sending it.
BURST_SECONDS = 0.005
# The writer makes up for a pause of this length. Older requests are never sent, and lower the reported rate.
BACKLOG_SECONDS_MAX = 5


class Dataset:
    """A fixed set of keys, with random values that do not compress."""

    def __init__(self, keys: int, value_bytes: int) -> None:
        self.keys, self.value_bytes = keys, value_bytes
        self._rng = random.Random(1)
        self._noise = self._rng.randbytes(NOISE_BYTES + value_bytes)

    def write(self, number: int) -> bytes:
        start = self._rng.randrange(NOISE_BYTES)
        value = self._noise[start : start + self.value_bytes]
        return b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$%d\r\n%s\r\n" % (number, len(value), value)

    def overwrite(self) -> bytes:
        return self.write(self._rng.randrange(self.keys))


def fill(port: int, dataset: Dataset) -> None:
    batch = min(2000, max(1, FILL_BATCH_BYTES // dataset.value_bytes))
    began = reported = time.monotonic()
    with Client(port) as client:
        for first in range(0, dataset.keys, batch):
            client.pipe(dataset.write(number) for number in range(first, min(first + batch, dataset.keys)))
            if time.monotonic() - reported > 5:
                reported = time.monotonic()
                progress(f"  filled {100 * first // dataset.keys} %")
    progress(f"  filled in {time.monotonic() - began:.0f} s")


class Request(NamedTuple):
    port: int
    due: float
    sent: float
    reply: bytearray


class Writer:
    """Overwrites random keys at a fixed rate until the end of the block, in a thread.

    The writer is a plain pool of connections, with one SET at a time on each. It has no session and repeats nothing.
    A latency counts from the moment at which its request was due, so it includes the wait for a free connection.
    """

    def __init__(self, port: int, dataset: Dataset, bytes_per_second: float, connections_max: int) -> None:
        self.port = port
        self.written_bytes = 0
        self.errors: Counter[str] = Counter()
        self._dataset, self._connections_max = dataset, connections_max
        self._interval = dataset.value_bytes / bytes_per_second
        self._latencies_by_second: defaultdict[int, list[float]] = defaultdict(list)
        self._idle: defaultdict[int, list[socket.socket]] = defaultdict(list)
        self._busy: dict[socket.socket, Request] = {}
        self._selector = selectors.DefaultSelector()
        # The port of the thread's latest round. Once it equals `port`, no new request goes to another port.
        self._sending_port = port
        self._is_stopping = False
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        # The thread inherits the blocked signals. Otherwise it would receive those that a clean-up delays.
        with uninterrupted():
            self._thread.start()
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        has_crashed, self._is_stopping = not self._thread.is_alive(), True
        if failure is None:
            self._thread.join(2 * REPLY_TIMEOUT_SECONDS)
            if has_crashed or self._thread.is_alive():
                raise BenchError("the writer failed")

    def move_to(self, port: int) -> None:
        """Sends new requests to another node, and waits for the replies of the former, as a load balancer does."""

        def has_moved() -> bool:
            return self._sending_port == port and all(request.port == port for request in self._busy.copy().values())

        self.port = port
        wait_until(has_moved, "the writer cannot change its node", 2 * REPLY_TIMEOUT_SECONDS)

    def p99_ms(self, since: float) -> tuple[float, float]:
        """The p99 of the median second and of the worst, for requests due from `since` on. Call it after the block."""
        seconds = [sorted(found) for second, found in self._latencies_by_second.items() if second >= int(since)]
        p99 = [1000 * found[len(found) * 99 // 100] for found in seconds] or [0]
        return median(p99), max(p99)

    def _run(self) -> None:
        due = time.monotonic()
        while not self._is_stopping or self._busy:
            now, self._sending_port = time.monotonic(), self.port
            due, burst = max(due, now - BACKLOG_SECONDS_MAX), now - now % BURST_SECONDS
            while due <= burst and len(self._busy) < self._connections_max and not self._is_stopping:
                self._send(self._sending_port, due + -due % BURST_SECONDS)
                due += self._interval
            for key, _ in self._selector.select(burst + BURST_SECONDS - time.monotonic()):
                self._receive(key.data)
            oldest = next(iter(self._busy), None)
            if oldest and now - self._busy[oldest].sent > REPLY_TIMEOUT_SECONDS:
                self._fail(oldest, f"no reply in {REPLY_TIMEOUT_SECONDS} s")
        for key in list(self._selector.get_map().values()):
            key.data.close()
        self._selector.close()

    def _send(self, port: int, due: float) -> None:
        try:
            connection = self._idle[port].pop() if self._idle[port] else self._connect(port)
        except OSError as error:
            self.errors[f"cannot connect: {error}"] += 1
            return
        self._busy[connection] = Request(port, due, time.monotonic(), bytearray())
        try:
            connection.sendall(self._dataset.overwrite())
        except OSError as error:
            self._fail(connection, str(error))

    def _connect(self, port: int) -> socket.socket:
        connection = socket.create_connection(("127.0.0.1", port), timeout=REPLY_TIMEOUT_SECONDS)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._selector.register(connection, selectors.EVENT_READ, connection)
        return connection

    def _receive(self, connection: socket.socket) -> None:
        if connection not in self._busy:
            # The node closed an idle connection, as one does that stops after `move_to`. No request is lost.
            next(pool for pool in self._idle.values() if connection in pool).remove(connection)
            self._close(connection)
            return
        try:
            received = connection.recv(4096)
        except OSError:
            received = b""
        if not received:
            self._fail(connection, "the node closed the connection")
            return
        request = self._busy[connection]
        request.reply.extend(received)
        if not request.reply.endswith(b"\r\n"):
            return
        self._latencies_by_second[int(request.due)].append(time.monotonic() - request.due)
        if request.reply == b"+OK\r\n":
            self.written_bytes += self._dataset.value_bytes
        else:
            self.errors[request.reply.decode(errors="replace").strip()] += 1
        del self._busy[connection]
        self._idle[request.port].append(connection)

    def _fail(self, connection: socket.socket, reason: str) -> None:
        self.errors[reason] += 1
        del self._busy[connection]
        self._close(connection)

    def _close(self, connection: socket.socket) -> None:
        self._selector.unregister(connection)
        connection.close()
