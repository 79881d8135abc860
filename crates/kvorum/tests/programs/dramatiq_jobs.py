"""dramatiq: tries out how many values `unpack` gives before it sends its first message."""

import sys

import dramatiq
from dramatiq.brokers.redis import RedisBroker

# Its scripts make the names of their keys themselves.
broker = RedisBroker(port=int(sys.argv[1]), middleware=[])
results = []


@dramatiq.actor(broker=broker)
def double(number):
    results.append(2 * number)


for number in range(10):
    double.send(number)
worker = dramatiq.Worker(broker, worker_threads=2, worker_timeout=100)
worker.start()
broker.join(double.queue_name, timeout=120_000)
worker.stop()
assert sorted(results) == list(range(0, 20, 2)), results
print("done")
