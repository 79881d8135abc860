"""Runs an operator's work, such as a move or a backup, beside a load."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, TypeVar

from generators import kvorum_bench

Outcome = TypeVar("Outcome")


def in_background(work: Callable[[], Outcome], delay: float = 0) -> Future[Outcome]:
    """Starts work in a daemon thread. An executor's thread would make Ctrl-C wait for the work."""
    future: Future[Outcome] = Future()

    def run() -> None:
        time.sleep(delay)
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001 - `result` raises it in the main thread
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def load_during(work: Future[Outcome], binary: str, *flags: object) -> list[Any]:
    """Repeats `kvorum bench run` until the work is done. The results include the error replies."""
    runs: list[Any] = []
    while not runs or not work.done():
        runs.append(kvorum_bench(binary, *flags, allow_errors=True))
    return runs


def p99_by_second(run: Any) -> list[float]:
    """Each second's p99 in milliseconds: of reads or of writes, whichever is higher."""
    return [max(second["reads"]["p99_ms"], second["writes"]["p99_ms"]) for second in run["seconds"]]
