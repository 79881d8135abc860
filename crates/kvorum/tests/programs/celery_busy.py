"""Busy Celery workers with default settings."""

import busy
from celery import Celery

app = Celery("celery_busy")
note = app.task(name="note")(busy.note)

if __name__ == "__main__":
    app.conf.broker_url = busy.URLS[0]
    busy.keep_busy(
        lambda url: ["celery", "-A", "celery_busy", "-b", url, "--result-backend", url, "worker", "-n", url[-4:]],
        note.delay,
    )
