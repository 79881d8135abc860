"""Starts a cluster whose nodes reach each other only through a relay that delays their bytes."""

import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from processes import daemon, require, run, temporary_directory, wait_until
from servers import CLUSTER, HTTP, ONE_REDIS, PEER, REPLICA, Cluster, address

NODES = (1, 2, 3)
# The relay's port for a port of a node lies so far above it.
RELAYED = 300


@contextmanager
def distant_cluster(binary: str, port: int, parent: str | None, shards: int, round_trip_ms: float) -> Iterator[Cluster]:
    """Three nodes with the ports and threads that `kvorum up` gives them. Clients have no delay."""
    require(binary)
    # Front ends forward requests to the other nodes' ports for cluster clients.
    relayed = {port + kind + node + RELAYED: port + kind + node for kind in (CLUSTER, PEER) for node in NODES}
    relay = [sys.executable, Path(__file__).with_name("relay.py"), round_trip_ms / 2]
    relay += [f"{near}:{far}" for near, far in relayed.items()]
    ports = [port + kind + node for kind in (CLUSTER, REPLICA, PEER, ONE_REDIS, HTTP) for node in NODES]
    with temporary_directory(parent) as directory, daemon(relay, directory / "relay.log", relayed) as relaying:
        relaying.wait_for_log("ready")
        commands = (node_command(binary, directory / f"node-{node}", port + node) for node in NODES)
        log = directory / "nodes.log"
        with daemon(["sh", "-c", " & ".join([*commands, "wait"])], log, ports) as process:
            process.wait_for_log("is a new node")
            wait_until(lambda: log.read_text().count("is a new node") == len(NODES), "a node does not start")
            nodes = ",".join(address(port + HTTP + node) for node in NODES)
            run(binary, "ctl", "init", "--nodes", nodes, "--shards", shards)
            cluster = Cluster(binary, process, directory, port, len(NODES))
            cluster.wait_for_all_nodes()
            yield cluster


def node_command(binary: str, directory: Path, port: int) -> str:
    flags = {
        "dir": directory,
        "nodes-here": len(NODES),
        "listen": address(port),
        "advertise": address(port + RELAYED),
        "advertise-peer": address(port + PEER + RELAYED),
    }
    return shlex.join([binary, "node", *(f"--{name}={value}" for name, value in flags.items())])
