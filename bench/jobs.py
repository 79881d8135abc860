"""Measures a BullMQ queue on a durable Redis, and on three nodes with three shards and with one.

One producer adds jobs one after the other, and then one worker does them. Prints medians of alternated rounds: both
rates, the servers' processor time for a job, and the log that a job takes on each node. Needs redis-server, node, and
`npm install bullmq ioredis` in a folder whose node_modules is $NODE_PATH.
"""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import NamedTuple

from alternation import run_rounds
from host import processor_seconds
from launcher import count as at_least_one
from launcher import counts, new_parser
from processes import require, run
from resp import Client
from servers import PORTS_PER_CLUSTER, Cluster, kvorum_up, redis_server
from summary import number, print_header, print_row, ratios, with_range

PROGRAM = Path(__file__).with_name("jobs.js")
QUEUE_NUMBERS = count()


class Server(NamedTuple):
    name: str
    port: int
    pids: list[int]
    log_bytes: Callable[[], float]


class Result(NamedTuple):
    added_per_second: float
    done_per_second: float
    processor_us: float
    log_kilobytes: float


def appended_bytes(port: int) -> float:
    with Client(port) as client:
        fields = dict(line.split(b":", 1) for line in client.call("INFO", "persistence").splitlines()[1:])
    return float(fields[b"aof_current_size"])


def logged_bytes(cluster: Cluster) -> float:
    return cluster.metric("kvorum_log_written_bytes_total") / len(cluster.nodes)


def measure(server: Server, jobs: int, concurrency: int) -> Result:
    spent, logged = processor_seconds(server.pids), server.log_bytes()
    added, done = run("node", PROGRAM, server.port, f"queue-{next(QUEUE_NUMBERS)}", jobs, concurrency).split()
    processor_us = (processor_seconds(server.pids) - spent) * 1e6 / jobs
    return Result(float(added), float(done), processor_us, (server.log_bytes() - logged) / 1000 / jobs)


def main() -> None:
    parser = new_parser(__doc__, rounds=3)
    parser.add_argument("binary")
    parser.add_argument("--jobs", type=at_least_one, default=3000, help="jobs in a run (default 3000)")
    parser.add_argument("--concurrency", type=counts, default="1,50", help="of the worker (default 1,50)")
    options = parser.parse_args()
    require("node")
    with ExitStack() as stack:
        redis = stack.enter_context(redis_server(options.port, options.dir))
        servers = [Server("Redis", redis.port, redis.pids(), partial(appended_bytes, redis.port))]
        for at, shards in enumerate((3, 1), 1):
            port = options.port + at * PORTS_PER_CLUSTER
            cluster = stack.enter_context(kvorum_up(options.binary, port, options.dir, shards=shards, router=False))
            cluster.settle_primaries()
            log_bytes = partial(logged_bytes, cluster)
            servers.append(Server(f"3:{shards}", cluster.one_redis_port, cluster.process.pids(), log_bytes))
        results: dict[tuple[int, str], list[Result]] = {}
        for concurrency in options.concurrency:
            sides = {server.name: partial(measure, server, options.jobs, concurrency) for server in servers}
            rounds = run_rounds(sides, options.rounds)
            results |= {(concurrency, name): [one.figures[name] for one in rounds] for name in sides}
    print_header("concurrency", "server", "added/s", "done/s", "processor, us", "log, kB", "done, of Redis")
    for (concurrency, name), runs in results.items():
        done, of_redis = ([one.done_per_second for one in results[concurrency, key]] for key in (name, "Redis"))
        medians = (number(median(figures)) for figures in zip(*runs, strict=True))
        print_row(str(concurrency), name, *medians, with_range(ratios(done, of_redis)))
