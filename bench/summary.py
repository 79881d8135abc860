"""Statistics of alternated rounds, and their form in Markdown tables."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import geometric_mean, median, quantiles


@dataclass(frozen=True)
class Overall:
    """One cluster under all loads."""

    geometric_mean: float
    weakest_share: float
    weakest_load: str


def over_loads(shares: Sequence[tuple[float, str]]) -> Overall:
    """Takes each load's share of a reference's rate, with the load's title."""
    return Overall(geometric_mean(share for share, _ in shares), *min(shares))


def ratios(figures: Sequence[float], reference: Sequence[float]) -> list[float]:
    return [own / other for own, other in zip(figures, reference, strict=True)]


def number(value: float) -> str:
    """Three significant digits, or two below 1. The integer part is never rounded away."""
    if value == 0:
        return "0"
    digits = 2 if value < 1 else 3
    magnitude = math.floor(math.log10(float(f"{value:.{digits}g}")))
    return f"{value:,.{max(2 if value < 1 else 0, digits - 1 - magnitude)}f}"


def megabytes(count: float) -> str:
    return number(count / 1e6)


def with_range(values: Sequence[float]) -> str:
    return f"{number(median(values))} ({number(min(values))}-{number(max(values))})"


def with_quartiles(values: Sequence[float]) -> str:
    low, middle, high = quantiles(values, method="inclusive") if len(values) > 1 else [values[0]] * 3
    return f"{number(middle)} ({number(low)}-{number(high)})"


def pair_cells(first: Sequence[float], second: Sequence[float]) -> list[str]:
    """Two median rates in thousands, and the ratio of the second to the first with its quartiles."""
    return [f"{median(first) / 1000:.1f}", f"{median(second) / 1000:.1f}", with_quartiles(ratios(second, first))]


def print_header(*titles: str) -> None:
    print_row(*titles)
    print("|---" * len(titles) + "|", flush=True)


def print_row(*cells: str) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)
