"""Busy RQ workers with default settings."""

import busy
from redis import Redis
from rq import Queue

queue = Queue(connection=Redis.from_url(busy.URLS[0]))
busy.keep_busy(
    lambda url: ["rq.cli", "worker", "--quiet", "--url", url],
    lambda path, number: queue.enqueue(busy.note, path, number),
)
assert queue.failed_job_registry.count == 0
