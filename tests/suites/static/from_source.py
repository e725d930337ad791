"""Starts docker-compose.yml in a fresh clone, so that it compiles the program. Copies that program to PALISADE_BIN."""

import atexit
import functools
import os
import subprocess
import tempfile
from pathlib import Path

from support import PROGRAM, REPOSITORY, base_image, build_image, docker, run, unique_name
from test_compose import Project, check_job_survives_the_leader, job_service

BUILD_SECONDS = 3_600
IMAGE_BYTES_MAX = 65_000_000
BUILD_PACKAGES = ["base-files", "bash", "binutils", "coreutils", "dash", "gcc", "grep", "libc-bin", "libc6-dev", "python3", "sed"]


def installed_files(packages):
    """Returns the files of these packages and of their dependencies."""
    only_needed = [f"--no-{kind}" for kind in ("recommends", "suggests", "conflicts", "breaks", "replaces", "enhances")]
    tree = run("apt-cache", "depends", "--recurse", "--installed", *only_needed, *packages)
    names = [line for line in tree.splitlines() if line[0].isalnum()]
    listed = [Path(line) for line in run("dpkg-query", "--listfiles", *names, check=False).splitlines() if line.startswith("/")]
    # Packages name some files through links such as /bin.
    return {path.parent.resolve() / path.name for path in listed if path.is_symlink() or path.is_file()}


def rust_image():
    """Returns an image like the public one for Rust, from this machine's files. With the crates, it needs no network."""
    run("cargo", "fetch", "--locked", cwd=REPOSITORY)
    sysroot = Path(run("rustc", "--print=sysroot"))
    cargo_home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
    rust = [sysroot / "bin", sysroot / "lib", *(path for path in (sysroot / "share/doc/rust").iterdir() if path.name != "html")]
    crates = [cargo_home / "registry/index", cargo_home / "registry/cache", *cargo_home.glob("config*")]
    links = filter(os.path.lexists, ["/bin", "/sbin", "/lib", "/lib64", "/usr/bin/cc", "/etc/alternatives/cc"])
    files = "\n".join(map(str, sorted({*installed_files(BUILD_PACKAGES), *rust, *crates, *map(Path, links)})))
    variables = [f"PATH={sysroot}/bin:/usr/bin", f"CARGO_HOME={cargo_home}", "CARGO_NET_OFFLINE=true"]
    name = unique_name()
    with tempfile.NamedTemporaryFile() as archive:
        run("tar", "--create", f"--file={archive.name}", "--no-recursion", "/tmp", "--recursion", "--files-from=-", input=files)
        docker("import", *(f"--change=ENV {variable}" for variable in variables), archive.name, name)
    atexit.register(docker, "rmi", name, check=False)
    return name


@functools.cache
def busybox_image():
    """Returns an image like Alpine's: it has BusyBox and musl, but no glibc."""
    loader = next(Path("/lib").glob("ld-musl-*.so.1"))
    steps = f'FROM scratch\nCOPY busybox /bin/\nCOPY musl {loader}\nRUN ["/bin/busybox", "--install", "-s", "/bin"]\n'
    return build_image(steps + "RUN mkdir -m 1777 /tmp\n", busybox=Path("/bin/busybox"), musl=loader)


def main():
    # Compose first tries to pull the image. With this name, it asks a closed port of this machine.
    image = f"127.0.0.1:1/{unique_name()}"
    atexit.register(docker, "rmi", image, check=False)
    build = {"network": "none", "args": {"BUILD_IMAGE": rust_image(), "BASE_IMAGE": base_image()}}
    with tempfile.TemporaryDirectory() as home:
        file = Path(home, "clone/docker-compose.yml")
        run("git", "clone", "--quiet", REPOSITORY, file.parent)
        with Project(home, {"key": {"build": build}}, file=file, image=image) as project:
            project.shell("docker compose up -d", timeout=BUILD_SECONDS, stderr=subprocess.STDOUT)
            size = int(docker("image", "inspect", "--format={{.Size}}", image))
            assert size < IMAGE_BYTES_MAX, f"the image has {size} bytes"
            docker("cp", f"{project.container('n1')}:/usr/local/bin/palisade", PROGRAM)
            project.override({"job": job_service(busybox_image(), image, "Run your job")})
            check_job_survives_the_leader(project)


if __name__ == "__main__":
    main()
