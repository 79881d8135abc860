"""Compares `kvorum mr` with other programs that count words, sort lines and sum up tables, on this machine.

Words are counted beside mawk, DuckDB and Polars, all with the same idea of a word; lines are sorted beside
GNU sort, with the same memory and threads. Generates text whose words have Zipf's frequencies, from a seed,
and runs the programs alternately on the same file, so that each figure stands beside those of the others
taken seconds before. Outputs are compared byte for byte. Prints medians, spreads and ratios as a Markdown
table. The last row is a job of a thousand tasks that have nothing to do.

A generated CSV file is summed up by group beside DuckDB and Polars (mr_tables.py). It stays in target/bench.

The time of DuckDB and Polars is taken inside of their process: starting Python and loading them is free. That of
kvorum begins before its first process does. Its memory is that of all its processes.

The input is in the page cache ("warm") unless --cold is given, which needs root. With --skewed half of all
lines are the same one.

Needs mawk, python3 with pip (DuckDB and Polars are fetched into target/bench), and a release build of kvorum
(cargo build --release), which it makes if it is not there.
"""

import argparse
import json
import multiprocessing
import os
import random
import shutil
import statistics
import string
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import mr_tables
from alternation import alternate
from launcher import ROOT, count, progress, release_build
from processes import BenchError, require, temporary_directory
from summary import print_header, print_row, ratios, with_range

LIBRARIES = ["duckdb==2.0.1", "polars==2.2.0"]
TOKENS = (
    r'{gsub(/[^A-Za-z]+/, " "); n = split($0, w, " "); for (i = 1; i <= n; i++) c[w[i]]++} '
    r'END {for (k in c) print k "\t" c[k]}'
)
DUCKDB = """
import duckdb, json, sys, time
text, out, threads = sys.argv[1:]
database = duckdb.connect(config={"threads": int(threads)})
database.execute("SET enable_progress_bar = false")
begin = time.monotonic()
database.execute(f'''COPY (SELECT word, count(*) FROM (
    SELECT unnest(regexp_extract_all(line, '[A-Za-z]+')) AS word
    FROM read_csv('{text}', auto_detect=false, header=false, delim='\\x01', quote='', escape='',
                  columns={{'line': 'VARCHAR'}})) GROUP BY word)
    TO '{out}' (FORMAT csv, DELIMITER '\\t', HEADER false)''')
print(json.dumps(time.monotonic() - begin))
"""
POLARS = """
import json, sys, time
import polars as pl
text, out, threads = sys.argv[1:]
begin = time.monotonic()
lines = pl.scan_csv(text, has_header=False, separator='\\x01', quote_char=None, schema={'line': pl.String})
words = lines.select(pl.col('line').str.extract_all('[A-Za-z]+').explode().alias('word')).drop_nulls()
words.group_by('word').len().sink_csv(out, separator='\\t', include_header=False)
print(json.dumps(time.monotonic() - begin))
"""
SAME = "the same line again and again, as logs have them.\n"
TINY_TASKS = 1000
KINDS = ["words", "sort", "groups", "tiny"]


def main() -> None:
    options = parse()
    program = options.program.split() if options.program else [release_build(), "mr"]
    with temporary_directory(options.dir) as folder:

        def run_and_check(work: str, who: str, command: list[str]) -> tuple[float, int]:
            cost = measure(who, command, folder, options.cold)
            compare(folder, work, who)
            progress(f"{work}, {who}: {cost[0]:.2f} s")
            return cost

        def race(cases: dict[str, dict[str, list[str]]], path: str) -> None:
            figures = {}
            for work, commands in cases.items():
                sides = {who: partial(run_and_check, work, who, command) for who, command in commands.items()}
                figures[work] = alternate(sides, options.rounds)
            show(figures, os.path.getsize(path) / 1e6, options)

        wanted = options.only or KINDS
        if "words" in wanted or "sort" in wanted:
            require("mawk", "sort")
            text = os.path.abspath(options.input) if options.input else generated_text(options, folder)
            race(contestants(options, program, folder, text), text)
        if "groups" in wanted:
            table = mr_tables.table(libraries(), options.megabytes, options.seed)
            race(grouping_contestants(options, program, table), table)
        if "tiny" in wanted:
            tiny(program, folder, options.rounds)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--megabytes", type=int, default=100, help="size of the input")
    parser.add_argument("--input", help="a text file, instead of a generated one")
    parser.add_argument("--skewed", action="store_true", help="half of all lines are the same one")
    parser.add_argument("--memory", type=int, default=512, help="MiB for sorting, all workers together")
    parser.add_argument("--rounds", type=count, default=5)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", action="append", choices=KINDS)
    parser.add_argument("--without", action="append", default=[], choices=["mawk", "DuckDB", "Polars"])
    parser.add_argument("--cold", action="store_true", help="drop the page cache before each run")
    parser.add_argument("--dir", help="where to work: a disk, not memory")
    parser.add_argument("--program", help="instead of target/release/kvorum mr")
    return parser.parse_args()


def generated_text(options: argparse.Namespace, folder: Path) -> str:
    text = str(folder / "text")
    # In a process of its own: a child's peak memory counts as at least that of its parent.
    arguments = (text, options.megabytes * 1_000_000, options.seed, options.skewed)
    making = multiprocessing.Process(target=generate, args=arguments, daemon=True)
    making.start()
    making.join()
    if making.exitcode:
        raise BenchError(f"the text could not be made in {folder}")
    return text


def libraries() -> str:
    """Where DuckDB and Polars are, fetched once."""
    path = os.path.join(ROOT, "target", "bench", "-".join(LIBRARIES).replace("==", "-"))
    if not os.path.exists(path):
        fetch = [sys.executable, "-m", "pip", "install", "--quiet", "--target", path + ".partial", *LIBRARIES]
        subprocess.run(fetch, check=True)
        os.rename(path + ".partial", path)
    return path


def contestants(
    options: argparse.Namespace, program: list[str], folder: Path, text: str
) -> dict[str, dict[str, list[str]]]:
    """For each kind of work: who does it, by which command. kvorum comes first: the others must match its output."""
    workers = str(os.cpu_count() or 1)
    memory = f"{options.memory // int(workers)}M"

    def ours(app: str) -> list[str]:
        limits = ["--workers", workers, "--memory", memory]
        return [*program, "run", "--app", app, "--input", text, "--output", "out", "--json", *limits]

    cases = {
        "words": {"kvorum": ours("wc"), "mawk": ["mawk", TOKENS, text]},
        "sort": {
            "kvorum": ours("sort"),
            "GNU sort": ["sort", f"--parallel={workers}", "-S", f"{options.memory}M", "-T", str(folder), text],
        },
    }
    for name, script in {"DuckDB": DUCKDB, "Polars": POLARS}.items():
        cases["words"][name] = [sys.executable, "-c", script, text, "printed", workers]
    wanted = options.only or list(cases)
    return {
        name: {who: command for who, command in each.items() if who not in options.without}
        for name, each in cases.items()
        if name in wanted
    }


def grouping_contestants(
    options: argparse.Namespace, program: list[str], table: str
) -> dict[str, dict[str, list[str]]]:
    """The same for sums by group. kvorum runs with its defaults."""
    cases = {}
    for work, column in mr_tables.COLUMNS.items():
        flags = ["--app", "group", "--by", column, "--sum", "amount", "--input", table, "--output", "out", "--json"]
        cases[work] = {"kvorum": [*program, "run", *flags]}
        for who, script in {"DuckDB": mr_tables.DUCKDB, "Polars": mr_tables.POLARS}.items():
            if who not in options.without:
                cases[work][who] = [sys.executable, "-c", script, table, column, "printed", str(os.cpu_count() or 1)]
    return cases


def generate(path: str, size: int, seed: int, skewed: bool) -> None:
    """Lines of eleven words; the word of rank r about 1/r as often as the first. A larger text has more words:
    each block beyond the first has its letters exchanged."""
    rng = random.Random(seed)
    words = []
    for rank in range(1, 60_001):
        letters, word = rank * 7919, ""
        while letters:
            word += chr(97 + letters % 26)
            letters //= 26
        words.append(word)
    weights, total = [], 0.0
    for rank in range(1, len(words) + 1):
        total += 1 / rank
        weights.append(total)
    chunks: list[str] = []
    while sum(map(len, chunks)) < min(size, 100_000_000):
        some = rng.choices(words, cum_weights=weights, k=11 * 50_000)
        lines = (" ".join(some[at : at + 11]) + ".\n" for at in range(0, len(some), 11))
        chunks.append("".join(line + SAME if skewed else line for line in lines))
    block = "".join(chunks).encode("ascii")
    alphabet = list(string.ascii_lowercase)
    with open(path, "wb") as file:
        while file.tell() < size:
            exchange = bytes.maketrans(string.ascii_lowercase.encode(), "".join(alphabet).encode())
            file.write(block.translate(exchange))
            rng.shuffle(alphabet)


def measure(who: str, command: list[str], folder: Path, cold: bool) -> tuple[float, int]:
    """Wall seconds, and peak memory in bytes."""
    out = os.path.join(folder, "out")
    if who == "kvorum":
        shutil.rmtree(out, ignore_errors=True)
    os.sync()
    if cold:
        with open("/proc/sys/vm/drop_caches", "w", encoding="ascii") as file:
            file.write("3")
    inside = who in ("DuckDB", "Polars")
    environment = dict(os.environ, LC_ALL="C")
    if inside:
        environment["PYTHONPATH"] = libraries()
        environment["POLARS_MAX_THREADS"] = str(os.cpu_count() or 1)
    said = os.path.join(folder, "said" if inside or who == "kvorum" else "printed")
    with open(said, "wb") as output:
        begin = time.monotonic()
        process = subprocess.Popen(command, cwd=folder, env=environment, stdout=output)
        try:
            _, status, usage = os.wait4(process.pid, 0)
        finally:
            process.terminate()
            process.wait()
        seconds = time.monotonic() - begin
    if status:
        raise BenchError(f"{who} failed: {command}")
    memory = usage.ru_maxrss * 1024
    if inside or who == "kvorum":
        with open(said, "rb") as file:
            report = json.load(file)
        if inside:
            return report, memory
        progress(f"kvorum's largest worker took {report['worker_memory_bytes'] / 2**20:.0f} MiB")
        # That of the coordinator and, at most, of all its workers at once.
        memory += report["worker_memory_bytes"] * (os.cpu_count() or 1)
    return seconds, memory


def compare(folder: Path, name: str, who: str) -> None:
    """All make the same: words in any order, sorted lines as they are."""
    if who == "kvorum":
        return
    if name in mr_tables.COLUMNS:
        mr_tables.compare(libraries(), folder, who)
        return
    out = os.path.join(folder, "out")
    parts = [os.path.join(out, part) for part in sorted(os.listdir(out)) if part.startswith("part-")]
    script = 'cat "${@:2}" | cmp - "$1"'
    if name == "words":
        script = 'cmp <(cat "${@:2}" | sort) <(sort "$1")'
    environment = dict(os.environ, LC_ALL="C")
    printed = os.path.join(folder, "printed")
    subprocess.run(["bash", "-c", script, "compare", printed, *parts], env=environment, check=True)


def show(figures: dict[str, dict[str, list[tuple[float, int]]]], megabytes: float, options: argparse.Namespace) -> None:
    kind = ("cold" if options.cold else "warm") + (", skewed" if options.skewed else "")
    print_header(f"{megabytes:.0f} MB, {kind}", "seconds", "MB/s", "time beside kvorum's", "memory")
    for name, each in figures.items():
        ours = [seconds for seconds, _ in each["kvorum"]]
        for who, measured in each.items():
            seconds = [seconds for seconds, _ in measured]
            ratio = "" if who == "kvorum" else with_range(ratios(seconds, ours))
            memory = max(memory for _, memory in measured) / 2**20
            speed = megabytes / statistics.median(seconds)
            print_row(f"{name}, {who}", with_range(seconds), f"{speed:.0f}", ratio, f"{memory:.0f} MiB")


def tiny(program: list[str], folder: Path, rounds: int) -> None:
    """What a task costs that has nothing to do: a file with one word, mapped by itself."""
    files = os.path.join(folder, "tiny")
    os.mkdir(files)
    for number in range(TINY_TASKS):
        with open(os.path.join(files, f"{number:04}"), "w", encoding="ascii") as file:
            file.write("word\n")
    costs = []
    for _ in range(rounds):
        command = program + ["run", "--app", "wc", "--input", files, "--output", "out", "--per-file"]
        seconds, _ = measure("kvorum", command + ["--json"], folder, False)
        costs.append(seconds * 1000 / TINY_TASKS)
    print(f"\n{TINY_TASKS} tasks with one word each: {with_range(costs)} ms for a task")
