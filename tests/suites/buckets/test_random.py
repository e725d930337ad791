"""Freezes and kills publishers, delays their requests and drops responses, while others read and clean."""

import collections
import contextlib
import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import botocore.exceptions
from store import Relay, without_conditions

SECONDS = int(os.environ.get("PALISADE_CHAOS_SECONDS") or 20)
WORKERS, PARTS = 3, ["a", "b", "c"]
# Adds its token to the list of the last run, and writes that list three times.
JOB = f"""
list=$([ -z "$PALISADE_INPUT" ] || s3 get "$PALISADE_INPUT/a")
for part in {" ".join(PARTS)}; do echo $list $PALISADE_TOKEN | s3 put "$PALISADE_OUTPUT/$part"; done
echo $PALISADE_TOKEN
"""
# This outlasts the lease.
PAUSE_SECONDS = (2.5, 4)


class Worker:
    """Runs the job again and again. Its own relay causes the faults, so that they hit it in the middle of its requests."""

    def __init__(self, lake, counts):
        self.lake, self.counts = lake, counts
        self.process, self.published = None, []

    def run(self, is_over):
        with Relay(self.handle) as relay:
            while not is_over():
                command = self.lake.locked(JOB, "--ttl", "2s", "--lock-delay", "0s", "--kill-after", "100ms")
                self.process = self.lake.start(*command, AWS_ENDPOINT_URL=relay.url)
                output, _ = self.process.communicate(timeout=300)
                self.counts[f"exit code {self.process.returncode}"] += 1
                if self.process.returncode == 0:
                    self.published.append(int(output))

    def handle(self, request):
        is_write = request.is_write_of_pointer()
        fault = random.choices(["freeze", "kill", "delay", "lose", None], [4, 4, 1, 8, 100 if is_write else 600])[0]
        self.counts[fault] += 1
        process = self.process
        if fault in {"freeze", "kill"}:
            process.send_signal(signal.SIGSTOP if fault == "freeze" else signal.SIGKILL)
        if fault in {"freeze", "kill", "delay"}:
            time.sleep(random.uniform(*PAUSE_SECONDS))
        response = request.forward()
        if fault == "freeze":
            process.send_signal(signal.SIGCONT)
        if fault == "lose":
            return None
        self.disturb_job(request, process)
        return response

    def disturb_job(self, request, process):
        """After some claims, the fault comes while the job writes."""
        if request.is_write_of_pointer() and random.random() < 0.03:
            self.counts["in the job"] += 1
            self.lake.start("sh", "-c", f"sleep 0.0{random.randint(2, 9)}; {random.choice(IN_JOB)}", PID=str(process.pid))


IN_JOB = ["kill -KILL $PID", "kill -STOP $PID; sleep 3; kill -CONT $PID"]


class OvertakenWorker(Worker):
    """Freezes while it publishes, until the next holder has published. Its write then arrives without conditions."""

    def handle(self, request):
        is_publication = request.is_write_of_pointer() and f"\nruns/{self.lake.current()}\n".encode() not in request.body
        if not is_publication:
            return request.forward()
        self.process.send_signal(signal.SIGSTOP)
        successor = self.lake.start(*self.lake.locked(JOB))
        token = int(successor.communicate(timeout=300)[0])
        assert successor.returncode == 0
        response = without_conditions(request)
        self.published.append(token)
        self.process.send_signal(signal.SIGCONT)
        return response


def read_run(lake):
    """Returns the list of the current run, and fails unless that run is whole."""
    while True:
        token = lake.current()
        with contextlib.suppress(botocore.exceptions.ClientError):
            [text] = {lake.read(f"runs/{token}/{part}") for part in PARTS}
            tokens = [int(word) for word in text.split()]
            assert tokens[-1] == token
            return tokens
        assert lake.current() != token, f"the current run {token} isn't whole"


def read_until(lake, is_over, lost):
    seen = set()
    while not is_over():
        tokens = set(read_run(lake))
        lost |= seen - tokens
        seen |= tokens
        time.sleep(0.05)


def clean_until(lake, is_over, counts, options):
    while not is_over():
        counts["removed runs"] += len(lake.clean(*options))
        time.sleep(0.5)


def lost_updates(lake, workers):
    published = {token for worker in workers for token in worker.published}
    assert published
    return published - set(read_run(lake))


def test_no_update_is_lost(lake):
    lake.publish(JOB)
    counts, lost, end = collections.Counter(), set(), time.monotonic() + SECONDS
    workers = [Worker(lake, counts) for _ in range(WORKERS)]

    def is_over():
        return bool(lost) or time.monotonic() > end

    with ThreadPoolExecutor(WORKERS + 2) as pool:
        tasks = [pool.submit(worker.run, is_over) for worker in workers]
        tasks.append(pool.submit(read_until, lake, is_over, lost))
        tasks.append(pool.submit(clean_until, lake, is_over, counts, ["--keep", "1"]))
    for task in tasks:
        task.result()
    lost |= lost_updates(lake, workers)
    print(f"{sum(len(worker.published) for worker in workers)} publications, {len(lost)} lost; {dict(counts)}")
    assert not lost


def test_an_update_is_lost_if_the_pointer_is_written_without_conditions(lake):
    lake.publish(JOB)
    worker = OvertakenWorker(lake, collections.Counter())
    worker.run(is_over=lambda: worker.process is not None)
    assert lost_updates(lake, [worker])
