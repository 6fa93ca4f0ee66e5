"""The Celery app of ``make demo-runners``. Only the worker imports it, because the job names the broker by URL."""

import time

from celery import Celery

app = Celery("tasks")


@app.task
def send_reminders(seconds: float) -> str:
    """Take long enough for the leader to be killed in the middle."""
    time.sleep(seconds)
    return f"done after {seconds:g} s"
