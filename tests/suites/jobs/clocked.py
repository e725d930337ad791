"""A node and its jobs on a wall clock that the test sets."""

import subprocess
import time
from datetime import datetime
from pathlib import Path

import fake_clock
from cluster import PROGRAM, Cluster

SHOW_TIME = 'echo "$PALISADE_IDEMPOTENCY_KEY" | cut -d T -f 2 | cut -c 1-5'


def offset(when):
    """Returns the seconds until shortly after a time, which is in UTC unless it has a zone."""
    moment = when if isinstance(when, datetime) else datetime.fromisoformat(f"{when}Z")
    return f"{int(moment.timestamp() - time.time()) + 2:+}"


class Site(Cluster):
    def __init__(self):
        super().__init__(size=1)
        self.clock, self.jobs = self.folder / "clock", []
        fake_clock.set_offset(self.clock, 0)
        self.launcher = fake_clock.launcher(self.clock)
        self.environment["TZ"] = "UTC"

    def __exit__(self, *error):
        for job in self.jobs:
            job.kill()
            job.communicate()
        super().__exit__(*error)

    def kill(self, node):
        number = self.process(node).pid
        super().kill(node)
        for name in (f"sem.faketime_sem_{number}", f"faketime_shm_{number}"):
            Path("/dev/shm", name).unlink(missing_ok=True)

    def at(self, when):
        fake_clock.set_offset(self.clock, int(offset(when)))
        return self

    def launch(self, *arguments, **variables):
        streams = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        command = [*self.launcher, PROGRAM, *arguments]
        self.jobs.append(subprocess.Popen(command, cwd=self.folder, env=self.environment | variables, **streams))
        return self.jobs[-1]

    def begin(self, schedule, options=("--skip-overtaken",), script=SHOW_TIME, **variables):
        return self.launch("--quiet", "lock", "job", "--schedule", schedule, "--wait", "1h", *options, "-c", script, **variables)

    def invoke(self, *arguments, **options):
        return finish(self.begin(*arguments, **options))

    def why(self):
        return self.launch("why", "job").communicate(timeout=60)[0]

    def job(self):
        return self.call("list_runs", lock="job")["job"]


def finish(process):
    """Returns the output and the messages of a process that must succeed."""
    output, messages = process.communicate(timeout=60)
    assert process.returncode == 0, messages
    return output.strip(), messages
