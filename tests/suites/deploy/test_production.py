"""Follows the guides from installing to restoring, on machines with a real Debian, PostgreSQL, cron and Prometheus.

The nodes start as docs/operate/deploy.md says (see guide.py), and billing_job.py stands for the reader's own job.
"""

import json
import re
import unittest

import yaml
from billing_job import CREATE_JOB, FENCE, INSTALL_JOB, RUN_JOB, WRITE_COMMAND
from debian import debian_image
from guide import CONNECT, blocks, copy, section, start_cluster, start_node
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
(BUILD,) = blocks("docs/install.md", "Build the packages")
(INSTALL_PACKAGE,) = blocks("docs/install.md", "Debian package")
INSTALL = f"apt-get install -y cron postgresql-client\n{INSTALL_PACKAGE}service cron start\n"
MONITORING = ("docs/operate/monitoring.md", "Set up Prometheus")
INSTALL_PROMETHEUS, START_PROMETHEUS = blocks(*MONITORING)
RESTART_ALERTMANAGER, TEST_ALERT = re.search(
    "`(service prometheus-alertmanager .*?)`.*`(amtool .*?)`", section(*MONITORING)
).groups()
BACKUPS = ("docs/operate/backup.md", "Back up every day")
(BACK_UP,) = blocks(*BACKUPS)
SAVED_FILES = [*re.findall("`(/.*?)`", section(*BACKUPS).split("\nAdd ")[1]), "/opt/billing"]
RECOVERY = "docs/operate/lost-quorum.md"
(STOP_NODE,) = blocks(RECOVERY, "1. Stop all nodes")
(SAVE_DATA,) = blocks(RECOVERY, "2. Save the data")
(START_EMPTY,) = blocks(RECOVERY, "4. Start all nodes with empty directories")
(RESTORE,) = blocks(RECOVERY, "5. Restore")
(CHECK_PRINCIPALS,) = blocks(RECOVERY, "6. Check the principals")
(RESUME_BACKUPS,) = blocks(RECOVERY, "7. Resume backups and monitoring")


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
    (added,) = blocks(*MONITORING, "yaml")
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
        self.restore_cluster(machines, survivors=[])

        machines[:2] = self.replace(machines[:2])
        self.restore_cluster(machines, survivors=machines[2:])
        self.assert_cron_runs_each_job_once(machines)
        self.assert_failure_raises_an_alert(machines[0])

    def create_job(self, machines):
        first, *others = machines
        self.assertIn("REJECTED", first.shell(CREATE_JOB + FENCE))
        self.assertEqual(invoices(first), ["1"])
        first.shell(WRITE_COMMAND)
        copy("billing", first, others)
        for machine in machines:
            machine.shell(INSTALL_JOB)
        self.assertIn("billing", first.shell(RUN_JOB))
        self.assertEqual(invoices(first), ["1", "2"])

    def monitor(self, machine):
        machine.shell(INSTALL_PROMETHEUS, timeout=900)
        run_by_mistake(machine, INSTALL_PROMETHEUS)
        add_to_prometheus(machine)
        self.assertEqual(machine.shell(START_PROMETHEUS).count("=> 1 @"), 3)
        machine.shell(RESTART_ALERTMANAGER)
        retry(lambda: machine.shell(TEST_ALERT))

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
            machine.shell(INSTALL_JOB)
        first = machines[0]
        first.shell(CONNECT.splitlines()[0])
        first.shell(INSTALL_PROMETHEUS.splitlines()[0], timeout=900)
        first.shell("base64 -d | tar -x -C / && service prometheus restart", input=saved)
        first.shell(RESTART_ALERTMANAGER)
        return machines

    def restore_cluster(self, machines, survivors):
        for machine in machines:
            machine.shell(STOP_NODE)
        for machine in survivors:
            machine.shell(SAVE_DATA)
            copy("saved", machine, machines[:1])
        for machine in machines:
            machine.shell(START_EMPTY)
        self.restore(machines[0])

    def restore(self, machine):
        machine.shell("mkdir -p saved; echo damaged > saved/palisade.jsonl")
        run_by_mistake(machine, RESTORE + RESUME_BACKUPS)
        machine.shell("cp /var/backups/palisade.jsonl saved/")
        self.assertIn("billing", machine.shell(RESTORE))
        run_by_mistake(machine, RESTORE)
        machine.shell(CHECK_PRINCIPALS)
        machine.shell(RESUME_BACKUPS)
        machine.shell(RUN_JOB + "sh /etc/palisade/backup.sh")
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
