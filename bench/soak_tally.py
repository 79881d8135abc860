"""What the clients of bench/soak have seen: latencies by second, errors, and deliveries."""

import math
import re
import time
from array import array
from collections import Counter, defaultdict
from collections.abc import Iterable

from launcher import progress


def percentile(values: Iterable[float], percent: float) -> float:
    """The nearest-rank percentile; 0 without values."""
    ordered = sorted(values)
    return ordered[math.ceil(len(ordered) * percent / 100) - 1] if ordered else 0


class Tally:
    """Latencies count from the moment at which an operation was due, and belong to that second of the run."""

    def __init__(self) -> None:
        self._began = time.monotonic()
        self.errors: Counter[str] = Counter()
        self._milliseconds: defaultdict[tuple[str, int], array[float]] = defaultdict(lambda: array("f"))

    def start(self) -> None:
        self._began = time.monotonic()

    def now(self) -> float:
        return time.monotonic() - self._began

    def record(self, kind: str, due: float) -> None:
        self._milliseconds[kind, int(due)].append(1000 * max(0, self.now() - due))

    def record_error(self, kind: str, error: object) -> None:
        """Errors that differ only in their numbers count as one kind, of which the first is printed."""
        text = f"{kind}: {re.sub('[0-9]+', 'N', str(error))}"
        if text not in self.errors:
            progress(f"{self.now():5.0f} s  {kind}: {error}")
        self.errors[text] += 1

    def latencies(self, kind: str, seconds: Iterable[int]) -> list[float]:
        return [value for second in seconds for value in self._milliseconds.get((kind, second), ())]

    def p99(self, kind: str, seconds: Iterable[int]) -> float:
        return percentile(self.latencies(kind, seconds), 99)


class Deliveries:
    """Checks that each acknowledged item arrives exactly once. An item may arrive before its acknowledgement."""

    def __init__(self) -> None:
        self._acknowledged: set[int] = set()
        self._arrived: set[int] = set()
        self._repeats = 0

    def acknowledge(self, item: int) -> None:
        self._acknowledged.add(item)

    def arrive(self, item: int) -> None:
        self._repeats += item in self._arrived
        self._arrived.add(item)

    def missing(self) -> int:
        return len(self._acknowledged - self._arrived)

    def misses(self, items: str) -> list[str]:
        counts = {"did not arrive": self.missing(), "arrived again": self._repeats}
        return [f"{count:,} of {len(self._acknowledged):,} {items} {what}" for what, count in counts.items() if count]
