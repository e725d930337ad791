"""Three nodes with TLS and I/O threads, each on an ext4 disk of its own. A debug build traces the entries that it applies."""

import collections
import contextlib
import dataclasses
import itertools
import os
import re
import subprocess
import threading
from pathlib import Path

import fake_clock
import network
from cluster import NODES, PROGRAM, Cluster, wait_until
from disk import Disk

# With these settings, a node reuses a segment of its log after a few seconds.
SEGMENT_BYTES = 256 << 10
OPTIONS = ["--snapshot-count", "150", "--snapshot-catchup-entries", "50"]


@dataclasses.dataclass(frozen=True)
class Setup:
    engine: str
    is_debug_build: bool
    # A build of an earlier release, which some of the nodes run.
    previous: Path | None


def unmount(disk):
    # A command that another thread starts has copies of this process's open files for a moment, which keep the disk busy.
    wait_until(
        lambda: subprocess.run(["umount", disk.path], stderr=subprocess.DEVNULL).returncode == 0, f"{disk.path} is unmounted"
    )


class Nodes(Cluster):
    """Keeps its files in `folder`. Threads can act on different nodes at the same time."""

    def __init__(self, folder, setup):
        super().__init__(*OPTIONS, "--storage", setup.engine, has_fast_timers=True)
        self.setup, self._may_stop = setup, set()
        self.environment.setdefault("PALISADE_IO_THREADS", "2")
        if setup.previous:
            self.programs = [setup.previous for _ in NODES]
        self.folder, self.key, self.context = folder, folder / "cluster.key", folder / "root.json"
        self.groups, self.disks = [network.new_group() for _ in NODES], []
        self._starts = [itertools.count(1) for _ in NODES]
        # The numbers of the segments that were seen in each file, by node and then by the file's name and inode.
        self._segments = [collections.defaultdict(set) for _ in NODES]
        self._reusers, self._mutex = set(), threading.Lock()

    def __enter__(self):
        for node in NODES:
            (folder := self.folder / f"n{node + 1}").mkdir()
            fake_clock.set_offset(self.clock_of(node), 0)
            self.disks.append(Disk(folder).__enter__())
        super().__enter__()
        # A new cluster needs the same release on all nodes, so a mixed one comes from an unfinished upgrade.
        for node in [0, 2] if self.setup.previous else []:
            self.programs[node] = PROGRAM
            with self.killed(node):
                pass
        return self

    def __exit__(self, *_):
        super().__exit__()
        for disk in self.disks:
            if disk.path.is_mount():
                unmount(disk)

    def data_of(self, node):
        return self.disks[node].path / "data"

    def log_of(self, node):
        return self.folder / f"n{node + 1}.log"

    def clock_of(self, node):
        return self.folder / f"n{node + 1}.clock"

    def remount(self, node):
        unmount(self.disks[node])
        self.disks[node].__enter__()

    def pid(self, node):
        return self._processes[node].pid

    def start(self, node):
        name = f"n{node + 1}"
        members = ",".join(f"n{other + 1}={self.peers[other]}" for other in NODES)
        clock = fake_clock.launcher(self.clock_of(node)) if self.setup.is_debug_build else []
        command = [*network.in_group(self.groups[node]), *clock, self.programs[node], "serve", "--name", name, "--members", members]
        command += ["--key", self.key, "--listen", self.endpoints[node], "--peer-listen", self.peers[node]]
        command += ["--data-dir", self.data_of(node), *self.options[node]]
        trace = self.folder / f"{name}-{next(self._starts[node])}.trace"
        hooks = {"PALISADE_TEST_TRACE": str(trace), "PALISADE_TEST_SEGMENT_BYTES": str(SEGMENT_BYTES)}
        with self.log_of(node).open("ab") as log:
            self._processes[node] = subprocess.Popen(command, stdout=log, stderr=log, env=self.environment | hooks)

    @contextlib.contextmanager
    def dying(self, *nodes):
        """Sends SIGKILL to the nodes, runs the block immediately, and then waits until they have exited."""
        with self._mutex:
            self._check_running()
            processes = [self._processes.pop(node) for node in nodes]
        for process in processes:
            process.kill()
        try:
            yield
        finally:
            for process in processes:
                process.wait()

    @contextlib.contextmanager
    def short_of_space(self, node):
        """sled can't continue if the disk fills up during one of its writes. Such a node starts again after the block."""
        if self.setup.engine == "sled":
            self._may_stop.add(node)
        yield
        if node in self._may_stop:
            wait_until(lambda: self.has_exited(node) or self.request(node, "/health")[0] == 200, "the node continues or stops", 120)
            if self.has_exited(node):
                assert "No space left on device" in self.log_of(node).read_text()[-4000:], self.logs()
                self.start(node)
            self._may_stop.remove(node)

    @contextlib.contextmanager
    def allowed_to_exit(self, node):
        self._may_stop.add(node)
        yield
        self._may_stop.remove(node)

    def has_exited(self, node):
        return self._processes[node].poll() is not None

    def check_running(self):
        """Fails if a node has exited on its own."""
        with self._mutex:
            self._check_running()

    def _check_running(self):
        for node, process in list(self._processes.items()):
            assert process.poll() is None or node in self._may_stop, (
                f"n{node + 1} has exited with code {process.returncode}:\n{self.logs()}"
            )

    def check_logs(self):
        """Fails after a panic, even if the node has recovered from it."""
        for node in NODES:
            # The second line has the message. `HARMLESS_ASSERTION` in crates/testkit/src/sim/nodes.rs explains the exception.
            found = re.findall(r"panicked at .*\n?.*", self.log_of(node).read_text())
            panics = [panic for panic in found if "read_log_entries received reversed range" not in panic]
            assert not panics, f"n{node + 1} has {panics[0]}"

    def find_healthy(self):
        """Returns the status if the three running nodes are ready and are the voters, and otherwise `None`."""
        if any(self.request(node, "/health")[0] != 200 for node in NODES):
            return None
        code, status = self.request(0, "/v1/get_status")
        is_whole = code == 200 and status["leader"] and [node["votes"] and node["ready"] for node in status["nodes"]] == [True] * 3
        return status if is_whole else None

    def forget_segments(self, node):
        """Call this when a node's files are deleted, because new files can get their names and inodes."""
        self._segments[node].clear()

    def check_engine(self):
        for node in NODES:
            has_segments = any(self.data_of(node).glob("log/segment-*"))
            assert has_segments == (self.setup.engine == "segments"), f"n{node + 1} doesn't use the engine {self.setup.engine}"

    def have_reused_segments(self):
        """Reads the headers of the log files. Returns whether each node has had two different segments in one file so far."""
        for node in NODES:
            for path in self.data_of(node).glob("log/segment-??????"):
                with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                    if (header := file.read(24)).startswith(b"PALISLOG"):
                        self._segments[node][path.name, os.fstat(file.fileno()).st_ino].add(header[16:])
            if any(len(numbers) > 1 for numbers in self._segments[node].values()):
                self._reusers.add(node)
        return len(self._reusers) == len(NODES)
