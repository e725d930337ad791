"""Checks the systemd unit, and installs and upgrades three containers from the archive, as docs/install.md and docs/operate/upgrade.md say."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from machine import Machine
from guide import CONNECT, start_cluster
from support import PROGRAM, REPOSITORY, Sandbox, code_blocks, packages, retry, run

UNIT = REPOSITORY / "deploy/systemd/palisade.service"
# systemd rates the exposure of a service from 0 to 100. A service without restrictions gets 96.
EXPOSURE_MAX = 20


class Unit(unittest.TestCase):
    def test_systemd_accepts_every_line(self):
        with tempfile.TemporaryDirectory() as folder:
            # systemd also checks that the program exists.
            unit = Path(folder, UNIT.name)
            unit.write_text(UNIT.read_text().replace("/usr/local/bin/palisade", str(PROGRAM)))
            output = run("systemd-analyze", "verify", "--man=no", "--recursive-errors=no", unit, stderr=subprocess.STDOUT)
        # Some mistakes only cause a warning.
        self.assertNotIn(UNIT.name, output)

    def test_service_has_a_low_exposure(self):
        run("systemd-analyze", "security", "--offline=yes", f"--threshold={EXPOSURE_MAX}", UNIT)


class Archive(unittest.TestCase):
    def test_pages_install_and_upgrade_a_cluster(self):
        with tempfile.TemporaryDirectory() as folder, Sandbox() as sandbox:
            archive = next(packages().glob("*.tar.gz"))
            run("tar", "-xzf", archive, "--strip-components=1", cwd=folder)
            self.assertNotRegex(run("readelf", "--sections", "--wide", f"{folder}/palisade"), r"\.symtab|\.debug_info")
            machines = [Machine(sandbox, name, packages()) for name in ["n1", "n2", "n3"]]
            self.install(machines, code_blocks(Path(folder, "docs/install.md"), "sh")["Archive"])
            self.upgrade(machines, code_blocks(Path(folder, "docs/operate/upgrade.md"), "sh")["# Upgrade a cluster"])

    def install(self, machines, commands):
        first, *others = machines
        for machine in machines:
            machine.shell(commands)
        start_cluster(machines)
        # Each machine needs a context for the upgrade.
        for machine in others:
            machine.shell(CONNECT.splitlines()[0])
        others[-1].reboot()
        retry(lambda: others[-1].shell("systemctl is-enabled palisade; systemctl is-active palisade"))
        first.shell("palisade status --wait-ready --timeout 2m")

    def upgrade(self, machines, commands):
        invocation = "systemctl show --property=InvocationID palisade"
        for machine in machines:
            # Simulate a newer release by appending text to the binary. It still runs, and the text shows that it was installed.
            machine.shell("printf newer >> palisade")
            before = machine.shell(invocation)
            machine.shell(commands)
            self.assertEqual(machine.shell("tail --bytes=5 /usr/local/bin/palisade | tr -cd a-z"), "newer")
            self.assertNotEqual(machine.shell(invocation), before, "the node must have restarted")
        retry(lambda: self.assertRegex(machines[0].shell("palisade status"), "Healthy: .* 3 of 3 voters"))
