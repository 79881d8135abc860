"""redis-py sends a pipeline as a transaction unless it is told otherwise."""

import sys

from redis import Redis, WatchError
from rounds import midway, repeat

store = Redis(port=int(sys.argv[1]), decode_responses=True)
keys = [f"account:{number}" for number in range(20)]


def collect(pipe):
    total = sum(map(int, pipe.mget(keys)))
    pipe.multi()
    pipe.delete(*keys).set("total", total)


def main():
    for count in range(1, 11):
        pipe = store.pipeline()
        for key in keys:
            pipe.incr(key)
        assert pipe.execute() == [count] * len(keys)
    with store.pipeline() as pipe:
        pipe.watch(*keys)
        collect(pipe)
        store.incr(keys[-1])
        midway()
        try:
            raise AssertionError(f"carried out: {pipe.execute()}")
        except WatchError:
            pass
    assert store.transaction(collect, *keys) == [len(keys), True]
    assert store.pipeline().get("total").keys().execute() == ["201", ["total"]]


repeat(main)
print("done")
