"""A Redis client for asyncio that parses its replies, for loads with many connections and a modest rate."""

import asyncio
from collections.abc import Sequence
from typing import Any

from processes import BenchError
from resp import REPLY_TIMEOUT_SECONDS, encode


async def read_reply(reader: asyncio.StreamReader) -> Any:
    """The next RESP2 reply. An error reply raises `BenchError`, also inside an array."""
    line = await reader.readuntil(b"\r\n")
    kind, text = line[:1], line[1:-2].decode(errors="replace")
    match kind:
        case b"+":
            return text
        case b":":
            return int(text)
        case b"$" | b"*" if text == "-1":
            return None
        case b"$":
            return (await reader.readexactly(int(text) + 2))[:-2].decode(errors="replace")
        case b"*":
            return [await read_reply(reader) for _ in range(int(text))]
    raise BenchError(text)


class Connection:
    """A connection to this machine. Every failure raises `BenchError`, and the next request connects again."""

    def __init__(self, port: int, database: int = 0) -> None:
        self._port, self._database = port, database
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def call(self, *arguments: object) -> Any:
        return (await self.pipeline(arguments))[0]

    async def pipeline(self, *commands: Sequence[object]) -> list[Any]:
        return await self._exchange(b"".join(encode(*command) for command in commands), len(commands))

    async def next_message(self) -> Any:
        return (await self._exchange(b"", 1, timeout=None))[0]

    def close(self) -> None:
        if self._streams:
            self._streams[1].close()
            self._streams = None

    async def _exchange(self, request: bytes, replies: int, timeout: float | None = REPLY_TIMEOUT_SECONDS) -> list[Any]:
        try:
            async with asyncio.timeout(timeout):
                if not self._streams:
                    self._streams = await asyncio.open_connection("127.0.0.1", self._port)
                    await self.call("SELECT", self._database)
                reader, writer = self._streams
                writer.write(request)
                return [await read_reply(reader) for _ in range(replies)]
        except TimeoutError:
            failure = f"no reply in {timeout} s"
        except EOFError:
            failure = "the server closed the connection"
        except (BenchError, OSError) as error:
            failure = str(error)
        self.close()
        raise BenchError(failure)
