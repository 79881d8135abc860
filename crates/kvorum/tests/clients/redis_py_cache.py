"""redis-py with its cache on: reads come from the cache, and follow the writes of another client."""

import itertools
import sys
import time

import redis
from redis.cache import CacheConfig

KEYS = [f"key:{number}" for number in range(60)]
reader = redis.Redis(port=int(sys.argv[1]), protocol=3, cache_config=CacheConfig(), socket_timeout=60)
writer = redis.Redis(port=int(sys.argv[2]), socket_timeout=60)
observer = redis.Redis(port=int(sys.argv[1]), socket_timeout=60)


def gets():
    return observer.info("commandstats").get("cmdstat_get", {}).get("calls", 0)


def reads_from_cache(value):
    before = gets()
    return [reader.get(key) for key in KEYS] == [value] * len(KEYS) and gets() == before


for version in itertools.count():
    value = b"%d" % version
    for key in KEYS[:20]:
        writer.set(key, value)
    writer.mset(dict.fromkeys(KEYS[20:40], value))
    with writer.pipeline(transaction=False) as pipeline:
        for key in KEYS[40:]:
            pipeline.set(key, value)
        pipeline.execute()
    deadline = time.monotonic() + 60
    while not reads_from_cache(value):
        assert time.monotonic() < deadline, [reader.get(key) for key in KEYS]
        time.sleep(0.02)
    print("cached", flush=True)
    if input() == "enough":
        break
print("done")
