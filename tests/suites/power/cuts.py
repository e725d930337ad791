"""Cuts the power while each adapter writes, and checks that no confirmed write is lost and no high-water mark goes back.

    cuts.py [ADAPTER...]

PALISADE_POWER_CUTS is the number of cuts for each adapter. Half of them come right after a confirmation, and the others at a
random moment under load. A file that was never synced must be lost in each cut. Otherwise the cut would prove nothing.
"""

import contextlib
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from cluster import TARGET, memory_folder
from disk import Disk

RUST = ["file-append", "file-replace", "sqlite", "sqlite-wal", "sqlite-pool", "sled", "sled-no-attribute"]
PYTHON = ["python-sqlite", "python-sqlite-begun"]
CUTS = int(os.environ.get("PALISADE_POWER_CUTS", 5))
# After this many cuts, a new store replaces the old one, so that the disk doesn't fill up.
CUTS_PER_STORE = 5
# sled keeps values above 32 KiB in files of their own.
SIZES = [10, 1_000, 20_000, 40_000, 40_000, 300_000]
# Imitates a file system without `chattr +S`. sled then promises less, so its cuts come only between two writes.
NO_ATTRIBUTES = ["strace", "-D", "-f", "--seccomp-bpf", "-o", "/dev/null", "-e", "trace=ioctl", "-e", "inject=ioctl:error=ENOTTY"]


class Store:
    """A writer, and everything that it has confirmed so far."""

    def __init__(self, adapter, folder, chance):
        self.adapter, self.folder, self.chance = adapter, folder, chance
        self.mode, self.mark, self.records, self.number = "create", 1, set(), 0

    @contextlib.contextmanager
    def running(self):
        program = (
            [sys.executable, Path(__file__).with_name("writer.py")]
            if self.adapter in PYTHON
            else [TARGET / "debug/examples/power-writer"]
        )
        if self.adapter == "sled-no-attribute":
            program = [*NO_ATTRIBUTES, *program]
        self.folder.mkdir(exist_ok=True)
        with tempfile.TemporaryFile("w+") as log:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log, "text": True}
            self.writer = subprocess.Popen([*program, self.adapter, self.folder, self.mode], **pipes)
            try:
                if self.writer.stdout.readline() != "ready\n":
                    log.seek(0)
                    raise AssertionError(f"the store doesn't open: {log.read()}")
                self.mode = "open"
                yield
            finally:
                self.writer.kill()
                self.writer.wait()

    def ask(self, order):
        with contextlib.suppress(BrokenPipeError):
            os.write(self.writer.stdin.fileno(), f"{order}\n".encode())
        return self.writer.stdout.readline().strip()

    def act(self, is_cut):
        """Claims or writes once, often as a new holder. A reply that arrives after the cut has begun doesn't count."""
        self.number += 1
        token = self.mark + (self.chance.random() < 0.5)
        size = self.chance.choice([None, *SIZES])
        reply = self.ask(f"write {token} {self.number} {size}" if size else f"claim {token}")
        if is_cut.is_set():
            return
        assert reply == "done", reply
        self.mark = token
        if size:
            self.records.add(f"{self.number}:{size}")

    def check(self):
        lost = self.records - set(self.ask("list").split())
        assert not lost, f"{len(lost)} of {len(self.records)} confirmed writes are lost"
        assert self.mark == 1 or self.ask(f"claim {self.mark - 1}") == "stale", "the high-water mark has gone back"
        # A write that wasn't confirmed may have raised the mark.
        self.mark += 1
        assert self.ask(f"claim {self.mark}") == "done"


def work_and_cut(disk, store, *, under_load):
    is_cut, chance = threading.Event(), store.chance
    for _ in range(chance.randrange(1, 25)):
        store.act(is_cut)

    def cut(delay):
        time.sleep(delay)
        if chance.random() < 0.5:
            disk.commit_journal()
        (disk.path / "control").write_text("never synced")
        is_cut.set()
        disk.cut_power()
        # The process dies with its machine.
        store.writer.kill()

    if not under_load:
        return cut(0)
    cutter = threading.Thread(target=cut, args=[chance.uniform(0, 0.1)])
    cutter.start()
    try:
        while cutter.is_alive() and not is_cut.is_set():
            store.act(is_cut)
    finally:
        cutter.join()
    assert is_cut.is_set()


def test(adapter, disk):
    chance, confirmed = random.Random(adapter), 0
    for cut in range(CUTS):
        with disk:
            if cut % CUTS_PER_STORE == 0:
                shutil.rmtree(disk.path / "store", ignore_errors=True)
                disk.commit_journal()
                store = Store(adapter, disk.path / "store", chance)
            before = len(store.records)
            with store.running():
                work_and_cut(disk, store, under_load=cut % 2 == 1 and adapter != "sled-no-attribute")
        confirmed += len(store.records) - before
        with disk:
            control = disk.path / "control"
            assert not control.exists() or not control.read_text(), "the cut has lost no unsynced data"
            # ext4 would write the data at once if the next cut replaced this file.
            control.unlink(missing_ok=True)
            with store.running():
                store.check()
    return f"{CUTS} cuts, {confirmed} confirmed writes, none lost"


def main():
    failed = False
    for adapter in sys.argv[1:] or RUST + PYTHON:
        with tempfile.TemporaryDirectory(dir=memory_folder()) as folder:
            try:
                result = test(adapter, Disk(folder))
            except AssertionError as error:
                result, failed = f"FAILED: {error}", True
        print(f"{adapter:20} {result}", flush=True)
    return failed


if __name__ == "__main__":
    sys.exit(main())
