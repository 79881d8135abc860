"""aiocache sets several values and their times to live in one transaction."""

import asyncio
import sys

from aiocache import Cache


async def main():
    cache = Cache(Cache.REDIS, port=int(sys.argv[1]))
    values = {f"key {number}": [number] for number in range(10)}
    assert await cache.multi_set(list(values.items()), ttl=1000)
    assert await cache.multi_get(list(values)) == list(values.values())
    assert all([await cache.raw("ttl", key) > 0 for key in values])
    await cache.close()


asyncio.run(main())
print("done")
