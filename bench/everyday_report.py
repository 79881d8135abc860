"""Turns the runs of bench/everyday into its figures and its table."""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

from alternation import Round, by_side
from everyday_loads import COLLECTIONS
from everyday_runs import Run
from summary import (
    Overall,
    number,
    over_loads,
    print_header,
    print_row,
    ratios,
    with_range,
)

REDIS, THREE_REDIS, ONE_NODE = "Redis", "three Redis", "one node"


@dataclass(frozen=True)
class Figures:
    """One server under one load."""

    rate: float
    # The rate over that of Redis: the median, and each round.
    share: float
    shares: list[float]
    # The same over the rate of three Redis, for three nodes.
    shares_of_three: list[float]
    commits_per_request: float
    processor_us_per_request: float
    generator_cores: float
    p50_ms: float
    p99_ms: float


@dataclass(frozen=True)
class Result:
    name: str
    title: str
    servers: dict[str, Figures]
    rounds: list[Round[Run]]


def summarise(rounds: Sequence[Round[Run]]) -> dict[str, Figures]:
    sides, figures = by_side(rounds), {}
    of_three = [run.rate for run in sides.get(THREE_REDIS, [])]
    for server, runs in sides.items():
        rates, requests = [run.rate for run in runs], sum(run.requests for run in runs)
        shares = ratios(rates, [run.rate for run in sides[REDIS]])
        figures[server] = Figures(
            rate=median(rates),
            share=median(shares),
            shares=shares,
            shares_of_three=ratios(rates, of_three) if of_three and not server.startswith(ONE_NODE) else [],
            commits_per_request=sum(run.commits for run in runs) / requests,
            processor_us_per_request=1e6 * sum(run.server_processor_seconds for run in runs) / requests,
            generator_cores=median(run.generator_processor_seconds / run.seconds for run in runs),
            p50_ms=median(run.p50_ms for run in runs),
            p99_ms=median(run.p99_ms for run in runs),
        )
    return figures


def overall(results: Sequence[Result]) -> dict[str, Overall]:
    """Each cluster beside one Redis, and those of three nodes also beside three."""
    comparisons = {}
    for name in clusters_of(results):
        comparisons[name] = [(result.servers[name].share, result.title) for result in results]
        if results[0].servers[name].shares_of_three:
            shares = [(median(result.servers[name].shares_of_three), result.title) for result in results]
            comparisons[f"{name} beside {THREE_REDIS}"] = shares
    return {name: over_loads(shares) for name, shares in comparisons.items()}


def clusters_of(results: Sequence[Result]) -> list[str]:
    return [name for name in results[0].servers if name not in (REDIS, THREE_REDIS)]


def print_table(results: Sequence[Result], rounds: int) -> None:
    titles, clusters = [], clusters_of(results)
    for name in clusters:
        of_three = ["of three"] if results[0].servers[name].shares_of_three else []
        titles += [f"{name}: share", *of_three, "commits", "CPU us"]
    print_header("load", "Redis: requests/s", "CPU us", "generator", *titles)
    apart = {load.name for load in COLLECTIONS}
    everyday = [result for result in results if result.name not in apart]
    print_rows(everyday, everyday, "geometric mean")
    print_rows(results[len(everyday) :], results, "geometric mean of all")
    print()
    for name, total in overall(results).items():
        print(f"- Weakest load with {name}: {number(total.weakest_share)}, {total.weakest_load}.")
    for result in results:
        if len(result.rounds) < rounds:
            print(f"- The time limit allowed {len(result.rounds)} of {rounds} rounds for {result.title}.")


def print_rows(results: Sequence[Result], averaged: Sequence[Result], title_of_mean: str) -> None:
    if not results:
        return
    for result in results:
        redis = result.servers[REDIS]
        cells = [number(redis.rate), number(redis.processor_us_per_request), f"{100 * redis.generator_cores:.0f} %"]
        for own in (result.servers[name] for name in clusters_of(results)):
            cells += [with_range(own.shares), *([number(median(own.shares_of_three))] if own.shares_of_three else [])]
            cells += [number(own.commits_per_request), number(own.processor_us_per_request)]
        print_row(result.title, *cells)
    totals, means = overall(averaged), []
    for name in clusters_of(results):
        names = (name, f"{name} beside {THREE_REDIS}")
        means += [*(f"**{number(totals[name].geometric_mean)}**" for name in names if name in totals), "", ""]
    print_row(f"**{title_of_mean}**", "", "", "", *means)


def print_latencies(results: Sequence[Result]) -> None:
    clusters = clusters_of(results)
    print_header("load", *(title for name in clusters for title in (f"{name}: requests/s", "median", "p99")))
    for result in results:
        figures = (result.servers[name] for name in clusters)
        print_row(result.title, *(number(cell) for own in figures for cell in (own.rate, own.p50_ms, own.p99_ms)))
