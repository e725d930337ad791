"""Runs commands, reads code from the docs, and manages the Docker objects of a test."""

import atexit
import contextlib
import functools
import ipaddress
import itertools
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import time
import uuid
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
PROGRAM = Path(os.environ["PALISADE_BIN"])
# Maximum time for a command or a condition, in seconds.
TIMEOUT = 180
# The smallest installation of Debian has these packages.
BASE_PACKAGES = "base-files base-passwd bash coreutils dash gzip libc6 libc-bin libgcc-s1 passwd tar".split()


def run(*command, check=True, **options):
    """Returns the output of a command. With `check`, the command must succeed."""
    words = [str(word) for word in command]
    options = {"input": "", "stderr": subprocess.PIPE, "timeout": TIMEOUT} | options
    result = subprocess.run(words, stdout=subprocess.PIPE, text=True, **options)
    if check and result.returncode:
        raise AssertionError(f"{' '.join(words)} exited with {result.returncode}:\n{result.stdout}{result.stderr or ''}")
    return result.stdout.strip()


docker = functools.partial(run, "docker")


def retry(check):
    """Repeats a check until it passes, and returns its result. After the timeout, it raises the last failure."""
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        with contextlib.suppress(AssertionError):
            return check()
        time.sleep(0.5)
    return check()


def code_blocks(page, language):
    """Maps each section heading of a Markdown page to the joined code blocks of that section in this language."""
    sections = (section.split("\n", 1) for section in page.read_text().split("\n## "))
    blocks = {heading: re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL) for heading, text in sections}
    return {heading: "".join(code) for heading, code in blocks.items() if code}


def unique_name():
    return f"palisade-test-{uuid.uuid4().hex[:12]}"


@functools.cache
def base_image():
    """Builds a minimal Debian image from the host's own files, so that no image registry is needed. Returns its name.

    It has only BASE_PACKAGES and their libraries. So a test fails if Palisade needs anything else.
    """
    return import_image(base_files())


def base_files(packages=BASE_PACKAGES):
    processor = run("dpkg", "--print-architecture")
    names = [name if ":" in name else f"{name}:{processor}" for name in packages]
    listed = map(Path, run("dpkg-query", "--listfiles", *names).splitlines())
    return [Path("/bin/sh"), *(path for path in listed if re.match(r"(/usr)?/(s?bin|lib)/", str(path)) and path.is_file())]


def import_image(files):
    """Returns a new image with these files of this machine, and with the libraries of the programs among them."""
    programs = [path for path in files if os.access(path, os.X_OK)]
    libraries = re.findall(r"(/\S+) \(0x", run("ldd", *programs, check=False))
    # Packages name some files through links such as /bin. The image gets these links, and each file in its real folder.
    paths = {path.parent.resolve() / path.name for path in map(Path, [*files, *libraries])}
    name = unique_name()
    with tempfile.NamedTemporaryFile() as file:
        with tarfile.open(file.name, "w") as tar:
            for folder in filter(os.path.exists, ["/bin", "/sbin", "/lib", "/lib64", "/root", "/tmp", "/usr/local/bin"]):
                tar.add(folder, recursive=False)
            for path in sorted(paths):
                tar.add(path.resolve(), path.as_posix())
            tar.add("/usr/share/base-passwd/passwd.master", "etc/passwd")
            tar.add("/usr/share/base-passwd/group.master", "etc/group")
            tar.add("/usr/share/libc-bin/nsswitch.conf", "etc/nsswitch.conf")
        docker("import", file.name, name)
    atexit.register(docker, "rmi", name, check=False)
    return name


def build_image(dockerfile, **files):
    """Returns a new image. Each file of its context is a text or the path of a file, and is executable."""
    name = unique_name()
    with tempfile.TemporaryDirectory() as folder:
        for file, content in {"Dockerfile": dockerfile, **files}.items():
            Path(folder, file).write_bytes(content.read_bytes() if isinstance(content, Path) else content.encode())
            Path(folder, file).chmod(0o755)
        # Without the buildx plugin, docker fails unless it uses its old builder.
        builder = {} if docker("buildx", "version", check=False) else {"DOCKER_BUILDKIT": "0"}
        docker("build", "--quiet", "--network=none", f"--tag={name}", folder, env=os.environ | builder)
    atexit.register(docker, "rmi", name, check=False)
    return name


@functools.cache
def packages():
    """Returns a folder with the archive, the Debian package and the wheel of the program."""
    folder = tempfile.TemporaryDirectory()
    atexit.register(folder.cleanup)
    run(REPOSITORY / "scripts/package.sh", folder.name, PROGRAM)
    return Path(folder.name)


@functools.cache
def palisade_image():
    """Returns an image from the Dockerfile of the repository."""
    name = unique_name()
    run(REPOSITORY / "scripts/image.sh", PROGRAM, name)
    atexit.register(docker, "rmi", name, check=False)
    return name


def logs(container):
    return docker("logs", "--tail=40", container, check=False, stderr=subprocess.STDOUT)


class Sandbox(contextlib.AbstractContextManager):
    """A private network with containers and volumes. It removes them at the end, and prints the logs after a failure."""

    def __init__(self):
        self.name = unique_name()
        # Docker accepts fixed addresses only if the network was created with --subnet. So let Docker choose a free subnet
        # first, and then create the network again with that subnet.
        docker("network", "create", "--internal", self.name)
        subnet = docker("network", "inspect", "--format={{(index .IPAM.Config 0).Subnet}}", self.name)
        docker("network", "rm", self.name)
        docker("network", "create", "--internal", f"--subnet={subnet}", self.name)
        # The first address belongs to the host.
        self._unused_addresses = itertools.islice(ipaddress.ip_network(subnet).hosts(), 1, None)
        self.addresses = {}

    def start(self, name, *arguments):
        """Starts a container at an IP address that no container had before. Returns its full name."""
        container = f"{self.name}-{name}"
        self.addresses[container] = address = next(self._unused_addresses)
        # Docker resolves the names of containers. Queries for other names must fail soon, and stay on this machine.
        dns = ["--dns=127.0.0.1", "--dns-search=.", "--dns-option=timeout:1", "--dns-option=attempts:1"]
        network = [f"--network={self.name}", f"--ip={address}", *dns]
        docker("run", "--detach", f"--name={container}", f"--hostname={name}", *network, *arguments)
        return container

    def __exit__(self, failure, *_):
        own = f"--filter=name={self.name}"
        containers = docker("ps", "--all", "--format={{.Names}}", own).split()
        if failure:
            for container in containers:
                print(f"--- {container}\n{logs(container)}", file=sys.stderr)
        docker("rm", "--force", *containers, check=False)
        docker("volume", "rm", *docker("volume", "ls", "--quiet", own).split(), check=False)
        docker("network", "rm", self.name, check=False)
