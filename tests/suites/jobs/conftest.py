"""Gives each test a folder, a lock name, and a way to start the program."""

import contextlib
import os
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest
from clocked import Site
from cluster import FEW_NODES, PROGRAM, Cluster, wait_until


class Shell:
    def __init__(self, cluster, folder):
        self.cluster, self.folder, self.lock = cluster, folder, folder.name
        self.environment = cluster.environment | {"PATH": f"{folder}/bin:{os.environ['PATH']}", "SHELL": "/bin/bash"}
        (folder / "bin").mkdir()
        (folder / "bin/palisade").symlink_to(PROGRAM)

    def start(self, *command, **variables):
        """The output goes to files, because a pipe would make the test wait for the processes that are left."""
        with (self.folder / "stdout").open("w") as stdout, (self.folder / "stderr").open("w") as stderr:
            streams = {"stdin": subprocess.DEVNULL, "stdout": stdout, "stderr": stderr}
            return subprocess.Popen(command, cwd=self.folder, env=self.environment | variables, **streams)

    def run(self, *command, **variables):
        return self.start(*command, **variables).wait(60)

    def read(self, name):
        return (self.folder / name).read_text()

    def wait_for(self, name):
        wait_until((self.folder / name).exists, f"{name} exists")

    def processes(self):
        """Returns the IDs of the processes that run in the folder."""
        found = []
        for link in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (link / "cwd").readlink().is_relative_to(self.folder):
                    found.append(int(link.name))
        return found


@pytest.fixture(scope="session")
def cluster():
    with Cluster(size=FEW_NODES) as cluster:
        yield cluster


@pytest.fixture
def site():
    with Site() as site:
        yield site


@pytest.fixture
def shell(cluster):
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        # PostgreSQL's user must reach its data.
        os.chmod(folder, 0o755)
        shell = Shell(cluster, Path(folder))
        yield shell
        for process in shell.processes():
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
