"""Installs the wheels and the Debian package as docs/install.md says, outside the checkout and without Rust."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from cluster import free_port
from guide import CREATE_KEY, START_NODE
from machine import Machine
from package_links import links_of
from support import BASE_PACKAGES, REPOSITORY, Sandbox, code_blocks, packages, retry, run

PAGE = code_blocks(REPOSITORY / "docs/install.md", "sh")
STATE = "systemctl is-enabled palisade || true; systemctl is-active palisade || true"
PYTHON_CLIENT = REPOSITORY / "clients/python"


class Wheels(unittest.TestCase):
    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.environment = {"HOME": str(self.home), "PATH": "/usr/bin:/bin", "PIP_NO_INDEX": "1"}
        run(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", self.home, PYTHON_CLIENT)
        shutil.copy(next(packages().glob("*.whl")), self.home)
        self.run_at_home("bash", "-ec", PAGE["Wheels"])

    def run_at_home(self, *command, **variables):
        return run(*command, cwd=self.home, env=self.environment | variables)

    def test_job_of_the_readme_runs_and_a_test_gets_its_own_cluster(self):
        python, page = self.home / ".venv/bin/python", code_blocks(PYTHON_CLIENT / "README.md", "python")
        command = [self.home / ".venv/bin/palisade", "dev", "--port-base", str(free_port() - 2_000)]
        dev = self.enterContext(subprocess.Popen(command, env=self.environment, stdout=subprocess.DEVNULL))
        self.addCleanup(dev.terminate)
        retry(lambda: self.assertTrue((self.home / ".config/palisade/current.json").exists()))
        self.assertIn("wrote 1 under token", self.run_at_home(python, "-c", page["A fenced job"]))

        (self.home / "test_job.py").write_text("import palisade_locks\n" + page["Test your program"])
        # pytest comes from the environment of this suite, and the fixture from the new one.
        libraries = os.pathsep.join(path for path in sys.path if path.endswith("site-packages"))
        self.assertIn("1 passed", self.run_at_home(python, "-m", "pytest", "test_job.py", PYTHONPATH=libraries))
        history = [self.home / ".venv/bin/palisade", "history"]
        self.assertIn("released", self.run_at_home(*history, "counter"))
        self.assertNotIn("released", self.run_at_home(*history, "cleanup"), "the test must not use the selected cluster")


class Manual(unittest.TestCase):
    def test_every_relative_link_leads_to_a_packaged_file(self):
        for pattern in ("*.tar.gz", "*.deb"):
            with self.subTest(pattern):
                links = links_of(next(packages().glob(pattern)))
                self.assertEqual([link for link in links if not link.resolves], [])
                # Links to the files that users need must not have become plain text.
                for part in ("docs/reference/", "clients/python/README.md", "deploy/", "examples/"):
                    self.assertTrue(any(part in link.target for link in links), part)


class DebianPackage(unittest.TestCase):
    def test_lintian_finds_no_error_and_no_warning(self):
        package = next(packages().glob("*.deb"))
        run("lintian", "--fail-on=error,warning", package)
        self.assertRegex(run("dpkg-deb", "--field", package, "Maintainer"), "<.+@.+>")

    def test_package_runs_the_demo_and_a_node_and_keeps_its_data(self):
        with Sandbox() as sandbox:
            machine = Machine(sandbox, "n1", packages())
            installed = run("dpkg-query", "--status", *BASE_PACKAGES)
            machine.shell("mkdir -p /var/lib/dpkg/{info,updates} /var/log; cat > /var/lib/dpkg/status", input=f"{installed}\n")
            machine.shell(PAGE["Debian package"])
            self.assertEqual(machine.shell("dpkg --verify palisade-locks"), "")
            self.assertEqual(machine.shell(STATE).split(), ["disabled", "inactive"])
            self.assertIn("rejected", machine.shell("palisade demo").lower())
            machine.shell("ls /usr/share/man/man1/palisade-lock.1.gz /usr/share/bash-completion/completions/palisade")

            machine.shell(CREATE_KEY + START_NODE.replace(",n2=n2.example.com:7171,n3=n3.example.com:7171", ""))
            machine.shell("palisade context new --key /etc/palisade/cluster.key --endpoints n1.example.com:7170")
            machine.shell("palisade init; palisade lock nightly -- true")

            invocation = "systemctl is-active palisade; systemctl show --property=InvocationID palisade"
            before = machine.shell(invocation)
            machine.shell(PAGE["Debian package"])
            self.assertEqual(machine.shell(invocation), before, "an upgrade must not restart the node")
            self.remove_and_purge(machine)

    def remove_and_purge(self, machine):
        machine.shell("install /dev/stdin /usr/sbin/policy-rc.d", input="#!/bin/sh\nexit 101\n")
        machine.shell("dpkg --remove palisade-locks; rm /usr/sbin/policy-rc.d")
        self.assertEqual(machine.shell("systemctl is-active palisade || true"), "active", "policy-rc.d forbids the stop")

        machine.shell(PAGE["Debian package"])
        self.assertEqual(machine.shell(STATE).split(), ["enabled", "active"])
        machine.shell("dpkg --remove palisade-locks")
        self.assertEqual(machine.shell("systemctl is-active palisade || type -P palisade || true"), "inactive")

        machine.shell("dpkg --purge palisade-locks; ls /etc/palisade/{cluster.key,env} /var/lib/palisade/log; id palisade")
        machine.shell("test ! -L /etc/systemd/system/multi-user.target.wants/palisade.service")
