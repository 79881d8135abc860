"""Scripts as programs use them: registered, by their hash, under locks; at nodes and routers."""

import sys
import threading
import time

import redis

ports = [int(port) for port in sys.argv[1:]]
routers, nodes = ports[:2], ports[2:]


def client(port, **more):
    return redis.Redis(port=port, decode_responses=True, **more)


def eventually(attempt):
    """What nodes tell each other takes a moment."""
    end = time.monotonic() + 30
    while True:
        try:
            return attempt()
        except redis.exceptions.NoScriptError:
            if time.monotonic() > end:
                raise
            time.sleep(0.01)


def by_hash():
    here, there = map(client, routers)
    limit = here.register_script(
        """
        local count = redis.call('INCR', KEYS[1])
        if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
        return {count, redis.call('PTTL', KEYS[1]) > 0}
        """
    )
    assert [limit(keys=["limit"], args=[60000]) for _ in range(3)] == [[1, 1], [2, 1], [3, 1]]
    # In a transaction, where nobody can send the script when it is missed.
    with here.pipeline() as pipe:
        pipe.set("{limit}", 1)
        limit(keys=["limit"], args=[60000], client=pipe)
        assert pipe.execute() == [True, [4, 1]]
    loaded = here.script_load("return KEYS[1] .. ARGV[1]")
    assert here.script_exists(loaded, "0" * 40) == [True, False]
    assert here.evalsha(loaded, 1, "a", "b") == "ab"
    # Another router asks the nodes, which tell each other.
    for number in range(20):
        assert eventually(lambda: there.evalsha(loaded, 1, f"key{number}", "b")) == f"key{number}b"
    here.script_flush()
    assert here.script_exists(loaded) == [False]


def locks():
    """A counter that only a lock keeps right."""
    client(routers[0]).set("count", 0)

    def add(port):
        with client(port) as own:
            for _ in range(20):
                with own.lock("lock", timeout=60, sleep=0.002):
                    own.set("count", int(own.get("count")) + 1)

    threads = [threading.Thread(target=add, args=[port]) for port in routers * 3]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert client(routers[0]).get("count") == "120"
    lock = client(routers[0]).lock("lock", timeout=60)
    assert lock.acquire(blocking=False) and lock.extend(10) and lock.owned()
    assert not client(routers[1]).lock("lock", timeout=1).acquire(blocking=False)
    lock.release()


def others_learn_of_it():
    """Who waits for a key that a script changes is woken, and who listens hears what a script says."""
    here, there = map(client, routers)
    waited = []
    waiter = threading.Thread(target=lambda: waited.append(there.blpop("{q}list", timeout=60)))
    waiter.start()
    listener = there.pubsub()
    listener.subscribe("news")
    assert listener.get_message(timeout=60)["type"] == "subscribe"
    time.sleep(0.2)
    script = "redis.call('RPUSH', '{q}list', 'x') return redis.call('PUBLISH', 'news', 'told')"
    assert here.eval(script, 1, "{q}other") == 1
    waiter.join()
    assert waited == [("{q}list", "x")], waited
    heard = None
    while heard is None:
        heard = listener.get_message(timeout=60)
    assert heard["data"] == "told"
    listener.close()


def databases_and_shards():
    here, other = client(routers[0]), client(routers[0], db=5)
    assert other.eval("return redis.call('SET', KEYS[1], 'five')", 1, "mine") == "OK"
    assert other.get("mine") == "five" and here.get("mine") is None
    # A script that names no key reaches all shards.
    other.eval("for i = 1, 20 do redis.call('SET', 'k' .. i, i) end", 0)
    assert other.mget(f"k{i}" for i in range(1, 21)) == [str(i) for i in range(1, 21)]
    assert other.eval("return redis.call('DBSIZE')", 0) == 21


def as_a_cluster():
    cluster = redis.RedisCluster(host="127.0.0.1", port=nodes[0], decode_responses=True)
    for number in range(30):
        script = "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])"
        assert cluster.eval(script, 1, f"c{number}", number) == str(number)
    loaded = cluster.script_load("return redis.call('GET', KEYS[1])")
    for number in range(30):
        assert cluster.evalsha(loaded, 1, f"c{number}") == str(number)
    assert cluster.script_exists(loaded) == [True]


def main():
    by_hash()
    locks()
    others_learn_of_it()
    databases_and_shards()
    as_a_cluster()
    print("done")


main()
