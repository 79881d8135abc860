"""Turns the runs of bench/everyday into its figures and its table."""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import geometric_mean, median

from alternation import Round, by_side
from everyday_runs import Run
from summary import number, print_header, print_row, ratios, with_range

REDIS = "Redis"


@dataclass(frozen=True)
class Figures:
    """One server under one load."""

    rate: float
    # The rate over that of Redis: the median, and each round.
    share: float
    shares: list[float]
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


@dataclass(frozen=True)
class Overall:
    """One cluster under all loads."""

    geometric_mean: float
    weakest_share: float
    weakest_load: str


def summarise(rounds: Sequence[Round[Run]]) -> dict[str, Figures]:
    sides, figures = by_side(rounds), {}
    for server, runs in sides.items():
        rates, requests = [run.rate for run in runs], sum(run.requests for run in runs)
        shares = ratios(rates, [run.rate for run in sides[REDIS]])
        figures[server] = Figures(
            rate=median(rates),
            share=median(shares),
            shares=shares,
            commits_per_request=sum(run.commits for run in runs) / requests,
            processor_us_per_request=1e6 * sum(run.server_processor_seconds for run in runs) / requests,
            generator_cores=median(run.generator_processor_seconds / run.seconds for run in runs),
            p50_ms=median(run.p50_ms for run in runs),
            p99_ms=median(run.p99_ms for run in runs),
        )
    return figures


def overall(results: Sequence[Result]) -> dict[str, Overall]:
    clusters = {}
    for name in results[0].servers:
        if name != REDIS:
            shares = [(result.servers[name].share, result.title) for result in results]
            clusters[name] = Overall(geometric_mean(share for share, _ in shares), *min(shares))
    return clusters


def print_table(results: Sequence[Result], rounds: int) -> None:
    clusters = overall(results)
    titles = (title for name in clusters for title in (f"{name}: share", "commits", "CPU us"))
    print_header("load", "Redis: requests/s", "CPU us", "generator", *titles)
    for result in results:
        redis = result.servers[REDIS]
        cells = [number(redis.rate), number(redis.processor_us_per_request), f"{100 * redis.generator_cores:.0f} %"]
        for name in clusters:
            own = result.servers[name]
            cells += [with_range(own.shares), number(own.commits_per_request), number(own.processor_us_per_request)]
        print_row(result.title, *cells)
    means = (cell for total in clusters.values() for cell in (f"**{number(total.geometric_mean)}**", "", ""))
    print_row("**geometric mean**", "", "", "", *means)
    print()
    for name, total in clusters.items():
        print(f"- Weakest load with {name}: {number(total.weakest_share)}, {total.weakest_load}.")
    for result in results:
        if len(result.rounds) < rounds:
            print(f"- The time limit allowed {len(result.rounds)} of {rounds} rounds for {result.title}.")


def print_latencies(results: Sequence[Result]) -> None:
    clusters = overall(results)
    print_header("load", *(title for name in clusters for title in (f"{name}: requests/s", "median", "p99")))
    for result in results:
        figures = (result.servers[name] for name in clusters)
        print_row(result.title, *(number(cell) for own in figures for cell in (own.rate, own.p50_ms, own.p99_ms)))
