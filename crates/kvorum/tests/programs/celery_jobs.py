"""Celery with the store as broker and as result backend. The worker imports this module too."""

import os
import subprocess
import sys
from datetime import datetime, timedelta, timezone

from celery import Celery, chord, group
from rounds import midway, repeat

if len(sys.argv) == 2:
    os.environ["STORE"] = f"redis://127.0.0.1:{sys.argv[1]}/0"
app = Celery("celery_jobs", broker=os.environ["STORE"], backend=os.environ["STORE"])


@app.task
def add(one, other):
    return one + other


@app.task
def total(numbers):
    return sum(numbers)


@app.task(bind=True, default_retry_delay=0)
def second_time(self):
    if self.request.retries == 0:
        raise self.retry()
    return "at last"


def main():
    patience = {"timeout": 60}
    later = add.apply_async((1, 1), eta=datetime.now(timezone.utc) + timedelta(seconds=1))
    assert add.delay(2, 3).get(**patience) == 5
    midway()
    assert second_time.delay().get(**patience) == "at last"
    many = group(add.s(number, number) for number in range(20))
    assert many().get(**patience) == [2 * number for number in range(20)]
    assert chord(many)(total.s()).get(**patience) == 380
    assert later.get(**patience) == 2


if __name__ == "__main__":
    here = os.path.dirname(os.path.abspath(__file__))
    paths = os.pathsep.join([here, os.environ["PYTHONPATH"]])
    command = [sys.executable, "-m", "celery", "-A", "celery_jobs", "worker", "--pool=solo"]
    worker = subprocess.Popen(command, env={**os.environ, "PYTHONPATH": paths}, stdout=sys.stderr)
    try:
        repeat(main)
        assert app.control.ping(timeout=60, limit=1)
    finally:
        worker.terminate()
        worker.wait()
    print("done")
