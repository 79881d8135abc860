"""Starts a kvorum cluster or a redis-server on loopback, with empty data, for the length of a `with` block."""

import json
import shutil
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from processes import Daemon, daemon, require, run, temporary_directory, wait_until
from resp import call, parse_info

# Distances from `kvorum up --port`, as in a cluster with default ports. Node i adds i to all but the router's.
CLUSTER, REPLICA, PEER, ONE_REDIS, HTTP, ROUTER = 0, 50, 100, 150, 200, 379
PORTS_PER_CLUSTER = 500
# An AOF rewrite would slow Redis in some runs, and go on into those of the next server.
DURABLE = ("--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0")
# The table at the top of docs/operate/sizing.md.
MEMORY_PER_DATA_BYTE, MEMORY_PER_REPLICA_BYTES, MEMORY_OF_PROCESS_BYTES = 1.8, 64 << 20, 64 << 20

_without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def address(port: int) -> str:
    return f"127.0.0.1:{port}"


def http(port: int, path: str, body: bytes | None = None, timeout: float = 10) -> str:
    with _without_proxy.open(f"http://{address(port)}{path}", body, timeout=timeout) as reply:
        return str(reply.read(), "utf-8")


def documented_memory_bytes(groups: Any) -> int:
    """The most memory that a node with these replicas should need."""
    data_bytes = sum(group["memory_bytes"] for group in groups)
    return int(MEMORY_PER_DATA_BYTE * data_bytes) + MEMORY_PER_REPLICA_BYTES * len(groups) + MEMORY_OF_PROCESS_BYTES


class Cluster:
    """A running `kvorum up`. Nodes and shards count from 1."""

    def __init__(self, binary: str, process: Daemon, directory: Path, base_port: int, nodes: int) -> None:
        self.binary, self.process, self.directory = binary, process, directory
        self.one_redis_port = base_port + ONE_REDIS + 1
        self.router_port = base_port + ROUTER
        self._base_port, self.nodes = base_port, range(1, nodes + 1)
        self.one_redis_ports = [base_port + ONE_REDIS + node for node in self.nodes]

    def wait_until_serving(self) -> None:
        self.process.wait_for_log("\nready\n")

    def wait_for_all_nodes(self) -> None:
        def are_ready() -> bool:
            with suppress(OSError):
                return all(self.status(node)["ready"] for node in self.nodes)
            return False

        wait_until(are_ready, "a node does not get ready", pause=0.1)

    def settle_primaries(self) -> None:
        """Gets the primaries to the same nodes in every run: a forwarded request costs more than a local one."""
        for shard in self.layout()["shards"]:
            # A single shard prefers no node, so any of them may have won its election.
            if shard["preferred"] is None:
                self.ctl("primary", "transfer", shard["shard"], 1)
        wait_until(
            lambda: all(self.primary(shard["shard"]) == shard["preferred"] for shard in self.layout()["shards"]),
            "the primaries do not reach their preferred nodes",
        )

    def cluster_client_flags(self) -> list[object]:
        """The flags with which `kvorum bench run` sends each request to its primary."""
        return ["--cluster", "--address", ",".join(address(self._base_port + node) for node in self.nodes)]

    def ctl(self, *arguments: object) -> str:
        return run(self.binary, "ctl", "--cluster", address(self._base_port + HTTP + 1), *arguments)

    def status(self, node: int) -> Any:
        return json.loads(self._get(node, "/api/v1/status"))

    def groups(self, node: int) -> Any:
        """The status of each shard's replica on a node; empty while the node starts."""
        status = self.status(node)["status"]
        return status["groups"] if status else []

    def layout(self) -> Any:
        """The shard manager's state: shards, slots and moves."""
        return json.loads(self._get(1, "/api/v1/cluster"))

    def metric(self, name: str) -> float:
        """The sum of a metric over all nodes."""
        return sum(self.metrics(node).get(name, 0) for node in self.nodes)

    def metrics(self, node: int) -> dict[str, float]:
        """A node's metrics that have no labels."""
        lines = (line.split() for line in self._get(node, "/metrics").splitlines() if "{" not in line)
        return {words[0]: float(words[1]) for words in lines if len(words) == 2}

    def terms(self) -> int:
        """The sum of the Raft terms of all shards and the shard manager. Each election adds one."""
        terms: dict[int, int] = {}
        for status in filter(None, (self.status(node)["status"] for node in self.nodes)):
            for group in filter(None, [status["manager"], *status["groups"]]):
                terms[group["group"]] = max(group["term"], terms.get(group["group"], 0))
        return sum(terms.values())

    def copy_logs(self, target: Path) -> None:
        target.mkdir(parents=True, exist_ok=True)
        for log in self.directory.glob("*.log"):
            shutil.copy(log, target)

    def committed_entries(self) -> int:
        """The Raft entries that all shards have committed. An entry counts once, however many replicas have it."""
        commits: dict[int, int] = {}
        for node in self.nodes:
            for group in self.groups(node):
                commits[group["group"]] = max(group["commit"], commits.get(group["group"], 0))
        return sum(commits.values())

    def primary(self, shard: int) -> int:
        leaders: list[int] = []

        def has_leader() -> bool:
            for node in self.nodes:
                with suppress(OSError):
                    if any(group["group"] == shard and group["role"] == "leader" for group in self.groups(node)):
                        leaders.append(node)
            return bool(leaders)

        wait_until(has_leader, f"shard {shard} has no primary")
        return leaders[0]

    def primary_port(self, shard: int) -> int:
        return self._base_port + CLUSTER + self.primary(shard)

    def _get(self, node: int, path: str) -> str:
        return http(self._base_port + HTTP + node, path)


@contextmanager
def kvorum_up(
    binary: str, port: int, parent: str | None, *flags: object, nodes: int = 3, shards: int = 3, router: bool = True
) -> Iterator[Cluster]:
    require(binary)
    ports = [port + kind + node for kind in (CLUSTER, REPLICA, PEER, ONE_REDIS, HTTP) for node in range(1, nodes + 1)]
    if router:
        ports += [port + ROUTER, port + ROUTER + 1]
    with temporary_directory(parent) as directory:
        command = [binary, "up", "--dir", directory / "data", "--nodes", nodes, "--shards", shards, *flags]
        command += ["--port", port, "--router-port", port + ROUTER if router else 0]
        with daemon(command, directory / "up.log", ports) as process:
            cluster = Cluster(binary, process, directory / "data", port, nodes)
            cluster.wait_until_serving()
            yield cluster


class Redis(NamedTuple):
    process: Daemon
    directory: Path
    port: int
    replicas: Sequence[Daemon] = ()

    def pids(self) -> list[int]:
        return [pid for process in (self.process, *self.replicas) for pid in process.pids()]


@contextmanager
def redis_server(
    port: int, parent: str | None, settings: Sequence[object] = DURABLE, program: str = "redis-server"
) -> Iterator[Redis]:
    require(program)
    with temporary_directory(parent) as directory:
        command = [program, "--bind", "127.0.0.1", "--port", port, "--dir", directory, "--save", "", *settings]
        with daemon(command, directory / "redis.log", [port]) as process:
            process.wait_for_log("Ready to accept connections")
            yield Redis(process, directory, port)


@contextmanager
def three_redis(port: int, parent: str | None, program: str = "redis-server") -> Iterator[Redis]:
    """A Redis and two replicas on the next ports. All sync each write, but the master does not wait for the others."""
    with ExitStack() as stack:
        master = stack.enter_context(redis_server(port, parent, [*DURABLE, "--repl-diskless-sync-delay", 0], program))
        following = [*DURABLE, "--replicaof", "127.0.0.1", port]
        starts = (redis_server(port + number, parent, following, program) for number in (1, 2))
        replicas = [stack.enter_context(start).process for start in starts]
        wait_until(lambda: is_following(port + 1) and is_following(port + 2), f"a replica of {program} does not attach")
        yield master._replace(replicas=replicas)


def is_following(port: int) -> bool:
    """Whether a replica has its master's data, and has started its own AOF."""
    info = parse_info(call(port, "INFO", "replication", "persistence"))
    is_rewriting = "1" in (info["aof_rewrite_in_progress"], info["aof_rewrite_scheduled"])
    return info["master_link_status"] == "up" and info["aof_enabled"] == "1" and not is_rewriting


def describe_build(binary: str) -> str:
    """The version, and the last line of the help if that names the build."""
    version, last_line = run(binary, "--version").strip(), run(binary, "--help").splitlines()[-1]
    return f"{version} ({last_line.removeprefix('Build: ')} build)" if last_line.startswith("Build: ") else version
