"""Checks that the relative links of the Markdown pages in packages lead to files in the same package.

package_links.py PACKAGE...
"""

import io
import posixpath
import re
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote

CODE = re.compile(r"```.*?```|`[^`\n]*`", re.DOTALL)
# Inline links, definitions of references, and HTML.
TARGET = re.compile(r"""(?:\]\(|^\[[^\]\n]+\]: +|\b(?:href|src)=")([^\s)"]+)""", re.MULTILINE)


class Link(NamedTuple):
    page: str
    target: str
    resolves: bool


def files_of(package: Path) -> dict[str, bytes]:
    if package.suffix in (".zip", ".whl", ".jar"):
        with zipfile.ZipFile(package) as archive:
            return {name: archive.read(name) for name in archive.namelist()}
    if package.suffix == ".deb":
        return files_of_tar(subprocess.check_output(["dpkg-deb", "--fsys-tarfile", package]))
    return files_of_tar(package.read_bytes()) if package.suffix in (".gz", ".tgz", ".crate") else {}


def files_of_tar(data: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        return {posixpath.normpath(member.name): file.read() for member in archive if (file := archive.extractfile(member))}


def links_of(package: Path) -> list[Link]:
    files = files_of(package)
    # The metadata of a wheel contains its README.
    pages = [name for name in files if name.endswith((".md", ".dist-info/METADATA"))]
    links = []
    for page in pages:
        targets = (target.partition("#")[0] for target in TARGET.findall(CODE.sub("", files[page].decode())))
        for target in (target for target in targets if target and ":" not in target):
            path = posixpath.normpath(posixpath.join(posixpath.dirname(page), unquote(target)))
            links.append(Link(page, path, path in files or any(name.startswith(f"{path}/") for name in files)))
    return links


if __name__ == "__main__":
    dead = [(package, link) for package in sys.argv[1:] for link in links_of(Path(package)) if not link.resolves]
    sys.exit("\n".join(f"{package}: {link.page} links to the missing {link.target}" for package, link in dead) or 0)
