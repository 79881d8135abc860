"""Compares programs in alternated rounds.

A machine's speed drifts, so a figure means something only beside one that was taken seconds before or after it. A
round runs each side once, and ratios are taken within a round. Every second round has the reverse order, so that no
side always runs in the wake of the same other one.
"""

import math
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from host import processor_ticks

Figure = TypeVar("Figure")
# A round is disturbed if the host of a virtual machine took a larger share of the processors' time.
STOLEN_MAX = 0.03


@dataclass(frozen=True)
class Round(Generic[Figure]):
    figures: dict[str, Figure]
    # The share of the processors' time that the host of a virtual machine took.
    stolen: float


def run_rounds(
    sides: Mapping[str, Callable[[], Figure]], count: int, retries: int = 0, deadline: float = math.inf
) -> list[Round[Figure]]:
    """Runs `count` rounds, and up to `retries` more in place of disturbed ones. Returns them all.

    After the first round, none starts that would probably end after `deadline`, a value of `time.monotonic`.
    """
    rounds: list[Round[Figure]] = []
    order = list(sides)
    for _ in range(count + retries):
        begin, (stolen_before, total_before) = time.monotonic(), processor_ticks()
        figures = {name: sides[name]() for name in order}
        end, (stolen, total) = time.monotonic(), processor_ticks()
        share = (stolen - stolen_before) / max(1, total - total_before)
        rounds.append(Round({name: figures[name] for name in sides}, share))
        if sum(one.stolen <= STOLEN_MAX for one in rounds) == count or end + (end - begin) > deadline:
            break
        order.reverse()
    return rounds


def quietest(rounds: Sequence[Round[Figure]], count: int) -> list[Round[Figure]]:
    return sorted(rounds, key=lambda one: one.stolen)[:count]


def by_side(rounds: Sequence[Round[Figure]]) -> dict[str, list[Figure]]:
    return {name: [one.figures[name] for one in rounds] for name in rounds[0].figures}


def alternate(sides: Mapping[str, Callable[[], Figure]], count: int) -> dict[str, list[Figure]]:
    """Each side's figures in `count` rounds."""
    return by_side(run_rounds(sides, count))
