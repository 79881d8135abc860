"""Measures programs that keep their only copy in Redis.

Each runs on a durable Redis, on the default cluster and on three nodes with one shard, in alternated rounds. Prints
medians, the ratio default/one shard with its quartiles, and the Raft entries that a run on the default cluster commits.
Needs redis-server and redis-benchmark, and for their rows juicefs with FUSE, rspamd 3.12 and redis_exporter.
"""

import re
import shutil
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import NamedTuple

from alternation import alternate
from generators import redis_benchmark
from launcher import add_only, new_parser
from processes import BenchError, daemon, require, run, temporary_directory
from programs_rspamd import mail, rspamd
from resp import Client, encode, key
from servers import PORTS_PER_CLUSTER, Cluster, address, http, kvorum_up, redis_server
from summary import number, print_header, print_row, ratios, with_quartiles

FILES, MAILS, LONG_MAILS, LEARNED_MAILS, SCANNED_KEYS, READ_KEYS, READS = 400, 100, 10, 20, 100_000, 10_000, 30_000
# The tokens of a long mail have more bytes than a key may have.
WORDS, LONG_WORDS = 100, 7000
# JuiceFS lets the kernel keep names and attributes for a second.
KERNEL_CACHE_SECONDS = 1.2
COMPUTED_KEY = "return redis.call('GET', 'key:' .. redis.call('HGET', KEYS[1], ARGV[1]))"


class Site(NamedTuple):
    port: int
    # For a program that runs beside the server.
    spare_port: int
    parent: str | None


Run = Callable[[], float]
Prepare = Callable[[Site], AbstractContextManager[Run]]


def timed(work: Callable[[], object]) -> float:
    begin = time.perf_counter()
    work()
    return time.perf_counter() - begin


@contextmanager
def juicefs(site: Site) -> Iterator[Path]:
    """A new file system with its metadata at the site, and without usage reports."""
    require("juicefs")
    with temporary_directory(site.parent) as directory:
        url, mount_point = f"redis://{address(site.port)}/1", directory / "mount"
        run("juicefs", "--no-agent", "format", "--storage", "file", "--bucket", f"{directory}/objects/", url, "bench")
        command = ["juicefs", "--no-agent", "mount", "--no-usage-report", "--no-syslog", "--backup-meta", "0"]
        command += ["--cache-dir", "memory", "--metrics", address(site.spare_port), url, str(mount_point)]
        with daemon(command, directory / "juicefs.log", [site.spare_port]) as process:
            process.wait_for_log("is ready at")
            try:
                yield mount_point
            finally:
                run("juicefs", "--no-agent", "umount", "--force", mount_point)


@contextmanager
def files(action: str, site: Site) -> Iterator[Run]:
    with juicefs(site) as root:
        paths = [root / f"file-{at}" for at in range(FILES)]
        for path in paths:
            path.touch()

        def stat() -> None:
            for path in paths:
                path.stat()

        def rename() -> None:
            paths[:] = [path.rename(f"{path}x") for path in paths]

        def uncached() -> float:
            time.sleep(KERNEL_CACHE_SECONDS)
            return timed({"stat": stat, "rename": rename}[action])

        yield uncached


@contextmanager
def mails(action: str, amount: int, words: int, site: Site) -> Iterator[Run]:
    require("rspamd")
    numbers = count()
    with rspamd(site.spare_port, site.port, site.parent) as server:

        def send(request: Callable[[str, bytes], None], amount: int, words: int) -> float:
            batch = [(kind, mail(kind, next(numbers), words)) for kind in ("ham", "spam") * (amount // 2)]
            return sum(timed(partial(request, kind, message)) for kind, message in batch)

        send(server.learn, LEARNED_MAILS, WORDS)
        yield partial(send, {"learn": server.learn, "check": server.check}[action], amount, words)


@contextmanager
def key_groups(site: Site) -> Iterator[Run]:
    exporter = shutil.which("prometheus-redis-exporter") or "redis_exporter"
    require(exporter)
    with Client(site.port) as client:
        client.pipe(encode("SET", f"group{at % 10}:{at}", at) for at in range(SCANNED_KEYS))

    def scrape() -> None:
        page = http(site.spare_port, "/metrics", timeout=300)
        found = sum(float(keys) for keys in re.findall(r"^redis_key_group_count\{.*\} (\S+)$", page, re.MULTILINE))
        if found != SCANNED_KEYS:
            raise BenchError(f"the exporter counted {found:.0f} of {SCANNED_KEYS} keys")

    command = [exporter, "-redis.addr", address(site.port), "-web.listen-address", address(site.spare_port)]
    command += ["-check-key-groups", "^(group%d):", "-connection-timeout", "300s"]
    with (
        temporary_directory(site.parent) as directory,
        daemon(command, directory / "exporter.log", [site.spare_port]) as process,
    ):
        process.wait_for_log("Providing metrics")
        yield partial(timed, scrape)


@contextmanager
def script_beside_get(site: Site) -> Iterator[Run]:
    with Client(site.port) as client:
        client.pipe(encode("SET", key(at), "x" * 100) for at in range(READ_KEYS))
        client.pipe(encode("HSET", f"d:{at:012}", "f", f"{at * 7 % READ_KEYS:012}") for at in range(READ_KEYS))
        digest = client.call("SCRIPT", "LOAD", COMPUTED_KEY).decode()

    def rate(*words: object) -> float:
        return redis_benchmark(site.port, "-c", 50, "-n", READS, "-r", READ_KEYS, *words).rate

    yield lambda: rate("EVALSHA", digest, 1, "d:__rand_int__", "f") / rate("GET", "key:__rand_int__")


ROWS: dict[str, Prepare] = {
    f"JuiceFS, {FILES} stats, s": partial(files, "stat"),
    f"JuiceFS, {FILES} renames, s": partial(files, "rename"),
    f"rspamd, check {MAILS} mails, s": partial(mails, "check", MAILS, WORDS),
    f"rspamd, check {LONG_MAILS} long mails, s": partial(mails, "check", LONG_MAILS, LONG_WORDS),
    f"rspamd, learn {LONG_MAILS} long mails, s": partial(mails, "learn", LONG_MAILS, LONG_WORDS),
    f"redis_exporter, groups of {SCANNED_KEYS:,} keys, s": key_groups,
    "reading script with a computed key, share of GET's rate": script_beside_get,
}


def main() -> None:
    parser = new_parser(__doc__, rounds=3)
    add_only(parser)
    parser.add_argument("binary")
    options = parser.parse_args()
    print_header("", "Redis", "default", "one shard", "default/one shard", "entries")
    for title, prepare in ROWS.items():
        if re.search(options.only, title):
            print_row(title, *measure(prepare, options))


def measure(prepare: Prepare, options: Namespace) -> list[str]:
    """The cells of a row. It gets new servers, since a cluster moves the slots that a program uses together."""
    with ExitStack() as stack:

        def start(shards: int, port: int) -> Cluster:
            cluster = stack.enter_context(kvorum_up(options.binary, port, options.dir, shards=shards, router=False))
            cluster.settle_primaries()
            return cluster

        redis = stack.enter_context(redis_server(options.port, options.dir))
        default, one_shard = start(3, options.port), start(1, options.port + PORTS_PER_CLUSTER)
        ports = {"Redis": redis.port, "default": default.one_redis_port, "one shard": one_shard.one_redis_port}
        runs = {name: stack.enter_context(prepare(Site(port, port + 10, options.dir))) for name, port in ports.items()}
        before = default.committed_entries()
        figures = alternate(runs, options.rounds)
        entries = (default.committed_entries() - before) / options.rounds
    ratio = with_quartiles(ratios(figures["default"], figures["one shard"]))
    return [*(number(median(values)) for values in figures.values()), ratio, f"{entries:,.0f}"]
