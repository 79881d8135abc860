"""The figures of bench/soak, and the conditions that they must meet."""

from collections import Counter
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from chart import Panel, Series
from host import Second
from soak_clients import GENERATOR
from soak_samples import Sample, events
from soak_tally import Tally, percentile
from summary import number, print_header, print_row

WINDOW_SECONDS, WORST_SECONDS = 10, 10
# A load that is slow from the start is level too.
P99_MS_MAX = 1000
# Each of the three shards writes a snapshot after 256 MiB of log. Memory and disk grow until then, so each third of a
# run needs more writes than that.
JUDGED_FROM_WRITTEN_BYTES = 4 * 3 * (256 << 20)


class Tolerance(NamedTuple):
    factor: float
    margin: float


MEMORY_MB, DISK_MB, P99_MS = Tolerance(1.1, 0), Tolerance(1.2, 64), Tolerance(1.5, 5)


class Trend(NamedTuple):
    """The median and the 90th percentile of a figure in two thirds of a run. The first third is the warm-up."""

    middle: list[float]
    last: list[float]
    grows: bool


def trend(series: Series, seconds: float, tolerance: Tolerance) -> Trend:
    """Growth raises both percentiles. A sawtooth's phase moves mostly the median, and a noisy minute only the other."""
    thirds = ([value for at, value in series if int(3 * at / seconds) == third] for third in (1, 2))
    middle, last = ([percentile(values, 50), percentile(values, 90)] for values in thirds)
    return Trend(middle, last, all(new > old * tolerance.factor + tolerance.margin for old, new in zip(middle, last)))


@dataclass
class Report:
    seconds: int
    kinds: list[str]
    tally: Tally
    samples: list[Sample]
    machine: list[Second]
    cache_written_bytes: int
    backup_seconds: int
    client_misses: list[str]

    @property
    def judges_trends(self) -> bool:
        return self.cache_written_bytes >= JUDGED_FROM_WRITTEN_BYTES

    @cached_property
    def panels(self) -> list[Panel]:
        nodes = {f"node {index + 1}": index for index in range(len(self.samples[0].memory_bytes))}
        memory = {node: [(one.at, one.memory_bytes[i] / 1e6) for one in self.samples] for node, i in nodes.items()}
        disk = {node: [(one.at, one.disk_bytes[i] / 1e6) for one in self.samples] for node, i in nodes.items()}
        windows = [range(at, min(at + WINDOW_SECONDS, self.seconds)) for at in range(0, self.seconds, WINDOW_SECONDS)]
        p99 = {
            kind: [(window.start + len(window) / 2, ms) for window in windows if (ms := self.tally.p99(kind, window))]
            for kind in self.kinds
        }
        return [
            Panel("memory, MB", memory),
            Panel("disk, MB", disk),
            Panel(f"p99 of {WINDOW_SECONDS} s, ms", p99, True),
        ]

    @cached_property
    def trends(self) -> dict[str, Trend]:
        return {
            f"{name}: {panel.title}": trend(series, self.seconds, tolerance)
            for panel, tolerance in zip(self.panels, (MEMORY_MB, DISK_MB, P99_MS), strict=True)
            for name, series in panel.lines.items()
        }

    @cached_property
    def misses(self) -> list[str]:
        """The conditions that do not hold."""
        misses = [f"{times:,} errors of {error}" for error, times in self.tally.errors.items()] + self.client_misses
        if elections := [at for at, event in events(self.samples) if event == "election"]:
            misses.append(f"elections: {len(elections)}, the first at {elections[0]:.0f} s")
        if failed := [one.at for one in self.samples if one.backup_failed]:
            misses.append(f"a backup had failed at {failed[0]:.0f} s")
        if late := [one.at for one in self.samples if one.at - max(0, one.backup_at or 0) > 2 * self.backup_seconds]:
            misses.append(f"no backup for two intervals at {late[0]:.0f} s")
        for kind in self.kinds:
            if (p99 := self.tally.p99(kind, range(self.seconds))) > P99_MS_MAX:
                misses.append(f"the p99 of {kind} is {number(p99)} ms")
        if self.judges_trends:
            misses += [f"not level: {name}" for name, found in self.trends.items() if found.grows]
        return misses

    def print(self) -> None:
        for print_part in (self._print_totals, self._print_latencies, self._print_trends, self._print_worst_seconds):
            print_part()
            print()
        if not self.judges_trends:
            print("Trends are not judged: the cache wrote too little for snapshots in each third. Raise --minutes.")
        print(*[f"- MISSED: {miss}" for miss in self.misses] or ["No condition was missed."], sep="\n", flush=True)

    def as_json(self) -> dict[str, object]:
        kinds, seconds = [*self.kinds, GENERATOR], range(self.seconds)
        return {
            "misses": self.misses,
            "trends_judged": self.judges_trends,
            "p99_ms_by_second": {kind: [round(self.tally.p99(kind, [at]), 1) for at in seconds] for kind in kinds},
            "machine_by_second": [second._asdict() for second in self.machine],
            "samples": [sample._asdict() for sample in self.samples],
            "events": events(self.samples),
        }

    def _print_totals(self) -> None:
        first, last, counts = self.samples[0], self.samples[-1], Counter(event for _, event in events(self.samples))
        totals = {f"{event}s": counts[event] for event in ("election", "snapshot", "backup")}
        totals |= {"evicted keys": int(last.evicted_keys - first.evicted_keys), "errors": self.tally.errors.total()}
        cores = (last.processor_seconds - first.processor_seconds) / max(1, last.at)
        print_header(*totals, "cores used by the nodes")
        print_row(*(f"{total:,}" for total in totals.values()), number(cores))

    def _print_latencies(self) -> None:
        print_header("load", "operations", "p50, ms", "p99", "longest")
        for kind in [*self.kinds, GENERATOR]:
            values = sorted(self.tally.latencies(kind, range(self.seconds)))
            print_row(kind, f"{len(values):,}", *(number(percentile(values, percent)) for percent in (50, 99, 100)))

    def _print_trends(self) -> None:
        print_header("figure", "middle third: median", "90th percentile", "last third: median", "90th percentile")
        for name, found in self.trends.items():
            print_row(name, *map(number, found.middle + found.last))

    def _print_worst_seconds(self) -> None:
        slowest = {
            at: sorted(((self.tally.p99(kind, [at]), kind) for kind in self.kinds), reverse=True)[:3]
            for at in range(self.seconds)
        }
        print_header("worst seconds", "highest p99, ms", GENERATOR, "disk stall, ms", "stolen CPU", "events nearby")
        for at in sorted(sorted(slowest, key=slowest.__getitem__)[-WORST_SECONDS:]):
            # The machine's seconds begin a moment before those of the clients.
            machine = self.machine[at : at + 2]
            nearby = [f"{event} at {when:.0f}" for when, event in events(self.samples) if -2 <= when - at <= 10]
            print_row(
                str(at),
                ", ".join(f"{kind} {number(p99)}" for p99, kind in slowest[at]),
                number(self.tally.p99(GENERATOR, [at])),
                str(max((one.disk_stall_ms for one in machine if one.disk_stall_ms is not None), default="")),
                f"{max((one.stolen_percent for one in machine), default=0)} %",
                ", ".join(dict.fromkeys(nearby)),
            )
