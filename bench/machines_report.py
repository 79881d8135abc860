"""Turns the runs of bench/machines into its figures and its tables."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from machines_runs import Run
from summary import Overall, number, over_loads, print_header, print_row, ratios

REDIS, VALKEY, WAITING = "Redis", "Valkey", "`WAITAOF`"
# The generator has one thread. Above this share of a core, replies wait for it often enough to lower a rate.
GENERATOR_CORES_MAX = 0.7


@dataclass(frozen=True)
class Result:
    """One load, with each side's run in each round."""

    title: str
    runs: Mapping[str, Sequence[Run]]
    lag_units: Mapping[str, str]

    def rates(self, side: str) -> list[float]:
        return [run.rate for run in self.runs[side]]

    def rate(self, side: str) -> float:
        return median(self.rates(side))

    def share(self, side: str, reference: str | None = None) -> float:
        """The median of the rounds' ratios to another side, by default to the better of Redis and Valkey."""
        # Choosing the better one anew in each round would count noise in their favour.
        return median(ratios(self.rates(side), self.rates(reference or max(REDIS, VALKEY, key=self.rate))))

    def processor_us(self, side: str) -> list[float]:
        """For a request, in each server."""
        requests = sum(run.requests for run in self.runs[side])
        servers = zip(*(run.processor_seconds for run in self.runs[side]), strict=True)
        return [1e6 * sum(seconds) / requests for seconds in servers]

    def busiest_cores(self, side: str) -> float:
        return median(max(run.processor_seconds) / run.seconds for run in self.runs[side])

    def generator_cores(self, side: str) -> float:
        return max(run.generator_cores for run in self.runs[side])


def overall(results: Sequence[Result], side: str, reference: str | None = None) -> Overall:
    return over_loads([(result.share(side, reference), result.title) for result in results])


def clusters_of(results: Sequence[Result]) -> list[str]:
    return [side for side in results[0].runs if side not in (REDIS, VALKEY, WAITING)]


def doubts(results: Sequence[Result]) -> list[str]:
    found = []
    for result in results:
        for side, runs in result.runs.items():
            if result.generator_cores(side) > GENERATOR_CORES_MAX:
                found.append(f"The generator may have limited {side} under {result.title}.")
            if disturbed := sum(run.elections > 0 for run in runs):
                found.append(f"Elections disturbed {disturbed} of {len(runs)} runs of {side} under {result.title}.")
    return found


def print_report(results: Sequence[Result], references: Mapping[str, str]) -> None:
    """`references` has the same side of the first binary for each side of a later one."""
    clusters = clusters_of(results)

    def rate_cell(result: Result, side: str) -> str:
        return number(result.rate(side)) + (f" ({number(result.share(side))})" if side in clusters else "")

    print_table("Requests a second, and in brackets the share of the better of Redis and Valkey", results, rate_cell)
    totals = {side: overall(results, side) for side in clusters}
    print_totals("of the better of Redis and Valkey", results, totals)
    if references:
        print_totals("of binary 1", results, {side: overall(results, side, old) for side, old in references.items()})
    print_table("Microseconds of processor time for a request in each server, the primary first", results, cost_cell)
    print_table("Cores that the busiest server used, and the most that the generator used", results, cores_cell)
    print_table("The largest lag of a replica at the end of a run, and the longest wait for one", results, lag_cell)
    for doubt in doubts(results):
        print(f"\n**{doubt}**")


def print_table(caption: str, results: Sequence[Result], cell: Callable[[Result, str], str]) -> None:
    print(f"\n{caption}:\n")
    print_header("load", *results[0].runs)
    for result in results:
        print_row(result.title, *(cell(result, side) for side in result.runs))


def print_totals(reference: str, results: Sequence[Result], totals: Mapping[str, Overall]) -> None:
    means = {side: f"**{number(total.geometric_mean)}**" for side, total in totals.items()}
    weakest = {side: f"{number(total.weakest_share)}: {total.weakest_load}" for side, total in totals.items()}
    for title, cells in ((f"**geometric mean, {reference}**", means), ("weakest load", weakest)):
        print_row(title, *(cells.get(side, "") for side in results[0].runs))


def cost_cell(result: Result, side: str) -> str:
    return " + ".join(map(number, result.processor_us(side)))


def cores_cell(result: Result, side: str) -> str:
    return f"{result.busiest_cores(side):.2f}; {result.generator_cores(side):.2f}"


def lag_cell(result: Result, side: str) -> str:
    lag, seconds = max(run.lag for run in result.runs[side]), max(run.catch_up_seconds for run in result.runs[side])
    return f"{lag:,} {result.lag_units[side]}; {1000 * seconds:.0f} ms" if lag else "0"
