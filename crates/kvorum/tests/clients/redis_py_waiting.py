"""A hundred consumers that wait for work with redis-py, while primaries are killed and come back.

Arguments: `router` and ports that are one Redis, or `cluster` and the client ports of nodes.
Asks for the primary to be killed, and to be started again. Each element comes to one consumer; one that was
acknowledged is lost only with a connection that broke, or where the consumer was told that nobody knows.
"""

import sys
import threading
import time

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisClusterException
from redis.retry import Retry

CONSUMERS = 100
QUEUES = [f"queue:{number}" for number in range(7)]
ROUNDS = 2


def asked(line):
    print(line, flush=True)
    return sys.stdin.readline().strip()


def connected():
    """Clients that repeat nothing by themselves: what they may have lost must be seen here."""
    kind, ports = sys.argv[1], [int(port) for port in sys.argv[2:]]
    # Each consumer has one while it waits, and nothing would be left for those who bring work.
    settings = {"retry": Retry(NoBackoff(), 0), "max_connections": 1000}
    # The default of 5 s would race with the longest BLPOP, and excuse lost elements.
    settings["socket_timeout"] = 60
    if kind == "router":
        return [redis.Redis(port=port, **settings) for port in ports]
    nodes = [ClusterNode("127.0.0.1", port) for port in ports]
    return [RedisCluster(startup_nodes=nodes, **settings)]


class Work:
    def __init__(self):
        self.clients = connected()
        self.lock = threading.Lock()
        self.pushed, self.perhaps, self.taken = set(), set(), []
        self.unknown = self.refused = 0
        self.is_over = False

    def client(self, number: int) -> redis.Redis | RedisCluster:
        return self.clients[number % len(self.clients)]

    def produce(self, name):
        number = 0
        while not self.is_over:
            number += 1
            token = f"{name}-{number}"
            try:
                self.client(number).rpush(QUEUES[number % len(QUEUES)], token)
                with self.lock:
                    self.pushed.add(token)
            except (redis.RedisError, RedisClusterException):
                with self.lock:
                    self.perhaps.add(token)
                time.sleep(0.05)
            time.sleep(0.002)

    def consume(self, number):
        queues = [QUEUES[number % len(QUEUES)]]
        while True:
            was_over = self.is_over
            try:
                found = self.client(number // 3).blpop(queues, timeout=[1, 0.3, 5][number % 3])
            except (redis.RedisError, RedisClusterException) as error:
                broke = isinstance(error, (redis.ConnectionError, redis.TimeoutError))
                with self.lock:
                    if broke or str(error).startswith("UNKNOWN"):
                        self.unknown += 1
                    else:
                        self.refused += 1
                time.sleep(0.05)
                continue
            if found:
                with self.lock:
                    self.taken.append(found[1].decode())
            elif was_over:
                return

    def judge(self):
        taken = set(self.taken)
        assert len(taken) == len(self.taken), "an element came twice"
        assert taken <= self.pushed | self.perhaps, "an element that nobody pushed"
        lost = self.pushed - taken
        assert len(lost) <= self.unknown, (len(lost), self.unknown)
        assert len(taken) > 100, len(taken)
        left = [self.client(0).llen(queue) for queue in QUEUES]
        assert left == [0] * len(QUEUES), left
        counts = (len(taken), len(lost), self.unknown, self.refused)
        print("%d taken, %d lost with %d unknown, %d refused" % counts, file=sys.stderr)


def wait_for_more(work):
    """Until every consumer could have had something since now."""
    begin, deadline = len(work.taken), time.monotonic() + 60
    while len(work.taken) < begin + 300:
        assert time.monotonic() < deadline, "nothing is taken any more"
        time.sleep(0.02)


def main():
    work = Work()
    runs = [(work.consume, number) for number in range(CONSUMERS)] + [(work.produce, name) for name in "abcd"]
    threads = [threading.Thread(target=run, args=(of,), daemon=True) for run, of in runs]
    for thread in threads:
        thread.start()
    for _ in range(ROUNDS):
        wait_for_more(work)
        assert asked("kill the primary") == "killed"
        wait_for_more(work)
        assert asked("start it again") == "started"
    wait_for_more(work)
    work.is_over = True
    for thread in threads:
        thread.join()
    work.judge()
    print("done", flush=True)


main()
