"""Limits the processor time and memory of processes with Linux control groups, as a container's limits do."""

import os
import shlex
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from processes import BenchError, temporary_directory, uninterrupted, wait_until

# The kernel's default. A process that has used its quota stands still for the rest of the period.
PERIOD_US = 100_000
# For servers that answer clients: with the default, they would stand still for 80 ms at a time.
SHORT_PERIOD_US = 20_000


def controller(name: str) -> Path:
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, path, kind, flags, *_ = line.split()
        if kind == "cgroup" and name in flags.split(","):
            return Path(path)
        if kind == "cgroup2" and name in Path(path, "cgroup.subtree_control").read_text().split():
            return Path(path)
    raise BenchError(f"no control group has the {name} controller")


@contextmanager
def new_group(kind: str, name: str) -> Iterator[Path]:
    """Yields the folder of a group of this controller. Its processes must end before the block does."""
    group = controller(kind) / f"kvorum-bench-{os.getpid()}-{name}"

    def try_removing() -> bool:
        with suppress(OSError):
            group.rmdir()
        return not group.exists()

    group.mkdir()
    try:
        yield group
    finally:
        with uninterrupted():
            wait_until(try_removing, f"cannot remove {group}", seconds=10)


@contextmanager
def limited_group(name: str, cores: float, period_us: int = PERIOD_US) -> Iterator[Path]:
    """Yields the file to which a process id is written."""
    with new_group("cpu", name) as group:
        quota = round(cores * period_us)
        if (group / "cpu.max").exists():
            (group / "cpu.max").write_text(f"{quota} {period_us}")
        else:
            (group / "cpu.cfs_period_us").write_text(str(period_us))
            (group / "cpu.cfs_quota_us").write_text(str(quota))
        yield group / "cgroup.procs"


@contextmanager
def with_memory(binary: str, mebibytes: int, parent: str | None) -> Iterator[str]:
    """Yields a program that runs `binary`. All its processes together get so much memory, and know it."""
    with temporary_directory(parent) as directory, new_group("memory", "memory") as group:
        limit = "memory.max" if (group / "memory.max").exists() else "memory.limit_in_bytes"
        (group / limit).write_text(f"{mebibytes}M")
        program = directory / "kvorum"
        procs, path = (shlex.quote(str(path)) for path in (group / "cgroup.procs", Path(binary).absolute()))
        program.write_text(f'#!/bin/sh\necho $$ >{procs}\nexec {path} "$@"\n')
        program.chmod(0o755)
        yield str(program)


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
