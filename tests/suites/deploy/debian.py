"""Builds an image of a real Debian 12, in which `apt-get install` works without a network."""

import atexit
import functools
import tempfile
from pathlib import Path

from support import docker, run, unique_name

# The image has these packages only in the cache of apt.
CACHED = "cron jq postgresql-client prometheus prometheus-alertmanager"
SETUP = f"""
    apt-get install --download-only --no-install-recommends -y {CACHED}
    echo 'APT::Install-Recommends false;' > /etc/apt/apt.conf.d/no-recommends
    echo force-unsafe-io > /etc/dpkg/dpkg.cfg.d/no-flushes
    # Without these, systemd starts no service that would change the host.
    rm -rf /lib/systemd/system/*.wants /lib/systemd/system-generators /etc/systemd/system/*.wants
"""


@functools.cache
def debian_image():
    name = unique_name()
    with tempfile.TemporaryDirectory() as folder:
        script, archive = Path(folder, "setup"), Path(folder, "debian.tar")
        script.write_text(SETUP)
        options = ["--variant=apt", "--include=systemd-sysv,postgresql", "--skip=cleanup/apt"]
        run("mmdebstrap", *options, f'--customize-hook=chroot "$1" sh -e < {script}', "bookworm", archive, timeout=1_800)
        docker("import", archive, name)
    atexit.register(docker, "rmi", name, check=False)
    return name
