"""Limits the processor time of processes with Linux control groups, as a container's CPU limit does."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from processes import BenchError, uninterrupted, wait_until

# The kernel's default. A process that has used its quota stands still for the rest of the period.
PERIOD_US = 100_000


def cpu_controller() -> Path:
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, path, kind, flags, *_ = line.split()
        if kind == "cgroup" and "cpu" in flags.split(","):
            return Path(path)
        if kind == "cgroup2" and "cpu" in Path(path, "cgroup.subtree_control").read_text().split():
            return Path(path)
    raise BenchError("no control group has the cpu controller")


@contextmanager
def limited_group(name: str, cores: float, period_us: int = PERIOD_US) -> Iterator[Path]:
    """Yields the file to which a process id is written. The process must end before the block does."""
    group, quota = cpu_controller() / f"kvorum-bench-{os.getpid()}-{name}", round(cores * period_us)

    def try_removing() -> bool:
        with suppress(OSError):
            group.rmdir()
        return not group.exists()

    group.mkdir()
    try:
        if (group / "cpu.max").exists():
            (group / "cpu.max").write_text(f"{quota} {period_us}")
        else:
            (group / "cpu.cfs_period_us").write_text(str(period_us))
            (group / "cpu.cfs_quota_us").write_text(str(quota))
        yield group / "cgroup.procs"
    finally:
        with uninterrupted():
            wait_until(try_removing, f"cannot remove {group}", seconds=10)


@contextmanager
def limited_groups(name: str, count: int, cores: float | None, period_us: int = PERIOD_US) -> Iterator[list[Path]]:
    """A group for each of `count` servers, or none without a limit."""
    with ExitStack() as stack:
        try:
            names = (f"{name}-{number}" for number in range(count))
            groups = [stack.enter_context(limited_group(each, cores, period_us)) for each in names] if cores else []
        except (BenchError, OSError) as error:
            raise BenchError(f"cannot limit the servers ({error}): run as root, or pass --cores all") from error
        yield groups


def thread_flags(cores: float | None) -> list[object]:
    """Gives a node that enters its group later the threads that it would choose within the limit."""
    return ["--threads", max(1, int(cores))] if cores else []
