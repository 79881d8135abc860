"""redbeat keeps the schedule of Celery in the store, and sends the tasks that are due."""

import sys
from datetime import timedelta

from celery import Celery
from celery.beat import Service
from celery.schedules import schedule
from celery.signals import beat_init
from redbeat import RedBeatSchedulerEntry
from redis import Redis

app = Celery(broker=f"redis://127.0.0.1:{sys.argv[1]}/0")
store = Redis(port=int(sys.argv[1]))
beat = Service(app, scheduler_cls="redbeat.RedBeatScheduler")
beat_init.send(sender=beat)
entries = [RedBeatSchedulerEntry(f"report {n}", "report", schedule(3600), app=app).save() for n in range(6)]
for entry in entries:
    entry.reschedule(app.now() - timedelta(hours=2))
beat.scheduler.tick()
beat.scheduler.close()
assert sum(b'"task": "report"' in message for message in store.lrange("celery", 0, -1)) == len(entries)
for entry in entries:
    assert RedBeatSchedulerEntry.from_key(entry.key, app=app).total_run_count == 1
    entry.delete()
assert store.keys("redbeat:report*") == []
print("done")
