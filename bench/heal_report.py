"""The figures of a scenario of bench/heal, and the conditions that they must meet."""

from dataclasses import asdict, dataclass

from heal_nodes import Usage
from summary import megabytes, number, print_header, print_row

SCENARIOS_WITHOUT_SNAPSHOT = ("freeze", "restart")
REBUILD_BYTES_PER_DATA_BYTE_MAX = 1.5
RATE_SHARE_MIN = 0.5


@dataclass(frozen=True)
class Result:
    scenario: str
    # The cluster's data, as its nodes count one copy.
    data_bytes: int
    # From the end of a freeze, and else from the first step. `None` after the timeout, which `obstacle` explains.
    healed_seconds: float | None
    obstacle: str | None
    usage_by_port: dict[int, Usage]
    new_node_port: int | None
    # The values that were acknowledged in the time that `usage_by_port` covers.
    written_bytes: int
    bytes_per_second: float
    bytes_per_second_wanted: float
    errors: dict[str, int]
    p99_ms_median: float
    p99_ms_worst: float
    hashes: str

    @property
    def snapshots_installed(self) -> int:
        return sum(usage.snapshots_installed for usage in self.usage_by_port.values())

    @property
    def misses(self) -> list[str]:
        """The conditions that do not hold."""
        misses = []
        if self.healed_seconds is None:
            misses.append(f"not healed in time: {self.obstacle}")
        if self.hashes != "equal":
            misses.append(f"the hashes are {self.hashes}")
        misses += [f"{times:,} client errors: {error}" for error, times in self.errors.items()]
        if self.bytes_per_second < RATE_SHARE_MIN * self.bytes_per_second_wanted:
            misses.append(f"the writer reached only {megabytes(self.bytes_per_second)} MB/s")
        if self.scenario in SCENARIOS_WITHOUT_SNAPSHOT and self.snapshots_installed:
            misses.append(f"snapshots installed: {self.snapshots_installed}")
        for port, usage in self.usage_by_port.items():
            if usage.received_bytes > (limit := self.received_bytes_max(port) or float("inf")):
                misses.append(f"the new node received {megabytes(usage.received_bytes)} MB, over {megabytes(limit)}")
            if usage.peak_memory_bytes > usage.documented_memory_bytes:
                peak, documented = megabytes(usage.peak_memory_bytes), megabytes(usage.documented_memory_bytes)
                misses.append(f"the node at port {port} took {peak} MB of memory, over {documented}")
        return misses

    def received_bytes_max(self, port: int) -> float | None:
        if self.scenario == "replace" and port == self.new_node_port:
            return REBUILD_BYTES_PER_DATA_BYTE_MAX * self.data_bytes + self.written_bytes
        return None

    def as_json(self) -> dict[str, object]:
        usage = {port: usage._asdict() for port, usage in self.usage_by_port.items()}
        return {**asdict(self), "usage_by_port": usage, "misses": self.misses}


def print_results(results: list[Result]) -> None:
    titles = ("data, MB", "healed, s", "snapshots", "written, MB", "MB/s", "client errors")
    print_header("scenario", *titles, "p99 of the median second, ms", "of the worst", "hashes")
    for result in results:
        print_row(
            result.scenario,
            megabytes(result.data_bytes),
            "never" if result.healed_seconds is None else f"{result.healed_seconds:.1f}",
            str(result.snapshots_installed),
            megabytes(result.written_bytes),
            megabytes(result.bytes_per_second),
            f"{sum(result.errors.values()):,}",
            number(result.p99_ms_median),
            number(result.p99_ms_worst),
            result.hashes,
        )
    print()
    print_header("scenario", "node's port", "snapshots", "received, MB", "allowed", "peak memory, MB", "documented")
    for result in results:
        for port, usage in sorted(result.usage_by_port.items()):
            limit = result.received_bytes_max(port)
            print_row(
                result.scenario,
                f"{port} (new)" if port == result.new_node_port else str(port),
                str(usage.snapshots_installed),
                megabytes(usage.received_bytes),
                megabytes(limit) if limit else "",
                megabytes(usage.peak_memory_bytes),
                megabytes(usage.documented_memory_bytes),
            )
    misses = [f"- MISSED in {result.scenario}: {miss}" for result in results for miss in result.misses]
    print("", *misses or ["The scenarios above met all conditions."], sep="\n", flush=True)
