"""RQ: jobs in two queues, one that depends on the others, and one that fails."""

import sys

from redis import Redis
from rounds import midway, repeat
from rq import Queue, Worker

store = Redis(port=int(sys.argv[1]))
queues = [Queue("high", connection=store), Queue(connection=store)]


def main():
    jobs = [queues[number % 2].enqueue("operator.add", number, number) for number in range(4)]
    last = queues[0].enqueue("operator.mul", 6, 7, depends_on=jobs)
    hopeless = queues[1].enqueue("operator.truediv", 1, 0)
    midway()
    Worker(queues, connection=store).work(max_jobs=6, max_idle_time=60)
    assert [job.return_value() for job in [*jobs, last]] == [0, 2, 4, 6, 42]
    assert hopeless in queues[1].failed_job_registry
    queues[0].enqueue("operator.add", 0, 0)
    assert [queue.empty() for queue in queues] == [1, 0]


repeat(main)
print("done")
