"""Runs the load generators redis-benchmark, `kvorum bench run` and rounds.c."""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from processes import BenchError, require, run, temporary_directory

# rounds.c gives up on a silent server after 30 s, except while it connects.
ROUNDS_OVERRUN_SECONDS_MAX = 60
# At the end each client waits for its last round. The server must answer at least so many of those in a second.
LAST_ROUNDS_RATE_MIN = 2


class Timing(NamedTuple):
    rate: float
    p50_ms: float
    p99_ms: float


@cache
def redis_version(tool: str) -> str:
    require(tool)
    version = re.search(r"\d+\.\d+\.\d+", run(tool, "--version"))
    if version is None:
        raise BenchError(f"{tool} --version shows no version")
    return version[0]


def redis_benchmark(port: int, *arguments: object, timeout: float = 600) -> Timing:
    """One run of redis-benchmark, which exits with a failure at the first error reply."""
    if int(redis_version("redis-benchmark").split(".")[0]) < 7:
        raise BenchError("redis-benchmark 7 or later is needed: an older one may count error replies as requests")
    return parse_timing(run("redis-benchmark", "-h", "127.0.0.1", "-p", port, "--csv", *arguments, timeout=timeout))


def parse_timing(output: str) -> Timing:
    # The first column repeats the command without escaping its quotes and commas, so a CSV reader would fail.
    try:
        rate, _mean, _min, p50, _p95, p99, _max = (float(cell.strip('"')) for cell in output.strip().split(",")[-7:])
    except ValueError:
        raise BenchError(f"redis-benchmark printed no result: {output[-500:]}") from None
    return Timing(rate, p50, p99)


def kvorum_bench(binary: str, *flags: object, allow_errors: bool = False) -> Any:
    """The JSON result of one `kvorum bench run`. A caller that allows error replies must report them."""
    result = json.loads(run(binary, "bench", "run", "--json", *flags))
    if not allow_errors and (result["errors"] or result["misses"]):
        raise BenchError(f"the load got errors ({result['errors']}) or missed keys ({result['misses']})")
    return result


class Exchange(NamedTuple):
    """The commands that a client of rounds.c sends in one write, and the lines of their replies."""

    commands: Sequence[Sequence[object]]
    reply_lines: int

    def words(self) -> list[object]:
        return [word for command in self.commands for word in (",", *command)][1:]


class Answered(NamedTuple):
    exchanges: int
    seconds: float
    # The share of a core that the generator used.
    generator_cores: float


class Generator(NamedTuple):
    """A build of rounds.c, which fails at the first error reply or absent value."""

    program: Path
    clients: int
    keys: int

    def send(self, ports: Sequence[int], exchange: Exchange, seconds: float) -> Answered:
        """With negative seconds, the clients leave at the end without waiting for their replies."""
        flags = [",".join(map(str, ports)), self.clients, self.keys, seconds, exchange.reply_lines]
        timeout = abs(seconds) + ROUNDS_OVERRUN_SECONDS_MAX + self.clients / LAST_ROUNDS_RATE_MIN
        output = run(self.program, *flags, *exchange.words(), timeout=timeout)
        exchanges, taken, used = map(float, output.split())
        return Answered(int(exchanges), taken, used / taken)


@contextmanager
def built_generator(parent: str | None, clients: int, keys: int) -> Iterator[Generator]:
    require("cc")
    with temporary_directory(parent) as directory:
        run("cc", "-O2", "-o", directory / "rounds", Path(__file__).with_name("rounds.c"))
        yield Generator(directory / "rounds", clients, keys)


class Case(NamedTuple):
    """A load of SET or GET, which both generators can send."""

    command: str
    clients: int
    pipeline: int = 1

    @property
    def title(self) -> str:
        return f"{self.command} c{self.clients}" + (f" P{self.pipeline}" if self.pipeline > 1 else "")

    def kvorum_flags(self) -> list[object]:
        return ["--reads", 100 if self.command == "GET" else 0, "--clients", self.clients, "--pipeline", self.pipeline]

    def kvorum_rate(self, binary: str, *flags: object) -> float:
        return float(kvorum_bench(binary, *self.kvorum_flags(), *flags)["requests_per_second"])


CASES_C1 = [Case("SET", 1), Case("GET", 1)]
CASES_C50 = [Case("SET", 50), Case("GET", 50), Case("SET", 50, 16), Case("GET", 50, 16)]
