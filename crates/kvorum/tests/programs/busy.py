"""Keeps a worker busy at each port until the test has had enough. Every job must run exactly once."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

URLS = [f"redis://127.0.0.1:{port}" for port in sys.argv[1:]]


def note(path, number):
    with open(path, "a") as file:
        file.write(f"{number}\n")


def keep_busy(arguments_of_worker, enqueue):
    file, enough = tempfile.NamedTemporaryFile(), Event()
    start = {"cwd": Path(__file__).parent, "stdout": sys.stderr, "start_new_session": True}
    workers = [subprocess.Popen([sys.executable, "-B", "-m", *arguments_of_worker(url)], **start) for url in URLS]

    def done():
        return sorted(map(int, Path(file.name).read_text().split()))

    def produce():
        count = 0
        while not enough.wait(0.005):
            if count < len(done()) + 50:
                enqueue(file.name, count)
                count += 1
        return count

    def await_jobs(count):
        end = time.monotonic() + 120
        while len(done()) < count:
            assert all(worker.poll() is None for worker in workers), "a worker has ended"
            assert not producer.done() or producer.result()
            assert time.monotonic() < end, f"{len(done())} jobs of {count}"
            time.sleep(0.05)

    producer = ThreadPoolExecutor().submit(produce)
    try:
        await_jobs(60)
        while input("progress\n") == "again":
            await_jobs(len(done()) + 60)
        enough.set()
        await_jobs(producer.result())
        assert done() == list(range(producer.result())), done()
    finally:
        enough.set()
        for worker in workers:
            if worker.poll() is None:
                os.killpg(worker.pid, signal.SIGKILL)
    print("done")
