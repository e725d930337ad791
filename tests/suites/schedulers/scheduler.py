"""This scheduler has the middle clock. Its job fails in one of three ticks."""

import contextlib
import os
import time

from apscheduler.schedulers.blocking import BlockingScheduler

import palisade_locks

client = palisade_locks.connect(ttl=30)


def run_tick():
    # A timer can fire a little early, or much too late.
    tick = int(time.time() + 0.1) // 2
    with contextlib.suppress(ArithmeticError), client.once("ticks", key=str(tick)) as run:
        if run and tick % 3 == 2:
            raise ArithmeticError("this run fails")
        os.write(1, f"{'ran' if run else 'skipped'} {tick}\n".encode())


scheduler = BlockingScheduler(timezone="UTC")
scheduler.add_job(run_tick, "cron", second="*/2", max_instances=10, misfire_grace_time=None)
scheduler.start()
