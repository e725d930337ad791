"""Tries the examples of docs/reference/jobs.md for systemd, Compose and Kubernetes. tests/suites/jobs/cron has that for cron."""

import json
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import unittest
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import yaml
from support import PROGRAM, REPOSITORY, build_image, code_blocks, docker, import_image, palisade_image, retry, run
from test_compose import NODES, Project

GUIDE = REPOSITORY / "docs/use/cron.md"
PAGE = REPOSITORY / "docs/reference/jobs.md"
BERLIN = ZoneInfo("Europe/Berlin")


def image_without_shell():
    """Returns an image that has only the program, and a job that prints its variables."""
    copy = f"COPY --from={palisade_image()} /usr/local/bin/palisade /usr/local/bin/"
    report = Path(shutil.which("printenv"))
    # The job and a debug build need the libraries of this machine.
    return build_image(f"FROM {import_image([PROGRAM, report])}\n{copy}\nCOPY report /report\n", report=report)


class Schedulers(unittest.TestCase):
    def test_no_example_needs_a_shell(self):
        blocks = [code_blocks(GUIDE, "text"), code_blocks(PAGE, "ini"), code_blocks(PAGE, "yaml")]
        examples = [code for block in blocks for code in block.values()]
        self.assertEqual(len(examples), 4)
        for example in examples:
            self.assertIn("--schedule", example)
            self.assertNotRegex(example, "[$%`]")

    def test_systemd_accepts_the_timer_and_agrees_on_the_next_run(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        units = code_blocks(PAGE, "ini")["With a systemd timer"].replace("/usr/local/bin/palisade", str(PROGRAM))
        for name, text in re.findall(r"# /etc/systemd/system/(\S+)\n([^#]*)", units):
            (folder / name).write_text(text)
        verify = ["systemd-analyze", "verify", "--man=no", "--recursive-errors=no", *folder.iterdir()]
        self.assertEqual(len(verify), 6)
        self.assertNotIn("nightly", run(*verify, stderr=subprocess.STDOUT))

        command = shlex.split(re.search("ExecStart=(.*) -- ", units)[1])
        script = f"{shlex.join(command)} -- true && {PROGRAM} jobs -o json"
        listed = run(sys.executable, REPOSITORY / "tests/support/cluster.py", "sh", "-c", script)
        due = json.loads(listed)["jobs"][0]["schedule"]["due_at_us"] // 1_000_000
        calendar = re.search("OnCalendar=(.*)", units)[1]
        elapse = run("systemd-analyze", "calendar", f"--base-time=@{due - 1}", calendar, env={"TZ": "UTC"})
        self.assertIn(f"{datetime.fromtimestamp(due, UTC):%F %T} UTC", elapse)

    def test_compose_and_the_cron_job_share_one_run_without_a_shell(self):
        image = image_without_shell()
        for missing in ("/bin/sh", "/usr/share/zoneinfo"):
            self.assertNotIn(missing, self.files_of(image))
        examples = code_blocks(PAGE, "yaml")
        report = yaml.safe_load(examples["With Compose"])["services"]["report"] | {"image": image}
        cron_job = yaml.safe_load(examples["With a Kubernetes CronJob"])["spec"]
        [container] = cron_job["jobTemplate"]["spec"]["template"]["spec"]["containers"]
        self.assertIn(f"CRON_TZ={cron_job['timeZone']} {cron_job['schedule']}", container["command"])
        pod = report | {"command": container["command"]}

        with tempfile.TemporaryDirectory() as home, Project(home, {"report": report, "pod": pod}) as project:
            project.shell("docker compose up -d init")
            retry(lambda: self.assertEqual(project.containers("--filter=health=healthy"), NODES))
            for first, second in (("report", "pod"), ("pod", "report")):
                self.assert_is_last_tick(project.shell(f"docker compose run --rm -T {first}"))
                self.assertEqual(project.shell(f"docker compose run --rm -T {second}"), "")
                project.shell("docker compose run --rm -T client jobs --delete nightly")

    def files_of(self, image):
        container = docker("create", image, "/report")
        self.addCleanup(docker, "rm", container)
        return run("sh", "-c", f"docker export {container} | tar -t | sed 's,^,/,'")

    def assert_is_last_tick(self, variables):
        tick = datetime.fromisoformat(re.search("PALISADE_IDEMPOTENCY_KEY=nightly:(.*)", variables)[1])
        self.assertEqual(f"{tick.astimezone(BERLIN):%H:%M}", "04:30")
        self.assertLess(abs(datetime.now(UTC) - tick), timedelta(hours=25))
