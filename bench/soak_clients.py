"""Runs the loads of bench/soak on a schedule that does not depend on the replies."""

import asyncio
import itertools
import random
from collections.abc import Iterator
from contextlib import ExitStack, closing

from processes import BenchError
from resp_async import Connection
from soak_loads import DeliveringLoad, Load
from soak_tally import Tally

POOL_CONNECTIONS = 48
# How long late operations may still start after the run, and how long their items may then take to arrive.
GRACE_SECONDS = 5
# The kind under which the delays of this program's own timers are recorded. Every latency includes such a delay.
GENERATOR = "generator"


def schedule(rate: float, seconds: int) -> Iterator[tuple[int, float]]:
    """Serial numbers and due times. The random part keeps the loads from running in step."""
    return ((number, (number + random.random()) / rate) for number in range(int(rate * seconds)))


async def run_clients(loads: list[Load], ports: list[int], tally: Tally, scale: float, seconds: int) -> list[str]:
    """Starts the tally's clock, runs the loads, and returns the conditions that their results miss."""
    with ExitStack() as stack:
        next_ports = itertools.cycle(ports)

        def connect(load: Load) -> Connection:
            return stack.enter_context(closing(Connection(next(next_ports), load.database)))

        delivering = [load for load in loads if isinstance(load, DeliveringLoad)]
        consumers = [(load, connect(load), number) for load in delivering for number in range(load.consumers)]
        await asyncio.gather(*(load.prepare(connection, number) for load, connection, number in consumers))
        schedules = {load: schedule(load.rate * scale, seconds) for load in loads}
        tally.start()
        async with asyncio.TaskGroup() as group:
            endless = [group.create_task(consume(*consumer, tally)) for consumer in consumers]
            endless.append(group.create_task(time_generator(tally)))
            pools = loads * POOL_CONNECTIONS
            await asyncio.gather(*(produce(load, connect(load), schedules[load], tally, seconds) for load in pools))
            deadline = tally.now() + GRACE_SECONDS
            while tally.now() < deadline and any(one.missing() for load in delivering for one in load.deliveries):
                await asyncio.sleep(0.2)
            for task in endless:
                task.cancel()
        misses = []
        for load in loads:
            if unsent := sum(1 for _ in schedules[load]):
                misses.append(f"{load.name} fell behind: {unsent:,} operations were never sent")
            try:
                misses += await load.misses(connect(load))
            except BenchError as error:
                tally.record_error(load.name, error)
        return misses


async def produce(
    load: Load, connection: Connection, operations: Iterator[tuple[int, float]], tally: Tally, seconds: int
) -> None:
    for number, due in operations:
        await asyncio.sleep(due - tally.now())
        try:
            await load.operate(connection, number, due)
        except BenchError as error:
            tally.record_error(load.name, error)
        tally.record(load.name, due)
        if tally.now() > seconds + GRACE_SECONDS:
            return


async def consume(load: DeliveringLoad, connection: Connection, consumer: int, tally: Tally) -> None:
    is_prepared = True
    while True:
        try:
            if not is_prepared:
                await load.prepare(connection, consumer)
                is_prepared = True
            await load.consume(connection, consumer)
        except BenchError as error:
            tally.record_error(load.delivery_name, error)
            is_prepared = False
            await asyncio.sleep(1)


async def time_generator(tally: Tally) -> None:
    for tick in itertools.count():
        await asyncio.sleep(tick / 50 - tally.now())
        tally.record(GENERATOR, tick / 50)
