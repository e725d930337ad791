"""Follows docs/production.md word for word, on machines with a real Debian, PostgreSQL, cron and Prometheus."""

import json
import re
import unittest

import yaml
from debian import debian_image
from guide import CONNECT, PAGE, PREVENT_BOOTSTRAP, blocks, copy, start_cluster, start_node
from machine import Machine
from support import Sandbox, docker, packages, retry

DATABASE = """
    echo "listen_addresses = '*'" >> /etc/postgresql/15/main/postgresql.conf
    printf 'host all postgres samenet trust\\nhost all all samenet scram-sha-256\\n' >> /etc/postgresql/15/main/pg_hba.conf
    pg_ctlcluster 15 main start
    runuser -u postgres -- createdb shop
"""
PSQL = "psql -h db.example.com -U postgres -At shop"
PROMETHEUS = "/etc/prometheus/prometheus.yml"
BUILD, INSTALL = blocks("1. Install")
(CREATE_JOB,) = blocks("3. Create a job")
(FENCE,) = blocks("4. Fence it")
WRITE_COMMAND, INSTALL_JOB, FIRST_RUN = blocks("5. Schedule it")
INSTALL_PROMETHEUS, START_PROMETHEUS = blocks("6. Monitor it")
(BACK_UP,) = blocks("7. Back up")
LOSE_DATA, START_EMPTY, RESTORE, PREVENT_BOOTSTRAP_AGAIN = blocks("8. Restore")
PRACTICE_START, PRACTICE_LOSS = blocks("Practice on one machine")
SAVED_FILES = re.findall("`(/.*?)`", re.search(r"\nAdd (`.*?) save on another machine", PAGE, re.DOTALL)[1])
(RESTART_ALERTMANAGER,) = re.findall("`(service prometheus-alertmanager .*?)`", PAGE.split("\nAfter a real loss")[1])


class MachineWithoutSystemd(Machine):
    def __init__(self, sandbox):
        options = ["--init", f"--volume={packages()}:/files:ro", "--workdir=/root"]
        self.container = sandbox.start("n1", *options, debian_image(), "sleep", "1d")
        self.shell("cp /files/* .")


def run_by_mistake(machine, block):
    """Runs a block as a reader's shell does, which continues after a failure. Later steps show that nothing was lost."""
    machine.shell(f"set +e\n{block}", check=False)


def jobs(machine):
    return {job["lock"]: job for job in json.loads(machine.shell("palisade jobs -o json"))["jobs"]}


def invoices(machine):
    return machine.shell(f"{PSQL} -c 'SELECT number FROM invoices ORDER BY 1'").split()


def query(machine, expression):
    return json.loads(machine.shell(f"promtool query instant -o json http://localhost:9090 '{expression}'"))


def add_to_prometheus(machine):
    config = yaml.safe_load(machine.shell(f"cat {PROMETHEUS}"))
    (added,) = blocks("6. Monitor it", "yaml")
    for name, entries in yaml.safe_load(added).items():
        config[name] = (config[name] or []) + entries
    machine.shell(f"cat > {PROMETHEUS}", input=yaml.safe_dump(config))


class Production(unittest.TestCase):
    def setUp(self):
        self.sandbox = self.enterContext(Sandbox())
        self.boot("db").shell(DATABASE)

    def boot(self, name):
        return Machine(self.sandbox, name, packages(), debian_image())

    def test_three_machines_get_a_monitored_job(self):
        # `packages` runs this script with the tested program. The suite `static` runs the other one.
        self.assertEqual(BUILD, 'scripts/package.sh dist "$(scripts/build-static.sh)"\n')
        machines = [self.boot(name) for name in ("n1", "n2", "n3")]
        first = machines[0]
        for machine in machines:
            machine.shell(INSTALL)
        start_cluster(machines)
        self.create_job(machines)
        self.monitor(first)
        first.shell(BACK_UP)
        self.restore_cluster(machines)

        machines[:2] = self.replace(machines[:2])
        self.restore_cluster(machines)
        self.assert_cron_runs_each_job_once(machines)
        self.assert_failure_raises_an_alert(machines[0])

    def test_one_machine_needs_no_systemd(self):
        machine = MachineWithoutSystemd(self.sandbox)
        machine.shell(INSTALL)
        # The nodes are jobs of the reader's shell, so one shell runs both blocks, and waits in between.
        pause = "touch started; until [ -e continue ]; do sleep 0.2; done\n"
        script = PRACTICE_START + pause + PRACTICE_LOSS + "touch restarted; wait"
        docker("exec", "--detach", machine.container, "bash", "-ec", script)
        retry(lambda: machine.shell("test -e started"))
        self.assertIn("Healthy", machine.shell(CONNECT))
        machine.shell(PREVENT_BOOTSTRAP)
        self.create_job([machine])
        self.monitor(machine)
        machine.shell(BACK_UP + "touch continue")
        retry(lambda: machine.shell("test -e restarted"))
        self.restore(machine)
        # Without systemd, cron runs only if the page has started it.
        self.assert_cron_runs_the_jobs([machine])

    def create_job(self, machines):
        first, *others = machines
        self.assertIn("REJECTED", first.shell(CREATE_JOB + FENCE))
        self.assertEqual(invoices(first), ["1"])
        run_by_mistake(first, CREATE_JOB)
        first.shell(WRITE_COMMAND)
        copy("billing", first, others)
        for machine in machines:
            machine.shell(INSTALL_JOB)
        self.assertIn("billing", first.shell(FIRST_RUN))
        self.assertEqual(invoices(first), ["1", "2"])

    def monitor(self, machine):
        machine.shell(INSTALL_PROMETHEUS, timeout=900)
        run_by_mistake(machine, INSTALL_PROMETHEUS)
        add_to_prometheus(machine)
        # In a container without systemd, Debian's scripts start their service, but exit with 1. A reader's shell continues too.
        self.assertEqual(machine.shell(f"set +e\n{START_PROMETHEUS}").count("=> 1 @"), 3)
        restart, alert = re.search("`(service prometheus-alertmanager .*?)`.*`(amtool .*?)`", PAGE).groups()
        machine.shell(f"{restart} || true")
        retry(lambda: machine.shell(alert))

    def replace(self, lost):
        """Removes these machines, which begin with n1. Returns new ones that have only what the page says to save."""
        key = lost[0].shell("base64 /etc/palisade/cluster.key")
        saved = lost[0].shell(f"set -o pipefail; tar -c {' '.join(SAVED_FILES)} | base64")
        docker("rm", "--force", *(machine.container for machine in lost))
        machines = [self.boot(machine.name) for machine in lost]
        for machine in machines:
            machine.shell("base64 -d > cluster.key", input=key)
            machine.shell("base64 -d | tar -x --strip-components=1 opt/billing", input=saved)
            machine.shell(INSTALL)
            start_node(machine)
            machine.shell(PREVENT_BOOTSTRAP + INSTALL_JOB)
        first = machines[0]
        first.shell(CONNECT.splitlines()[0])
        first.shell(INSTALL_PROMETHEUS.splitlines()[0], timeout=900)
        first.shell("base64 -d | tar -x -C / && service prometheus restart", input=saved)
        first.shell(RESTART_ALERTMANAGER)
        return machines

    def restore_cluster(self, machines):
        for block in (LOSE_DATA, START_EMPTY):
            for machine in machines:
                machine.shell(block)
        self.restore(machines[0])
        for machine in machines:
            machine.shell(PREVENT_BOOTSTRAP_AGAIN)

    def restore(self, machine):
        machine.shell("mv /var/backups/palisade.jsonl elsewhere")
        run_by_mistake(machine, RESTORE)
        machine.shell("test ! -e /var/backups/palisade.jsonl; mv elsewhere /var/backups/palisade.jsonl")
        machine.shell(RESTORE)
        run_by_mistake(machine, RESTORE)
        self.assertEqual({name for name, job in jobs(machine).items() if job["schedule"]}, {"backup", "billing"})
        self.assertEqual(invoices(machine), ["1", "2"], "the backup has the job's last run")
        refused = machine.shell(". /opt/billing/env; psql -c 'DELETE FROM invoices' 2>&1 || true")
        self.assertIn("requires the lock billing", refused)
        machine.shell("test -s /var/backups/palisade.jsonl")

    def assert_cron_runs_the_jobs(self, machines):
        first = machines[0]
        first.shell("rm /var/backups/palisade.jsonl; palisade jobs --delete billing; palisade jobs --delete backup")
        for machine in machines:
            machine.shell(r"sed -Ei 's/^[0-9]+ [0-9]+ /* * /' /etc/cron.d/{billing,palisade-*} || test $HOSTNAME != n1")
        retry(lambda: first.shell("test -s /var/backups/palisade.jsonl"))
        retry(lambda: self.assertEqual(invoices(first), ["1", "2", "3"]))

    def assert_cron_runs_each_job_once(self, machines):
        first = machines[0]
        self.assert_cron_runs_the_jobs(machines)
        # `why` exits with 1 if the lock is free.
        retry(lambda: self.assertIn("skipped on", first.shell("palisade why billing", check=False)))
        self.assertEqual(invoices(first), ["1", "2", "3"])

    def assert_failure_raises_an_alert(self, machine):
        machine.shell("palisade lock billing --once broken -- false || test $? = 1")
        retry(lambda: self.assertTrue(query(machine, 'ALERTS{alertname="PalisadeJobFailed"}')))
