"""Measures what a node uses, and decides whether that keeps growing."""

import contextlib
import dataclasses
import re
import statistics
from pathlib import Path

MIB = 1 << 20
# Memory rises and falls with snapshots and leadership. So the checks compare the medians of the last tenth of the run and of the
# tenth that ends half a run earlier. In each of them, every node leads twice.
EARLIER, LATER = (0.4, 0.5), (0.9, 1)
MEMORY_GROWTH_MAX = 1.05
# Clients and background work come and go, but a leak of one file or thread for each change of the leader exceeds these.
MORE_FILES_MAX, MORE_THREADS_MAX = 8, 4
# Three log segments. How far the log grows before it is purged depends on the timing of a snapshot.
MORE_DISK_MAX = 24 * MIB


@dataclasses.dataclass(frozen=True)
class Sample:
    # The part of the run that has passed, from 0 to 1.
    progress: float
    # Sizes are in bytes. `memory` is the anonymous memory, which excludes the binary and the page cache.
    memory: int
    disk: int
    largest_snapshot: int
    newest_snapshot: str | None
    files: int
    threads: int

    def __str__(self):
        return f"{self.memory / MIB:5.1f} MiB, disk {self.disk // MIB:3} MiB, {self.files:3} files, {self.threads:2} threads"

    @property
    def disk_max(self):
        """The limit in docs/operate/deploy.md."""
        return 640 * MIB + 12 * self.largest_snapshot


def measure(pid, directory, progress):
    status = dict(re.findall(r"^(\w+):\s+(\d+)", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE))
    sizes = disk_use(directory)
    snapshots = {path.name: size for path, size in sizes.items() if path.parent.name == "snapshots"}
    return Sample(
        progress=progress,
        memory=int(status["RssAnon"]) * 1024,
        disk=sum(sizes.values()),
        largest_snapshot=max(snapshots.values(), default=0),
        newest_snapshot=max((name for name in snapshots if not name.endswith(".tmp")), default=None),
        files=len(list(Path(f"/proc/{pid}/fd").iterdir())),
        threads=int(status["Threads"]),
    )


def disk_use(directory):
    sizes = {}
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            sizes[path] = path.stat().st_blocks * 512
    return sizes


def median(samples, field, window):
    return statistics.median(getattr(sample, field) for sample in samples if window[0] <= sample.progress <= window[1])


def check(samples):
    """Prints how the use of each resource has changed, and returns the problems."""
    memory, disk, files, threads = (median(samples, field, EARLIER) for field in ("memory", "disk", "files", "threads"))
    rows = [
        ("memory in MiB", memory / MIB, median(samples, "memory", LATER) / MIB, memory / MIB * MEMORY_GROWTH_MAX),
        ("open files", files, median(samples, "files", LATER), files + MORE_FILES_MAX),
        ("threads", threads, median(samples, "threads", LATER), threads + MORE_THREADS_MAX),
        ("disk use in MiB", disk / MIB, median(samples, "disk", LATER) / MIB, (disk + MORE_DISK_MAX) / MIB),
    ]
    problems = []
    for name, earlier, later, limit in rows:
        print(f"    {name}: {earlier:.1f} at half time, {later:.1f} at the end, limit {limit:.1f}")
        if later > limit:
            problems.append(f"{name} grew from {earlier:.1f} to {later:.1f} in the last half of the run")
    # If the snapshot has grown too, the cause is in the lock table.
    snapshots = [median(samples, "largest_snapshot", window) / MIB for window in (EARLIER, LATER)]
    print(f"    snapshot size in MiB: {snapshots[0]:.1f} at half time, {snapshots[1]:.1f} at the end")
    print(f"    peak disk use in MiB: {max(sample.disk for sample in samples) / MIB:.1f}")
    if above := [sample for sample in samples if sample.disk > sample.disk_max]:
        problems.append(f"it used {above[0].disk // MIB} MiB of disk, but the documented limit was {above[0].disk_max // MIB} MiB")
    return problems
