"""A Redis client for asyncio that parses its replies, for loads with many connections and a modest rate.

It shares the cores with the servers, and its own delays count as theirs. So an exchange costs one future, and neither a
coroutine for each line nor a timer of its own.
"""

import asyncio
import math
from collections.abc import Sequence
from typing import Any

from processes import BenchError
from resp import REPLY_TIMEOUT_SECONDS, encode


def parse_reply(data: bytes, start: int = 0) -> tuple[Any, int]:
    """The RESP2 reply at `start`, and its end.

    An incomplete reply raises `EOFError`. An error reply raises `BenchError`, also inside an array.
    """
    if (end := data.find(b"\r\n", start)) < 0:
        raise EOFError
    kind, text, end = data[start : start + 1], data[start + 1 : end], end + 2
    match kind:
        case b"+":
            return text.decode(errors="replace"), end
        case b":":
            return int(text), end
        case b"$" | b"*" if text == b"-1":
            return None, end
        case b"$":
            if len(data) < (last := end + int(text)) + 2:
                raise EOFError
            return data[end:last].decode(errors="replace"), last + 2
        case b"*":
            items = []
            for _ in range(int(text)):
                item, end = parse_reply(data, end)
                items.append(item)
            return items, end
    raise BenchError(text.decode(errors="replace"))


class Replies(asyncio.Protocol):
    """The replies that arrive at one socket."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._received, self._is_closed = b"", False
        self._wanted, self._deadline = 0, math.inf
        self._waiter: asyncio.Future[list[Any]] | None = None
        self._timer: asyncio.TimerHandle | None = None

    def take(self, count: int, seconds: float) -> asyncio.Future[list[Any]]:
        self._wanted, self._deadline = count, self._loop.time() + seconds
        waiter = self._waiter = self._loop.create_future()
        if not self._timer:
            self._watch_deadline()
        if self._received or self._is_closed:
            self.data_received(b"")
        return waiter

    def data_received(self, data: bytes) -> None:
        self._received += data
        if not self._waiter or self._waiter.done():
            return
        replies, end = [], 0
        try:
            for _ in range(self._wanted):
                reply, end = parse_reply(self._received, end)
                replies.append(reply)
        except EOFError:
            if self._is_closed:
                self._waiter.set_exception(BenchError("the server closed the connection"))
        except BenchError as error:
            self._waiter.set_exception(error)
        else:
            self._received = self._received[end:]
            self._waiter.set_result(replies)

    def connection_lost(self, _: Exception | None) -> None:
        self._is_closed = True
        self.data_received(b"")

    def _watch_deadline(self) -> None:
        self._timer = None
        if not self._waiter or self._waiter.done() or self._deadline == math.inf:
            return
        if self._loop.time() < self._deadline:
            self._timer = self._loop.call_at(self._deadline, self._watch_deadline)
        else:
            self._waiter.set_exception(BenchError(f"no reply in {REPLY_TIMEOUT_SECONDS} s"))


class Connection:
    """A connection to this machine. Every failure raises `BenchError`, and the next request connects again."""

    def __init__(self, port: int, database: int = 0) -> None:
        self._port, self._database = port, database
        self._socket: tuple[asyncio.Transport, Replies] | None = None

    async def call(self, *arguments: object) -> Any:
        return (await self._exchange(encode(*arguments), 1))[0]

    async def pipeline(self, *commands: Sequence[object]) -> list[Any]:
        return await self._exchange(b"".join([encode(*command) for command in commands]), len(commands))

    async def next_message(self) -> Any:
        return (await self._exchange(b"", 1, math.inf))[0]

    def close(self) -> None:
        if self._socket:
            self._socket[0].close()
            self._socket = None

    async def _exchange(self, request: bytes, count: int, seconds: float = REPLY_TIMEOUT_SECONDS) -> list[Any]:
        try:
            if not self._socket:
                self._socket = await asyncio.get_running_loop().create_connection(Replies, "127.0.0.1", self._port)
                await self.call("SELECT", self._database)
            transport, replies = self._socket
            transport.write(request)
            return await replies.take(count, seconds)
        except (BenchError, OSError) as error:
            self.close()
            raise BenchError(str(error)) from None
