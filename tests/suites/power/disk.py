"""An ext4 file system on a loop device, whose power a test can cut. It needs root and a private mount namespace."""

import fcntl
import os
import struct
import subprocess
from pathlib import Path

# With NOLOGFLUSH, ext4 stops at once, and writes neither its journal nor its cached data.
EXT4_IOC_SHUTDOWN, NOLOGFLUSH = 0x8004587D, 2


class Disk:
    def __init__(self, folder):
        self.image, self.path = Path(folder, "image"), Path(folder, "disk")
        self.path.mkdir()
        with self.image.open("wb") as image:
            image.truncate(512 << 20)
        subprocess.run(["mkfs.ext4", "-q", self.image], check=True)

    def __enter__(self):
        subprocess.run(["mount", "-o", "loop", self.image, self.path], check=True)
        return self

    def __exit__(self, *_):
        subprocess.run(["umount", self.path], check=True)

    def commit_journal(self):
        """Makes ext4 store deletions and renames, but not the data of other files. Any other program's fsync has this effect."""
        with open(self.path / "other", "ab", buffering=0) as file:
            file.write(b".")
            os.fsync(file.fileno())

    def cut_power(self):
        folder = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # On another file system, this call would stop a disk of the machine.
            backing = Path(
                f"/sys/dev/block/{os.major(os.fstat(folder).st_dev)}:{os.minor(os.fstat(folder).st_dev)}/loop/backing_file"
            )
            assert backing.read_text().strip() == str(self.image.resolve()), "this isn't the disk of the test"
            fcntl.ioctl(folder, EXT4_IOC_SHUTDOWN, struct.pack("I", NOLOGFLUSH))
        finally:
            os.close(folder)
