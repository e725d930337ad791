"""The tasks that test_hosts.py runs in Celery. Messages and results are files in the current folder."""

from pathlib import Path

import hosted
from celery import Celery
from celery.exceptions import SoftTimeLimitExceeded

app = Celery(broker="filesystem://")
app.conf.broker_transport_options = {"data_folder_in": ".", "data_folder_out": ".", "polling_interval": 0.1}


@app.task(name="work")
def work(name, seconds, result):
    Path(result).write_text(hosted.work(name, seconds))


@app.task(name="repeat", soft_time_limit=0.3)
def repeat(name, result):
    """Takes a lock again and again, so that the time limit arrives at any moment."""
    try:
        while True:
            with hosted.client.lock(name):
                pass
    except SoftTimeLimitExceeded:
        Path(result).write_text("interrupted")
