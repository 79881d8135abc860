"""What the benchmarks know of the machine that they run on."""

import os
import platform
import re
import resource
import threading
import time
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Self

LOOK_SECONDS = 0.01
# Columns of a block device's statistics: see "Block layer statistics" in the documentation of Linux.
WRITES_DONE, IN_FLIGHT = 4, 8


def processor_ticks() -> tuple[int, int]:
    """The time that the host of a virtual machine has taken from its processors, and all their time."""
    with open("/proc/stat", encoding="ascii") as file:
        ticks = [int(word) for word in file.readline().split()[1:9]]
    return ticks[-1], sum(ticks)


def describe_machine() -> str:
    processors = Path("/proc/cpuinfo").read_text()
    model = re.search(r"model name\s*: (.+)", processors)
    clock = re.search(r"cpu MHz\s*: (.+)", processors)
    name = model[1] if model else platform.machine()
    if clock and "GHz" not in name:
        name += f" at {float(clock[1]) / 1000:.1f} GHz"
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    kernel = platform.release().split("-")[0]
    return f"{len(os.sched_getaffinity(0))} cores of {name}, {memory:.0f} GiB of memory, Linux {kernel}"


def group_members(group: int) -> list[int]:
    """The ids of the live processes in a process group."""
    members = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            if os.getpgid(int(pid)) == group:
                state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
                if state != "Z":
                    members.append(int(pid))
    return members


def processor_seconds(pids: Iterable[int]) -> float:
    """User and system time of these processes, with all their threads."""
    # The clock id is that of clock_getcpuclockid(3), which Python lacks. /proc counts only in steps of 10 ms.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def thread_seconds(pid: int) -> defaultdict[str, float]:
    """The same for the live threads of one process, by their names without numbers. The first thread is "main"."""
    seconds: defaultdict[str, float] = defaultdict(float)
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):
            name = "main" if thread.name == str(pid) else (thread / "comm").read_text().rstrip("-0123456789\n")
            seconds[name] += int((thread / "schedstat").read_text().split()[0]) / 1e9
    return seconds


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def peak_memory_bytes(pid: int) -> int:
    """The most resident memory of a process since its start or `reset_peak_memory`; 0 if the process has ended."""
    with suppress(FileNotFoundError, ProcessLookupError):
        if peak := re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text()):
            return int(peak[1]) * 1024
    return 0


def reset_peak_memory(pid: int) -> None:
    # See proc_pid_clear_refs(5).
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def disk_bytes(folder: Path) -> int:
    """The space that the files under a folder occupy. Files may vanish meanwhile."""
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):
                total += Path(parent, name).stat().st_blocks * 512
    return total


def own_processor_seconds() -> float:
    """User and system time of this process and of its children that have ended."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


class Second(NamedTuple):
    """What the machine withheld in one second."""

    stolen_percent: int
    # The longest time in which the disk had requests and finished no write; None if the disk does not tell.
    disk_stall_ms: int | None


class Watch:
    """Watches the processors and the disk of a folder until the end of the block."""

    def __init__(self, folder: Path) -> None:
        device = os.stat(folder).st_dev
        path = f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat"
        self.disk = os.open(path, os.O_RDONLY) if os.path.exists(path) else None
        self.seconds: list[Second] = []
        self.writes, self.progress = b"", time.monotonic()
        self.done = False
        self.thread = threading.Thread(target=self.run)

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.done = True
        self.thread.join()
        if self.disk is not None:
            os.close(self.disk)

    def run(self) -> None:
        end, before = time.monotonic(), processor_ticks()
        while not self.done:
            end, stalls = end + 1, []
            while time.monotonic() < end:
                time.sleep(LOOK_SECONDS)
                if self.disk is not None:
                    stalls.append(self.stalled_ms(self.disk))
            now = processor_ticks()
            stolen = round(100 * (now[0] - before[0]) / max(1, now[1] - before[1]))
            self.seconds.append(Second(stolen, max(stalls, default=None)))
            before = now

    def stalled_ms(self, disk: int) -> int:
        counts, now = os.pread(disk, 1024, 0).split(), time.monotonic()
        if counts[WRITES_DONE] != self.writes or counts[IN_FLIGHT] == b"0":
            self.writes, self.progress = counts[WRITES_DONE], now
        return round(1000 * (now - self.progress))
