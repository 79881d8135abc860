"""saq: a worker waits for jobs, and the caller for their results."""

import asyncio
import sys

from saq import Queue, Worker


async def double(_, *, number):
    return 2 * number


async def main():
    queue = Queue.from_url(f"redis://127.0.0.1:{sys.argv[1]}")
    # A worker sweeps at its start, and aborts a job that is taken but not yet marked active. After this sweep
    # there is none for a minute.
    assert await queue.sweep() == []
    worker = Worker(queue, functions=[double])
    working = asyncio.create_task(worker.start())
    results = await queue.map("double", [{"number": number} for number in range(10)], timeout=60)
    assert results == list(range(0, 20, 2)), results
    assert await queue.count("incomplete") == 0
    await worker.stop()
    await working
    await queue.disconnect()


asyncio.run(main())
print("done")
