"""Measures how the shard manager follows the load, in about seven minutes. Needs root, for control groups.

Each node has a small quota of processor time. Each case runs beside a control cluster, which gets its load at the same
time, so that the machine's changing speed cancels out of the ratio.

  tags: twelve clients run SINTERCARD on their own {tag}. All tags lie in one shard; the control's are spread.
  growth: clients GET and SET random keys, and six nodes join the first three. The control keeps its three.

No operator's command follows the start. Fails if a client gets an error or a wrong reply, or if a case misses its goal.
"""

import argparse
import random
import re
import resource
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from itertools import count as numbers
from itertools import cycle, islice, repeat
from pathlib import Path
from statistics import mean
from typing import NamedTuple

from balance_clients import Driver, Load, Request, owners_of_slots, slot_of
from cgroups import limited_group
from chart import Panel, Series, draw
from heal_nodes import Node, Nodes, started_nodes
from launcher import add_only, count, new_parser, positive, progress, save_json
from processes import BenchError, wait_until
from resp import Client, encode, fill, key
from servers import PORTS_PER_CLUSTER, describe_build
from summary import number, print_header, print_row

TAGS, MEMBERS = 12, 5000
VALUE = "x" * 100
# Rates are means of so many seconds.
MEAN_SECONDS = 10
# A node that has used its quota stands still for the rest of the period, and so do the shards that wait for it.
PERIOD_MS = 20
# Busier clients hold both clusters to one rate, and the ratio says nothing.
CLIENTS_SHARE_MAX = 0.85


class Result(NamedTuple):
    case: str
    goal: float
    # The second at which the load became uneven, or the nodes joined.
    begin: int
    rates: list[int]
    control_rates: list[int]
    longest_seconds: list[float]
    errors: dict[str, int]
    # The share of the time in which the clients ran, or waited for a core.
    clients_share: float
    steps: str

    def ratios(self) -> Series:
        """The ratio to the control in the seconds up to each one."""
        windows = (slice(end - MEAN_SECONDS, end) for end in range(MEAN_SECONDS, len(self.rates) + 1))
        return [(span.stop, sum(self.rates[span]) / max(1, sum(self.control_rates[span]))) for span in windows]

    def last_ratio(self) -> float:
        return sum(self.rates[-3 * MEAN_SECONDS :]) / max(1, sum(self.control_rates[-3 * MEAN_SECONDS :]))


class Bench(ExitStack):
    """A cluster and its control, each of three nodes and three shards."""

    def __init__(self, options: argparse.Namespace, cores: float) -> None:
        super().__init__()
        self._options, self._cores = options, cores
        # Control groups can be removed only after their nodes have ended.
        self._groups = self.enter_context(ExitStack())

    def start(self, place: int) -> Nodes:
        own = {"port": self._options.port + place * PORTS_PER_CLUSTER, "node_flags": ["--threads", 1]}
        cluster = self.enter_context(started_nodes(argparse.Namespace(**vars(self._options) | own), "3"))
        ports = {node.port for node in cluster.nodes}

        def all_lead() -> bool:
            with suppress(OSError, BenchError):
                return all(set(owners_of_slots(port)) == ports for port in ports)
            return False

        wait_until(all_lead, "the primaries do not spread", pause=0.2)
        return cluster

    def limit(self, node: Node) -> None:
        try:
            group = limited_group(str(node.port), self._cores, 1000 * self._options.period_ms)
            self._groups.enter_context(group).write_text(str(node.status()["pid"]))
        except OSError as error:
            raise BenchError(f"cannot limit a node ({error}): run as root, and allow 1 ms in a period") from error

    def measure(
        self, case: tuple[str, float], loads: dict[Nodes, Load], seconds: tuple[int, int], change: Callable[[], None]
    ) -> Result:
        """Runs the loads of the cluster and of its control for some seconds before a change, and after it."""
        (cluster, load), (_, control) = loads.items()
        for node in (node for each in loads for node in each.nodes):
            self.limit(node)
        progress(f"{case[0]}: {sum(seconds)} s of load")
        used = runnable_seconds()
        with Driver(loads.values()) as driver:
            if seconds[0]:
                driver.run(seconds[0])
            change()
            driver.run(seconds[1])
        share, errors = (runnable_seconds() - used) / sum(seconds), dict(load.errors + control.errors)
        steps = cluster.ctl("balance", "status")
        return Result(*case, seconds[0], load.rates, control.rates, load.longest_seconds, errors, share, steps)


def runnable_seconds() -> float:
    """For how long this process has run, or waited for a core."""
    running_ns, waiting_ns, _ = Path("/proc/self/schedstat").read_text(encoding="ascii").split()
    return (int(running_ns) + int(waiting_ns)) / 1e9


def tags(options: argparse.Namespace) -> Result:
    def load_of(cluster: Nodes, primaries: int) -> Load:
        first = cluster.nodes[0]
        owners, names = owners_of_slots(first.port), (f"tag{at}" for at in numbers())
        ports = islice(cycle(node.port for node in cluster.nodes[:primaries]), TAGS)
        requests = []
        with Client(first.one_redis_port) as client:
            for port in ports:
                tag = next(name for name in names if owners[slot_of(name)] == port)
                sets = {f"{{{tag}}}:a": range(MEMBERS), f"{{{tag}}}:b": range(MEMBERS // 2, MEMBERS // 2 + MEMBERS)}
                client.pipe(encode("SADD", name, *(f"m{at}" for at in members)) for name, members in sets.items())
                requests.append(Request.of(tag, f":{MEMBERS // 2}", "SINTERCARD", 2, *sets))
        return Load(first.port, map(repeat, requests))

    with Bench(options, options.tags_cores) as bench:
        cluster, control = bench.start(0), bench.start(1)
        loads = {cluster: load_of(cluster, 1), control: load_of(control, 3)}
        return bench.measure(("tags of one shard", 0.85), loads, (0, options.tags_seconds), lambda: None)


def growth(options: argparse.Namespace) -> Result:
    names = [key(at) for at in range(options.keys)]
    reads = [Request.of(name, f"${len(VALUE)}\r\n{VALUE}", "GET", name) for name in names]
    writes = [Request.of(name, "+OK", "SET", name, VALUE) for name in names]

    def requests(seed: int) -> Iterator[Request]:
        draw = random.Random(seed).random
        while True:
            yield (reads if 100 * draw() < options.reads else writes)[int(draw() * len(names))]

    def load_of(cluster: Nodes) -> Load:
        fill(cluster.nodes[0].one_redis_port, range(options.keys), len(VALUE))
        return Load(cluster.nodes[0].port, map(requests, range(options.clients)))

    with Bench(options, options.growth_cores) as bench:
        cluster, control = bench.start(0), bench.start(1)

        def join() -> None:
            for at in range(4, 10):
                bench.limit(cluster.join(options.port + at))

        loads = {each: load_of(each) for each in (cluster, control)}
        return bench.measure(("three nodes to nine", 2), loads, (MEAN_SECONDS, options.growth_seconds), join)


def parse() -> argparse.Namespace:
    parser = new_parser(__doc__, rounds=None)
    add_only(parser)
    parser.add_argument("binary")
    parser.add_argument("--tags-seconds", type=count, default=150, help="length of that case (default 150)")
    parser.add_argument("--growth-seconds", type=count, default=240, help="time after the nodes join (default 240)")
    parser.add_argument("--tags-cores", type=positive, default=0.2, help="a node's quota (default 0.2)")
    parser.add_argument("--growth-cores", type=positive, default=0.05, help="a node's quota (default 0.05)")
    parser.add_argument("--period-ms", type=count, default=PERIOD_MS, help=f"of the quotas (default {PERIOD_MS})")
    parser.add_argument("--keys", type=count, default=100_000, help="of growth (default 100000)")
    parser.add_argument("--clients", type=count, default=1000, help="of growth (default 1000)")
    parser.add_argument("--reads", type=int, default=50, help="the percentage of GET in growth (default 50)")
    parser.add_argument("--plot", type=Path, default="balance.svg", help="the plot's file (default balance.svg)")
    parser.add_argument("--json", help="also write each second's figures to this file")
    parser.add_argument("--logs", type=Path, help="keep the nodes' logs in this folder")
    options = parser.parse_args()
    if min(options.tags_seconds, options.growth_seconds) < MEAN_SECONDS:
        parser.error(f"a case needs at least {MEAN_SECONDS} seconds")
    return options


def main() -> None:
    options = parse()
    # Each client has a connection to each node.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    if not (results := [case(options) for case in (tags, growth) if re.search(options.only, case.__name__)]):
        raise BenchError("--only matches neither tags nor growth")
    print(f"{describe_build(options.binary)}\n")
    print_results(results)
    save_json(options.json, [result._asdict() for result in results])
    options.plot.write_text(plot(results), encoding="utf-8")
    for result in results:
        if result.errors:
            raise BenchError(f"{result.case}: the clients got {result.errors}")
        if result.clients_share > CLIENTS_SHARE_MAX:
            raise BenchError(f"{result.case}: the clients were the limit. Lower the quota, or use a quieter machine")
    if missed := [result.case for result in results if result.last_ratio() < result.goal]:
        raise BenchError(f"the goal is missed: {', '.join(missed)}")


def print_results(results: list[Result]) -> None:
    titles = ("control: requests/s", "first ratio", "last 30 s", "goal", "reached after", "longest request")
    print_header("case", *titles, "errors", "clients busy")
    for result in results:
        ratios = result.ratios()
        reached = next((f"{at - result.begin} s" for at, ratio in ratios if ratio >= result.goal), "never")
        figures = map(number, (mean(result.control_rates), ratios[0][1], result.last_ratio(), result.goal))
        longest, errors = f"{1000 * max(result.longest_seconds):,.0f} ms", str(sum(result.errors.values()))
        print_row(result.case, *figures, reached, longest, errors, f"{100 * result.clients_share:.0f} %")
    for result in results:
        print(f"\n{result.case}:\n{result.steps}", end="")


def plot(results: list[Result]) -> str:
    def panel(result: Result) -> Panel:
        lines = {"cluster": result.rates, "control": result.control_rates}
        return Panel(f"{result.case}: requests a second", {name: [*enumerate(rates)] for name, rates in lines.items()})

    return draw([panel(result) for result in results], max(len(result.rates) for result in results))
