"""The conditions that a case of bench/overload must meet, and the table of all cases."""

from typing import NamedTuple

from host import describe_machine
from summary import megabytes, number, print_header, print_row

RATE_SHARE_MIN, MEMORY_GROWTH_MAX = 0.8, 1.25


class Result(NamedTuple):
    case: str
    best_rate: float
    overload_rate: float
    # The highest peak of a node before the overload, halfway through it, and at its end.
    peak_memory_bytes: tuple[int, int, int]
    documented_memory_bytes: int
    # These two include the search for the best rate.
    elections: int
    errors: dict[str, int]

    @property
    def misses(self) -> list[str]:
        """The conditions that do not hold."""
        misses = [f"{times:,} client errors: {error}" for error, times in self.errors.items()]
        if self.elections:
            misses.append(f"elections: {self.elections}")
        if self.overload_rate < RATE_SHARE_MIN * self.best_rate:
            misses.append(f"the rate fell to {number(self.overload_rate / self.best_rate)} of the best")
        _, halfway, end = self.peak_memory_bytes
        if end > max(self.documented_memory_bytes, MEMORY_GROWTH_MAX * halfway):
            misses.append(f"memory grew from {megabytes(halfway)} to {megabytes(end)} MB in the second half")
        return misses


def print_results(results: list[Result]) -> None:
    print(f"{describe_machine()}.\n")
    memory = ("peak memory of a node before, MB", "halfway", "at the end")
    print_header("case", "best, requests/s", "under overload", "share", *memory, "elections", "client errors")
    for result in results:
        rates = map(number, (result.best_rate, result.overload_rate, result.overload_rate / result.best_rate))
        peaks = map(megabytes, result.peak_memory_bytes)
        print_row(result.case, *rates, *peaks, str(result.elections), f"{sum(result.errors.values()):,}")
    misses = [f"- MISSED in {result.case}: {miss}" for result in results for miss in result.misses]
    print("", *misses or ["The cases above met all conditions."], sep="\n", flush=True)
