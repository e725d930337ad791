"""Starts a throw-away cluster for your tests. With pytest, use the fixture `palisade_cluster` instead."""

import contextlib
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from ._clock import monotonic
from ._context import local_contexts

__all__ = ["LocalCluster", "local_cluster"]

START_SECONDS = 60
STOP_SECONDS = 10
# This command tells where its context is. It ends with its input, so the cluster also ends if the tests are killed.
COMMAND = "import os, sys; os.symlink(os.environ['PALISADE_CONTEXT'], sys.argv[1]); sys.stdin.readline()"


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
    with _cluster() as cluster:
        local_contexts.add(cluster.context)
        try:
            yield cluster
        finally:
            local_contexts.discard(cluster.context)


@contextlib.contextmanager
def _cluster() -> Iterator[LocalCluster]:
    program = _find_program()
    with tempfile.TemporaryDirectory(prefix="palisade-") as folder:
        log, context = Path(folder, "log"), Path(folder, "context.json")
        with _run([program, "dev", "--", sys.executable, "-I", "-S", "-c", COMMAND, str(context)], log) as process:
            deadline = monotonic() + START_SECONDS
            while process.poll() is None and not context.exists() and monotonic() < deadline:
                time.sleep(0.02)
            if context.exists():
                yield LocalCluster(context.resolve(), program)
                return
        raise RuntimeError(f"`{program} dev` did not start:\n{log.read_text(errors='replace')}")


@contextlib.contextmanager
def _run(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    environment = _environment() | {"XDG_CONFIG_HOME": str(log.parent)}
    with (
        log.open("wb") as output,
        subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=output, stderr=output) as process,
    ):
        try:
            yield process
        finally:
            # Closing the pipe isn't enough, because a forked child may have it too.
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.communicate(b"\n", STOP_SECONDS)
            process.kill()


def _find_program() -> str:
    # The virtual environment has the program, but its folder is in PATH only while the environment is active.
    folders = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
    if program := shutil.which(os.environ.get("PALISADE_BIN") or "palisade", path=folders):
        return program
    raise RuntimeError("there is no `palisade` binary: install the wheel palisade-locks-server, or set PALISADE_BIN to its path")


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("PALISADE_")}
