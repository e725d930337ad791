"""Runs a container whose first process is systemd.

The image has no generators, and only the units of the journal. So systemd can't start getty, udev, sysctl or other services
that would change the host.
"""

import functools
import glob

from support import base_files, docker, import_image, retry

SYSTEMD_FILES = [
    "/bin/journalctl",
    "/bin/mount",
    "/bin/systemctl",
    "/bin/umount",
    "/lib/systemd/systemd",
    "/lib/systemd/systemd-journald",
    "/lib/systemd/system/systemd-journald.service",
    "/lib/systemd/system/systemd-journald.socket",
]
DPKG_PACKAGES = ["diffutils", "dpkg", "init-system-helpers:all", "perl-base"]
# systemd needs SYS_ADMIN to mount its cgroups, and to build the file system that the unit's restrictions describe.
# Without KILL, it could not send SIGTERM to a node. The unit of Prometheus has a user namespace, which needs SETFCAP.
CAPABILITIES = "CHOWN DAC_OVERRIDE FOWNER KILL SETFCAP SETGID SETPCAP SETUID SYS_ADMIN SYS_CHROOT".split()
BOOT = r"""
    mkdir -p /etc/systemd/system /var/tmp
    printf '[Unit]\nDescription=Empty target\n' > /etc/systemd/system/sysinit.target
    printf '[Unit]\nWants=systemd-journald.service\n' > /etc/systemd/system/multi-user.target
    printf '[Journal]\nForwardToConsole=yes\n' > /etc/systemd/journald.conf
    # Docker mounts the cgroups read-only, in the version of the host. The new mount shows only the container's own cgroup.
    umount --recursive /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    exec /lib/systemd/systemd --unit=multi-user.target
"""


@functools.cache
def systemd_image():
    # Since version 255, systemd starts services with a separate program.
    return import_image([*base_files(), *base_files(DPKG_PACKAGES), *SYSTEMD_FILES, *glob.glob("/lib/systemd/systemd-executor")])


class Machine:
    def __init__(self, sandbox, name, files, image=None):
        """Boots NAME.example.com, and copies the contents of the folder `files` to root's home."""
        self.name = name
        self.container = sandbox.start(
            name,
            f"--network-alias={name}.example.com",
            f"--volume={files}:/files:ro",
            "--workdir=/root",
            "--env=container=docker",
            "--tmpfs=/run",
            "--cgroupns=private",
            # With a terminal, `docker logs` shows the console.
            "--tty",
            # Docker's profile for AppArmor forbids all mounts.
            "--security-opt=apparmor=unconfined",
            "--cap-drop=ALL",
            *(f"--cap-add={capability}" for capability in CAPABILITIES),
            image or systemd_image(),
            *["sh", "-ec", BOOT],
        )
        retry(lambda: self.shell("systemctl is-active multi-user.target"))
        self.shell("cp /files/* .")

    def shell(self, script, **options):
        return docker("exec", "--interactive", self.container, "bash", "-ec", script, **options)

    def reboot(self):
        """Kills all processes, and starts systemd again."""
        docker("restart", "-t", 0, self.container)
