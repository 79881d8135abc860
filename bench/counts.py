"""Counts the instructions that kvorum runs for a request, and for a row of `mr --app group`.

Times on a shared machine vary by a third, and hide a loss of a fifth that these counts show. They cover all of
kvorum's processes and threads, but not the kernel. Ticks and status reports go by time, so a busy machine raises the
counts of requests. Needs valgrind and redis-benchmark.

--check fails if a count exceeds that in bench/counts.json by more than the noise, and --record rewrites that file.
The recorded counts are those of the release build on x86-64, with Rust 1.95.
"""

import argparse
import json
import os
import platform
import random
import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import chain
from operator import attrgetter
from pathlib import Path

from everyday_loads import LOADS, Load
from launcher import ROOT, add_only, new_parser, progress, save_json
from processes import BenchError, require, run, temporary_directory
from resp import call, fill
from servers import Cluster, kvorum_up
from summary import number, print_header, print_row

RECORDED = ROOT / "bench" / "counts.json"
# Batches and ticks vary from run to run. That changes one program's counts by up to 7 %, and 9 % beside other work.
LOSS_MAX = 1.12
KEYS = 20_000
# For clusters of so many shards, the ports that are measured.
PORTS: dict[int, dict[str, Callable[[Cluster], int]]] = {
    1: {"one shard, cluster port": lambda cluster: cluster.primary_port(1), "one shard": attrgetter("one_redis_port")},
    3: {"default": attrgetter("one_redis_port")},
}
# For each load, the batches that are counted.
BATCHES = {"set-p16": 30, "get-p16": 60, "limiter": 100}
# The column of each grouping, and the rows of its table.
GROUPINGS = {"few groups": "city", "many groups": "customer"}
TABLE_ROWS = 400_000


def main() -> None:
    parser = new_parser(__doc__, rounds=None)
    add_only(parser)
    parser.add_argument("binary")
    verdict = parser.add_mutually_exclusive_group()
    verdict.add_argument("--check", action="store_true", help="fail if a count has grown")
    verdict.add_argument("--record", action="store_true", help="keep the counts for --check")
    parser.add_argument("--profiles", type=Path, help="a folder for the files that callgrind_annotate reads")
    options = parser.parse_args()
    require("valgrind", "vgdb", "redis-benchmark", options.binary)
    if (options.check or options.record) and platform.machine() != "x86_64":
        raise BenchError("the recorded counts are those of x86-64: leave out --check and --record")
    # Under valgrind a turn takes fifty times as long.
    os.environ["KVORUM_ELECTION_MS"] = "2000"
    recorded, counts = json.loads(RECORDED.read_text(encoding="utf-8")), {}
    print_header("load", "instructions", "of the recorded")
    for title, counted in chain(count_requests(options), count_groupings(options)):
        counts[title] = round(counted)
        print_row(title, number(counted), f"{counted / recorded[title]:.3f}" if title in recorded else "")
    if options.record:
        save_json(str(RECORDED), recorded | counts)
    if options.check and (lost := losses(counts, recorded)):
        raise BenchError(f"more instructions than recorded: {'; '.join(lost)}. --profiles shows where they run")


def losses(counts: dict[str, int], recorded: dict[str, int]) -> list[str]:
    return [title for title, counted in counts.items() if counted > LOSS_MAX * recorded.get(title, 0)]


@contextmanager
def under_callgrind(options: argparse.Namespace, *flags: str) -> Iterator[tuple[str, Callable[[str], int]]]:
    """Yields a program that runs kvorum under callgrind, and a function that takes and sums up its new profiles."""
    with temporary_directory(options.dir) as folder:
        command = ["valgrind", "--quiet", "--tool=callgrind", "--trace-children=yes", "--fair-sched=yes", *flags]
        command += [f"--callgrind-out-file={folder}/profile.%p", options.binary]
        program = folder / "kvorum"
        program.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n', encoding="utf-8")
        program.chmod(0o755)

        def take(title: str) -> int:
            total = 0
            for path in folder.glob("profile.*"):
                # A process keeps an empty file for the profile that it writes at its end.
                if found := re.search(r"^totals: (\d+)", text := path.read_text(encoding="utf-8"), re.MULTILINE):
                    total += int(found[1])
                    path.unlink()
                    if options.profiles:
                        options.profiles.mkdir(parents=True, exist_ok=True)
                        kept = re.sub(r"\W+", "-", title) + path.name.removeprefix("profile")
                        (options.profiles / kept).write_text(text, encoding="utf-8")
            if total == 0:
                raise BenchError(f"callgrind wrote no profile for {title}")
            return total

        yield str(program), take


def count_requests(options: argparse.Namespace) -> Iterator[tuple[str, float]]:
    for shards, ports in PORTS.items():
        loads = [load for load in LOADS if load.name in BATCHES]
        titled = ((f"{name}: {load.title}", port_of, load) for load in loads for name, port_of in ports.items())
        if not (chosen := [row for row in titled if re.search(options.only, row[0])]):
            continue
        progress(f"starting three nodes with --shards {shards}")
        with (
            under_callgrind(options, "--instr-atstart=no") as (program, take),
            kvorum_up(program, options.port, options.dir, shards=shards, router=False) as cluster,
        ):
            cluster.binary = options.binary
            cluster.settle_primaries()
            # Under valgrind every request would be slow.
            call(cluster.one_redis_port, "CONFIG", "SET", "slowlog-log-slower-than", 600_000_000)
            fill(cluster.one_redis_port, range(KEYS))
            tell_nodes(cluster, "instrumentation", "on")
            for title, port_of, load in chosen:
                yield title, count_load(cluster, port_of(cluster), load, partial(take, title))


def count_load(cluster: Cluster, port: int, load: Load, take: Callable[[], int]) -> float:
    batches, terms = BATCHES[load.name], cluster.terms()
    if load.grows:
        call(cluster.one_redis_port, "FLUSHALL", "SYNC")
    if load.script:
        call(port, "SCRIPT", "LOAD", load.script)
    # The first requests open links and grow buffers.
    load.traffic.prepare(port, 3, KEYS, 600)()
    tell_nodes(cluster, "zero")
    load.traffic.prepare(port, batches, KEYS, 600)()
    tell_nodes(cluster, "dump")
    if cluster.terms() != terms:
        raise BenchError("an election disturbed the count: run it on a quieter machine")
    return take() / (batches * load.traffic.batch_requests)


def tell_nodes(cluster: Cluster, *command: str) -> None:
    for pid in set(cluster.process.pids()) - {cluster.process.pid}:
        run("vgdb", f"--pid={pid}", *command, timeout=120)


def count_groupings(options: argparse.Namespace) -> Iterator[tuple[str, float]]:
    for name, column in GROUPINGS.items():
        if not re.search(options.only, title := f"mr: a row, {name}"):
            continue
        with temporary_directory(options.dir) as folder, under_callgrind(options) as (program, take):
            totals = []
            # The difference of two sizes leaves out what a job costs by itself.
            for rows in (TABLE_ROWS // 4, TABLE_ROWS + TABLE_ROWS // 4):
                write_sales(table := folder / f"{rows}.csv", rows)
                flags = ["--app", "group", "--by", column, "--sum", "amount", "--workers", 1]
                run(program, "mr", "run", *flags, "--input", table, "--output", folder / str(rows), timeout=600)
                totals.append(take(f"{title}, {rows}"))
            yield title, (totals[1] - totals[0]) / TABLE_ROWS


def write_sales(path: Path, rows: int) -> None:
    """The table of mr_tables.py, without its need for DuckDB."""
    draw = random.Random(1).randrange
    cities = ["Ash", "Linden", "Port Maple", "Oakbridge", "New Willow"]
    with path.open("w", encoding="ascii") as file:
        file.write("id,date,city,customer,quantity,amount\n")
        for row in range(rows):
            date, city = f"{2020 + draw(4)}-{1 + draw(12):02}-{1 + draw(28):02}", f"{cities[draw(5)]} {draw(60)}"
            file.write(f"{row},{date},{city},c{draw(5_000_000)},{1 + draw(20)},{draw(100_000) / 100:.2f}\n")
