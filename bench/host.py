"""What the benchmarks know of the machine that they run on."""

import os
import threading
import time
from typing import NamedTuple, Self

LOOK_SECONDS = 0.01
# Columns of a block device's statistics: see "Block layer statistics" in the documentation of Linux.
WRITES_DONE, IN_FLIGHT = 4, 8


def processor_ticks() -> tuple[int, int]:
    """The time that the host of a virtual machine has taken from its processors, and all their time."""
    with open("/proc/stat", encoding="ascii") as file:
        ticks = [int(word) for word in file.readline().split()[1:9]]
    return ticks[-1], sum(ticks)


class Second(NamedTuple):
    """What the machine withheld in one second."""

    stolen_percent: int
    # The longest time in which the disk had requests and finished no write; None if the disk does not tell.
    disk_stall_ms: int | None


class Watch:
    """Watches the processors and the disk of a folder until the end of the block."""

    def __init__(self, folder: str) -> None:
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
