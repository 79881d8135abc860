"""Measures the resident memory of seven data sets in a node of `kvorum up` and in redis-server.

One client sends pipelines to the first node's one-Redis port. Each figure is the memory above that of the same server
when it was new and idle, and is taken a few seconds after the last request. Of a cluster the largest node counts.
Needs redis-server. docs/reference/benchmarks.md describes the method.
"""

import argparse
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice
from statistics import geometric_mean
from typing import NamedTuple

from generators import redis_version
from host import describe_machine, resident_bytes
from launcher import count, new_parser, progress
from memory_data import DATA, Data
from processes import BenchError, require, wait_until
from resp import PIPELINE_DEPTH, REPLY_TIMEOUT_SECONDS, call, encode
from servers import Cluster, describe_build, kvorum_up, redis_server
from summary import megabytes, number, print_header, print_row

SETTLE_SECONDS = 4
END_OF_PIPELINE = "end-of-pipeline"


class Figures(NamedTuple):
    """Bytes above the idle size, and what INFO calls `used_memory`."""

    redis: int
    filled: int
    restarted: int
    counted: int


def main() -> None:
    options = parse()
    require(options.kvorum, "redis-server")
    rows = {}
    for data in options.data:
        pipelines = in_pipelines(data)
        redis = measure_redis(data, pipelines, options)
        rows[data.title] = figures = Figures(redis, *measure_kvorum(data, pipelines, options))
        progress(f"{data.name}: {', '.join(megabytes(figure) for figure in figures)} MB")
    print(f"{describe_build(options.kvorum)} beside Redis {redis_version('redis-server')}.")
    print(f"Nodes: {options.nodes}. {describe_machine()}.\n")
    print_table(rows)


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, rounds=None, port=7000)
    parser.epilog = "data:\n" + "\n".join(f"  {data.name:14}{data.title}" for data in DATA)
    parser.add_argument("--kvorum", default="kvorum", help="the binary (default: kvorum on PATH)")
    parser.add_argument("--nodes", type=count, default=3, help="nodes of the cluster (default 3)")
    parser.add_argument("--data", type=select_data, default=DATA, help="such as 'sets,stream' (default: all)")
    return parser.parse_args()


def select_data(text: str) -> list[Data]:
    if unknown := set(text.split(",")) - {data.name for data in DATA}:
        raise argparse.ArgumentTypeError(f"no data is called '{unknown.pop()}'; --help lists them")
    return [data for data in DATA if data.name in text.split(",")]


def in_pipelines(data: Data) -> list[bytes]:
    commands, pipelines = data.commands(data.size), []
    while window := list(islice(commands, PIPELINE_DEPTH)):
        pipelines.append(b"".join(window) + encode("ECHO", END_OF_PIPELINE))
    return pipelines


def fill(port: int, data: Data, pipelines: Sequence[bytes]) -> None:
    with socket.create_connection(("127.0.0.1", port), timeout=REPLY_TIMEOUT_SECONDS) as client:
        for pipeline in pipelines:
            client.sendall(pipeline)
            replies = b""
            while not replies.endswith(f"{END_OF_PIPELINE}\r\n".encode()):
                if not (received := client.recv(1 << 16)):
                    raise BenchError("the server closed the connection")
                replies += received
    require_whole(port, data)


def require_whole(port: int, data: Data) -> None:
    if (found := int(call(port, *data.counter))) != data.size:
        raise BenchError(f"{data.name}: the server has {found} of {data.size}")


def settled(pids: Sequence[int]) -> int:
    time.sleep(SETTLE_SECONDS)
    return max(resident_bytes(pid) for pid in pids)


def measure_redis(data: Data, pipelines: Sequence[bytes], options: argparse.Namespace) -> int:
    with redis_server(options.port, options.dir, ["--appendonly", "yes", "--auto-aof-rewrite-percentage", 0]) as redis:
        idle = resident_bytes(redis.process.pid)
        fill(redis.port, data, pipelines)
        return settled([redis.process.pid]) - idle


def measure_kvorum(data: Data, pipelines: Sequence[bytes], options: argparse.Namespace) -> tuple[int, int, int]:
    with kvorum_up(options.kvorum, options.port, options.dir, nodes=options.nodes, router=False) as cluster:
        port, idle = cluster.one_redis_port, settled(node_pids(cluster))
        fill(port, data, pipelines)
        filled = settled(node_pids(cluster))
        counted = info_field(port, "memory", "used_memory")
        cluster.process.shut_down()
        cluster.process.start_again()
        cluster.wait_until_serving()
        wait_until(lambda: has_loaded(cluster), "a replica does not load its state", seconds=300, pause=0.2)
        require_whole(port, data)
        return filled - idle, settled(node_pids(cluster)) - idle, counted


def info_field(port: int, section: str, name: str) -> int:
    fields = (line.partition(":") for line in call(port, "INFO", section).decode().splitlines())
    return next(int(value) for field, _, value in fields if field == name)


def node_pids(cluster: Cluster) -> list[int]:
    return [info_field(port, "server", "process_id") for port in cluster.one_redis_ports]


def has_loaded(cluster: Cluster) -> bool:
    """Whether all replicas of each shard have applied the same entries."""
    with suppress(OSError):
        applied = [[(group["group"], group["applied"]) for group in cluster.groups(node)] for node in cluster.nodes]
        return all(own and own == applied[0] for own in applied)
    return False


def print_table(rows: dict[str, Figures]) -> None:
    print_header("data", "Redis, MB", "after the fill", "ratio", "after a restart", "ratio", "`used_memory`")
    for title, (redis, filled, restarted, counted) in rows.items():
        cells = (cell for figure in (filled, restarted) for cell in (megabytes(figure), number(figure / redis)))
        print_row(title, megabytes(redis), *cells, megabytes(counted))
    after_fill = geometric_mean(row.filled / row.redis for row in rows.values())
    after_restart = geometric_mean(row.restarted / row.redis for row in rows.values())
    print_row("**geometric mean**", "", "", f"**{number(after_fill)}**", "", f"**{number(after_restart)}**", "")
