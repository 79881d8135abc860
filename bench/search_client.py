"""A client for FT.* commands, whose arguments may be binary and whose replies are nested."""

import time
from argparse import Namespace
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from processes import BenchError, wait_until
from resp import Client
from servers import PORTS_PER_CLUSTER, Cluster, kvorum_up

INDEX, PREFIX = "documents", "document:"
INDEXING_SECONDS_MAX = 3600


def command(*arguments: object) -> bytes:
    parts = [argument if isinstance(argument, bytes) else str(argument).encode() for argument in arguments]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


def write_document(document: int, *fields: object) -> bytes:
    return command("HSET", f"{PREFIX}{document}", *fields)


class SearchClient(Client):
    def __init__(self, port: int) -> None:
        super().__init__(port)
        self._replies = self._socket.makefile("rb")

    def __exit__(self, *_: object) -> None:
        self._replies.close()
        super().__exit__()

    def send(self, commands: bytes) -> None:
        self._socket.sendall(commands)

    def receive(self) -> Any:
        """The next reply, in RESP2."""
        line = self._replies.readline().rstrip()
        kind, rest = line[:1], line[1:]
        if kind == b"$":
            return None if rest == b"-1" else self._replies.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.receive() for _ in range(int(rest))]
        if kind == b":":
            return int(rest)
        if kind == b"+":
            return rest
        raise BenchError(f"the server replied {line.decode(errors='replace') or 'nothing'}")

    def ask(self, request: bytes) -> Any:
        self.send(request)
        return self.receive()

    def build_index(self, documents: int, *schema: object) -> float:
        """Indexes the documents that are there, and returns the seconds that it took."""
        begin = time.monotonic()
        self.call("FT.CREATE", INDEX, "ON", "HASH", "PREFIX", 1, PREFIX, "SCHEMA", *schema)
        self.wait_for_index(documents)
        return time.monotonic() - begin

    def wait_for_index(self, documents: int) -> None:
        """Until the index is complete, searches are partly exact: too slow, and with too good a recall."""
        wait_until(self._is_complete, "the index is not complete", INDEXING_SECONDS_MAX, pause=0.5)
        if (indexed := self._info(b"num_docs")) != documents:
            raise BenchError(f"the index has {indexed:.0f} of {documents} documents")

    def index_bytes(self) -> float:
        return self._info(b"total_index_memory_sz_mb") * 2**20

    def _is_complete(self) -> bool:
        return not (self._info(b"indexing") or self._info(b"unlinked_vectors"))

    def _info(self, name: bytes) -> float:
        reply = self.ask(command("FT.INFO", INDEX))
        return float(dict(zip(reply[::2], reply[1::2], strict=True))[name])


@contextmanager
def one_node(options: Namespace, number: int = 0) -> Iterator[tuple[Cluster, SearchClient]]:
    """An empty node with one shard. Nodes that run at the same time need different numbers."""
    port = options.port + number * PORTS_PER_CLUSTER
    with (
        kvorum_up(options.binary, port, options.dir, nodes=1, shards=1, router=False) as node,
        SearchClient(node.one_redis_port) as client,
    ):
        yield node, client
