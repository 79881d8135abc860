"""The nodes of bench/heal. Each is a process of its own, since `kvorum up` cannot replace or add one."""

import json
import shutil
import signal
import tempfile
from argparse import Namespace
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from host import peak_memory_bytes, reset_peak_memory
from processes import (
    BenchError,
    Daemon,
    daemon,
    require,
    run,
    temporary_directory,
    uninterrupted,
    wait_until,
)
from servers import (
    CLUSTER,
    HTTP,
    ONE_REDIS,
    PEER,
    REPLICA,
    address,
    documented_memory_bytes,
    http,
)

START_SECONDS_MAX = STOP_SECONDS_MAX = CTL_SECONDS_MAX = 60


class Usage(NamedTuple):
    """What a node has used since `Node.reset_usage`, over all its restarts."""

    snapshots_installed: int
    received_bytes: int
    peak_memory_bytes: int
    documented_memory_bytes: int


class Node:
    """A data directory, and the `kvorum node` that runs on it."""

    def __init__(self, command: list[object], port: int, directory: Path, logs: Path) -> None:
        self.port, self.directory = port, directory
        self.http_port, self.one_redis_port = port + HTTP, port + ONE_REDIS
        self._command = [*command, "--dir", directory, "--listen", address(port)]
        self._logs, self._starts = logs, 0
        self._running = ExitStack()
        self._process: Daemon
        # Added to the counters of the running process: those of earlier processes, less those at the reset.
        self._snapshots_offset = self._received_offset = 0
        self._earlier_peak_bytes = self._documented_bytes = 0

    def start(self) -> None:
        def answers() -> bool:
            with suppress(OSError):
                return bool(self.status())
            return False

        self._starts += 1
        ports = [self.port + kind for kind in (CLUSTER, REPLICA, PEER, ONE_REDIS, HTTP)]
        log = self._logs / f"{self.directory.name}.{self._starts}.log"
        self._process = self._running.enter_context(daemon(self._command, log, ports))
        wait_until(answers, f"the node at port {self.port} does not start", START_SECONDS_MAX, pause=0.1)

    def send_signal(self, number: signal.Signals) -> None:
        self._process.send_signal(number)

    def stop(self) -> None:
        """Ends the process as a service manager does."""

        def has_ended() -> bool:
            self._earlier_peak_bytes = max(self._earlier_peak_bytes, peak_memory_bytes(self._process.pid))
            return self._process.has_ended()

        self._snapshots_offset, self._received_offset, self._earlier_peak_bytes, _ = self.usage()
        self.send_signal(signal.SIGTERM)
        wait_until(has_ended, f"the node at port {self.port} does not end after SIGTERM", STOP_SECONDS_MAX)
        self._running.close()

    def kill(self) -> None:
        self._running.close()

    def status(self) -> Any:
        """The process's status. Its field `status` is `None` until the node has joined and read its log."""
        self._process.require_running()
        process = json.loads(http(self.http_port, "/api/v1/status"))
        if process["status"]:
            self._documented_bytes = max(self._documented_bytes, documented_memory_bytes(process["status"]["groups"]))
        return process

    def id(self) -> int:
        if not (status := self.status()["status"]):
            raise BenchError(f"the node at port {self.port} belongs to no cluster")
        return int(status["node"])

    def reset_usage(self) -> None:
        snapshots, received = self._counters()
        self._snapshots_offset, self._received_offset = -snapshots, -received
        self._earlier_peak_bytes = self._documented_bytes = 0
        reset_peak_memory(self._process.pid)
        self.status()

    def usage(self) -> Usage:
        """The documented memory is that for the most data that any status since the reset has shown."""
        snapshots, received = self._counters()
        peak = max(self._earlier_peak_bytes, peak_memory_bytes(self._process.pid))
        return Usage(self._snapshots_offset + snapshots, self._received_offset + received, peak, self._documented_bytes)

    def _counters(self) -> tuple[int, int]:
        if not self.status()["status"]:
            return 0, 0
        lines = (line.rpartition(" ") for line in http(self.http_port, "/metrics").splitlines())
        metrics = {name: value for name, _, value in lines}
        snapshots, received = metrics["kvorum_snapshots_installed_total"], metrics["kvorum_peer_received_bytes_total"]
        return int(float(snapshots)), int(float(received))


class Nodes:
    """The running nodes of one cluster."""

    def __init__(self, options: Namespace, shards: str, directory: Path, logs: Path) -> None:
        self.nodes: list[Node] = []
        self.shards = shards
        self._binary, self._flags = options.binary, options.node_flags
        self._directory, self._logs, self._created = directory, logs, 0

    def start_node(self, port: int, *flags: object) -> Node:
        self._created += 1
        command = [self._binary, "node", *self._flags, *flags]
        node = Node(command, port, self._directory / f"node-{self._created}", self._logs)
        self.nodes.append(node)
        node.start()
        return node

    def join(self, port: int) -> Node:
        """Starts a node with an empty directory."""
        return self.start_node(port, "--join", address(self.nodes[0].http_port))

    def destroy(self, node: Node) -> None:
        """Kills a node and deletes its disk."""
        node.kill()
        self.nodes.remove(node)
        shutil.rmtree(node.directory)

    def ctl(self, *arguments: object) -> str:
        return run(self._binary, "ctl", "--cluster", self.addresses(), *arguments, timeout=CTL_SECONDS_MAX)

    def addresses(self) -> str:
        return ",".join(address(node.http_port) for node in self.nodes)

    def layout(self) -> Any:
        """The shard manager's state: nodes, shards, moves and orders."""
        return json.loads(http(self.nodes[0].http_port, "/api/v1/cluster"))


@contextmanager
def started_nodes(options: Namespace, shards: str) -> Iterator[Nodes]:
    """An empty cluster of three nodes. The end of the block also ends the nodes that joined later."""
    require(options.binary)
    with temporary_directory(options.dir) as directory:
        logs = directory
        if options.logs:
            options.logs.mkdir(parents=True, exist_ok=True)
            logs = Path(tempfile.mkdtemp(prefix="cluster-", dir=options.logs))
        cluster = Nodes(options, shards, directory, logs)
        try:
            for number in (1, 2, 3):
                cluster.start_node(options.port + number)
            cluster.ctl("init", "--nodes", cluster.addresses(), "--shards", shards)
            yield cluster
        finally:
            with uninterrupted(), ExitStack() as kills:
                for node in cluster.nodes:
                    kills.callback(node.kill)
