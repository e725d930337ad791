"""Checks the systemd unit, and runs the commands of docs/install.md from the release archive in three containers."""

import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from support import PROGRAM, REPOSITORY, Sandbox, base_image, code_blocks, docker, retry, run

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
    def test_install_page_starts_a_cluster_with_host_names(self):
        with tempfile.TemporaryDirectory() as folder, Sandbox() as sandbox:
            archive = run(REPOSITORY / "scripts/archive.sh", f"{folder}/dist", PROGRAM)
            run("tar", "-xzf", archive, "--strip-components=1", cwd=folder)
            self.assertNotRegex(run("readelf", "--sections", "--wide", f"{folder}/palisade"), r"\.symtab|\.debug_info")
            page = code_blocks(Path(folder, "docs/install.md"), "sh")
            machines = {name: start_machine(sandbox, name, f"{folder}/dist") for name in ["n1", "n2", "n3"]}

            install = page.pop("Install the program")
            for machine in machines.values():
                shell(machine, install)
            shell(machines["n1"], page.pop("Create the cluster key"))
            key = shell(machines["n1"], "cat cluster.key")

            configure = page.pop("Configure each node")
            self.assertEqual(page.pop("Start each node"), f"systemctl enable --now {UNIT.stem}\n")
            for name, machine in machines.items():
                shell(machine, "cat > cluster.key", input=f"{key}\n")
                shell(machine, configure.replace("NODE=n1", f"NODE={name}"))
                start_service(machine)
            take_lock = page.pop("Take a lock")
            retry(lambda: self.assertIn("it works", shell(machines["n1"], take_lock)))

            shell(machines["n3"], page.pop("Prevent a second bootstrap"))
            docker("restart", "-t", 0, machines["n3"])
            start_service(machines["n3"])
            shell(machines["n1"], "palisade status --wait-ready --timeout 2m")
            self.assertEqual(page, {}, "this test must run every section of the page")


def start_machine(sandbox, name, files):
    options = [f"--network-alias={name}.example.com", f"--volume={files}:/files:ro", "--workdir=/root"]
    machine = sandbox.start(name, *options, base_image(), "sleep", "1h")
    shell(machine, "cp /files/* .")
    return machine


def shell(machine, script, **options):
    return docker("exec", "--interactive", machine, "bash", "-ec", script, **options)


def start_service(machine):
    """Runs the command of the installed unit with its user and variables. systemd itself would need a privileged container."""
    unit = dict(re.findall(r"^(\w+)=(.*)", shell(machine, f"cat /etc/systemd/system/{UNIT.name}"), re.MULTILINE))
    script = """
        install -d -o {User} -m {StateDirectoryMode} /var/lib/{StateDirectory}
        export {Environment} $(cat {EnvironmentFile})
        umask {UMask}
        chroot --userspec={User} / {ExecStart} &> /proc/1/fd/1 &
    """
    shell(machine, script.format(**unit))
