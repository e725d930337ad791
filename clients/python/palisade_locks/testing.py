"""Starts a throw-away cluster for your tests. With pytest, use the fixture `palisade_cluster` instead."""

import contextlib
import os
import shutil
import socket
import subprocess
import sysconfig
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

__all__ = ["LocalCluster", "local_cluster"]

START_SECONDS = 60
# Another process can take a port before the cluster does.
ATTEMPTS = 10
# `palisade dev` also uses the 21 ports above the first one.
PORT_MAX = 65_514


@dataclass(frozen=True)
class LocalCluster:
    """Three nodes with TLS that keep their data in memory."""

    context: Path
    """A context that may do everything. Pass it to `connect`."""
    program: str
    """The program `palisade`."""

    def run(self, *arguments: str) -> str:
        """Runs a command such as `palisade why NAME` with this cluster, and returns its output."""
        command = [self.program, "--context", str(self.context), *arguments]
        return subprocess.run(command, env=_environment(), stdout=subprocess.PIPE, text=True, check=True).stdout


@contextlib.contextmanager
def local_cluster() -> Iterator[LocalCluster]:
    """Runs a cluster during a `with` block. It uses free ports, and neither reads nor changes your own contexts."""
    program = _find_program()
    with tempfile.TemporaryDirectory(prefix="palisade-") as folder:
        context, log = Path(folder, "palisade", "dev.json"), Path(folder, "log")
        for _ in range(ATTEMPTS):
            with _run_dev(program, folder, log) as process:
                deadline = time.monotonic() + START_SECONDS
                while process.poll() is None and not context.exists() and time.monotonic() < deadline:
                    time.sleep(0.02)
                if context.exists():
                    yield LocalCluster(context, program)
                    return
                if process.poll() is None:
                    break
        raise RuntimeError(f"`{program} dev` did not start:\n{log.read_text(errors='replace')}")


@contextlib.contextmanager
def _run_dev(program: str, folder: str, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = min(probe.getsockname()[1], PORT_MAX)
    command, environment = [program, "dev", "--port-base", str(port)], _environment() | {"XDG_CONFIG_HOME": folder}
    with log.open("wb") as output, subprocess.Popen(command, env=environment, stdout=output, stderr=output) as process:
        try:
            yield process
        finally:
            process.kill()


def _find_program() -> str:
    # The virtual environment has the program, but its folder is in PATH only while the environment is active.
    folders = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
    if program := shutil.which(os.environ.get("PALISADE_BIN") or "palisade", path=folders):
        return program
    raise RuntimeError("there is no program `palisade`: install the wheel palisade-locks-server, or set PALISADE_BIN to its path")


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("PALISADE_")}
