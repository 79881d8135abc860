"""arq: a queue of jobs that asks for work, and waits for nobody."""

import asyncio
import sys

from arq import Retry, create_pool
from arq.connections import RedisSettings
from arq.worker import Worker, func
from rounds import midway, repeat


async def add(_, one, other):
    return one + other


async def second_time(context):
    if context["job_try"] == 1:
        raise Retry(defer=0)
    return "at last"


async def main():
    settings = RedisSettings(port=int(sys.argv[1]))
    pool = await create_pool(settings)
    jobs = [await pool.enqueue_job("add", number, number) for number in range(10)]
    jobs.append(await pool.enqueue_job("second_time"))
    midway()
    functions = [func(add, name="add"), func(second_time, name="second_time")]
    worker = Worker(functions, redis_settings=settings, burst=True, poll_delay=0.05)
    await worker.main()
    results = [await job.result(timeout=20) for job in jobs]
    assert results == [2 * number for number in range(10)] + ["at last"], results
    await worker.close()
    await pool.aclose()


repeat(lambda: asyncio.run(main()))
print("done")
