"""What the benchmarks know of the machine that they run on."""


def processor_ticks() -> tuple[int, int]:
    """The time that the host of a virtual machine has taken from its processors, and all their time."""
    with open("/proc/stat", encoding="ascii") as file:
        ticks = [int(word) for word in file.readline().split()[1:9]]
    return ticks[-1], sum(ticks)
