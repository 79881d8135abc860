"""Passes TCP connections on, with a delay in each direction. It needs no privilege and no kernel module.

    relay.py MILLISECONDS PORT:TARGET ...

It stands for the length of a cable, not for its bandwidth or its losses. All ports are on loopback.
"""

import select
import socket
import sys
import time
from collections import deque
from dataclasses import dataclass, field

READ_BYTES = 1 << 18


@dataclass
class End:
    """One of the two sockets of a connection."""

    other: socket.socket
    # Bytes that are due at this socket, which it has not taken yet.
    unsent: bytearray = field(default_factory=bytearray)
    # The other socket has ended, and the delay has passed.
    is_last: bool = False


class Relay:
    def __init__(self, seconds: float, targets: dict[int, int]) -> None:
        self._seconds = seconds
        self._listeners = {socket.create_server(("127.0.0.1", port)): target for port, target in targets.items()}
        self._ends: dict[socket.socket, End] = {}
        self._reading = set(self._listeners)
        self._blocked: set[socket.socket] = set()
        # When, where and what; no bytes stand for the end of the stream.
        self._travelling: deque[tuple[float, socket.socket, bytes]] = deque()

    def turn(self) -> None:
        # select takes its timeout in microseconds. epoll and asyncio round it up to a millisecond.
        timeout = max(0, self._travelling[0][0] - time.monotonic()) if self._travelling else None
        readable, writable, _ = select.select(self._reading, self._blocked, [], timeout)
        for source in readable:
            if source in self._listeners:
                self._accept(source)
            else:
                self._read(source)
        while self._travelling and self._travelling[0][0] <= time.monotonic():
            _, target, data = self._travelling.popleft()
            if end := self._ends.get(target):
                end.unsent += data
                end.is_last = not data
                writable.append(target)
        for target in set(writable):
            self._write(target)

    def _accept(self, listener: socket.socket) -> None:
        near, _ = listener.accept()
        try:
            far = socket.create_connection(("127.0.0.1", self._listeners[listener]))
        except OSError:
            near.close()
            return
        for own, other in ((near, far), (far, near)):
            own.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            own.setblocking(False)
            self._ends[own] = End(other)
            self._reading.add(own)

    def _read(self, source: socket.socket) -> None:
        try:
            data = source.recv(READ_BYTES)
        except OSError:
            data = b""
        if not data:
            self._reading.remove(source)
        self._travelling.append((time.monotonic() + self._seconds, self._ends[source].other, data))

    def _write(self, target: socket.socket) -> None:
        if (end := self._ends.get(target)) is None:
            return
        try:
            del end.unsent[: target.send(end.unsent)]
        except BlockingIOError:
            pass
        except OSError:
            end.unsent.clear()
        if end.unsent:
            self._blocked.add(target)
            return
        self._blocked.discard(target)
        if end.is_last:
            for own in (target, end.other):
                del self._ends[own]
                self._reading.discard(own)
                self._blocked.discard(own)
                own.close()


def main() -> None:
    pairs = (argument.split(":") for argument in sys.argv[2:])
    relay = Relay(float(sys.argv[1]) / 1000, {int(port): int(target) for port, target in pairs})
    print("ready", flush=True)
    while True:
        relay.turn()


if __name__ == "__main__":
    main()
