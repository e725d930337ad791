"""Prints the license notices of all foreign code in the program. Each package has them. Run it in the root of the checkout.

    python3 scripts/notices.py [PROGRAM] > THIRD-PARTY-NOTICES

If PROGRAM is static, the notices include the C libraries of this machine, so run it where the program was built.

The texts come from the sources of the crates, which Cargo downloads if necessary, and from the Rust toolchain. This script also
runs in the Dockerfile's build image, so it needs only Python 3.9 and its standard library.
"""

import html
import json
import os
import re
import shutil
import subprocess
import sys
import textwrap
from dataclasses import dataclass
from pathlib import Path
from typing import Any

INTRODUCTION = """\
Third-party notices

The program palisade contains the following code of other authors. The numbers in brackets refer to the texts below this list.
"""
GLIBC_SOURCE = """\
The program is linked statically with glibc {version}. That distribution publishes its source.
To link it with another version of this library, run scripts/build-static.sh in the source of Palisade.
"""
LICENSE_NAME = re.compile(r"(un)?licen[cs]es?(?![a-z])|copying|copyright|notices?(?![a-z])", re.IGNORECASE)
# A crate may have a module with a name such as license.rs.
CODE_SUFFIXES = {".rs", ".c", ".h", ".py", ".sh", ".toml", ".json", ".yml", ".yaml"}
# The crates of these repositories are published without their license file and name no author. Each line is from that file.
HOLDERS_BY_REPOSITORY = {"https://github.com/Nugine/simd": ["Copyright (c) 2021 Nugine"]}


class NoticeError(Exception):
    pass


@dataclass
class Component:
    title: str
    # Maps the origin of each text, such as the name of a file, to the text.
    texts: dict[str, str]


def run(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout.strip()


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def locate_rustup() -> None:
    """Points rustup and Cargo to the installation on the PATH. They look in HOME, which `sudo` and package builders change."""
    cargo = shutil.which("cargo")
    if cargo is None:
        raise NoticeError("cargo is not on the PATH; install Rust with rustup")
    cargo_home = Path(cargo).parent.parent
    rustup_home = cargo_home.parent / ".rustup"
    if cargo_home.name == ".cargo" and rustup_home.is_dir():
        os.environ.setdefault("CARGO_HOME", str(cargo_home))
        os.environ.setdefault("RUSTUP_HOME", str(rustup_home))


def linked_crates() -> list[dict[str, Any]]:
    """Returns the metadata of the foreign crates in the program."""
    # `cargo metadata` merges the features of the whole workspace and its tests, so only `cargo tree` knows what is linked.
    tree = run("cargo", "tree", "--locked", "--package=palisade", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    host = run("rustc", "--print=host-tuple")
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={host}"))
    crates = {"{name} v{version}".format_map(crate): crate for crate in metadata["packages"]}
    return [crates[key] for key in sorted(linked) if crates[key]["id"] not in metadata["workspace_members"]]


def license_files(folder: Path) -> list[Path]:
    """Searches all subfolders, because bundled code, such as the C library of mimalloc, has its own licenses."""
    named = [path for path in folder.rglob("*") if LICENSE_NAME.match(path.name)]
    in_folders = [path for parent in named if parent.is_dir() for path in parent.iterdir()]
    return sorted({path for path in named + in_folders if path.is_file() and path.suffix not in CODE_SUFFIXES})


def declared_license(crate: dict[str, Any], folder: Path, documents: Path) -> dict[str, str]:
    """Returns texts for a crate without a license file: its copyright holders, and the standard text of its license."""
    sources = "\n".join(read(path) for path in sorted(folder.rglob("*.rs")))
    holders = sorted(set(re.findall(r"^[ /*!]*(Copyright (?:\(c\) )?\d{4}.*)", sources, re.MULTILINE)))
    holders += [f"Author: {author}" for author in crate["authors"]]
    holders += HOLDERS_BY_REPOSITORY.get(crate["repository"], [])
    choices = re.split(r"\s+OR\s+|\s*/\s*", crate["license"] or "")
    # Other licenses, and combinations with AND, need a look by a person.
    usable = [name for name in ("Apache-2.0", "MIT") if name in choices and " AND " not in crate["license"]]
    if not usable or not holders:
        raise NoticeError(
            f"found no license text for the crate {crate['name']} {crate['version']} in {folder} "
            f"(declared license: {crate['license'] or 'none'}); use a version with a license file, or another crate"
        )
    return {"copyright holders": "\n".join(holders), usable[0]: read(documents / f"licenses/{usable[0]}.txt")}


def crate_component(crate: dict[str, Any], documents: Path) -> Component:
    folder = Path(crate["manifest_path"]).parent
    texts = {str(path.relative_to(folder)): read(path) for path in license_files(folder)}
    if crate["license_file"]:
        texts[Path(crate["license_file"]).name] = read(folder / crate["license_file"])
    texts = {origin: text for origin, text in texts.items() if text.strip()}
    # The license of bundled code in a subfolder says nothing about the crate itself.
    if all("/" in origin and not LICENSE_NAME.match(origin) for origin in texts):
        texts |= declared_license(crate, folder, documents)
    return Component(f"{crate['name']} {crate['version']} ({crate['license'] or 'see its license file'})", texts)


def plain_text(markup: str) -> str:
    lines = html.unescape(re.sub(r"<[^>]*>", "", markup)).splitlines()
    return "\n".join(line.strip() for line in lines if line.strip())


def crate_sections(page: str) -> dict[str, str]:
    """Maps the library name of each crate in a copyright page of the toolchain to its section."""
    sections = re.findall(r"<h3>\W*([\w-]+?)-\d+\.\d+\.[^<]*</h3>(.*?)(?=<h3>|\Z)", page, re.DOTALL)
    return {name.replace("-", "_"): section for name, section in sections}


def standard_library(documents: Path) -> list[Component]:
    page = read(documents / "COPYRIGHT-library.html")
    summary = plain_text(page[page.index('<h2 id="longer-version">') : page.index('<h2 id="out-of-tree-dependencies">')])
    # The compiler's built-in functions have the LLVM exception, which the page doesn't name.
    licenses = [path for path in sorted(documents.glob("licenses/*")) if path.stem in f"{summary} LLVM-exception"]
    texts = {"COPYRIGHT": summary} | {path.stem: read(path) for path in licenses}
    components = [Component(f"The Rust standard library of {run('rustc', '--version')}", texts)]

    # The library's page lacks some of its crates, such as miniz_oxide. The compiler's page has them.
    sections = crate_sections(read(documents / "COPYRIGHT.html")) | crate_sections(page)
    libraries = Path(run("rustc", "--print=target-libdir")).glob("lib*.rlib")
    names = {path.name.removeprefix("lib").partition("-")[0] for path in libraries}
    for name in sorted(names & sections.keys()):
        files = re.findall(r"<summary>(.*?)</summary>\s*<pre>(.*?)</pre>", sections[name], re.DOTALL)
        texts = {plain_text(origin): html.unescape(text) for origin, text in files}
        components.append(Component(f"{name}, in the Rust standard library", texts or {"summary": plain_text(sections[name])}))
    return components


def c_libraries(program: str) -> list[Component]:
    """Returns the libraries of the system that a static program contains."""
    if "(NEEDED)" in run("readelf", "--dynamic", program):
        return []
    # The first two are those of Debian and Ubuntu.
    patterns = ["doc/libc6/copyright", "common-licenses/LGPL-2.1", "licenses/glibc/*"]
    texts = {path.name: read(path) for pattern in patterns for path in sorted(Path("/usr/share").glob(pattern))}
    if not texts:
        raise NoticeError("found no license text for glibc in /usr/share; build on Debian, Ubuntu or Fedora")
    source = GLIBC_SOURCE.format(version=run("ldd", "--version").splitlines()[0].removeprefix("ldd "))
    return [Component("The GNU C Library (LGPL-2.1-or-later)", {"source": source} | texts)]


def render(components: list[Component]) -> str:
    """Lists the components, and then each distinct text once."""
    numbers: dict[str, int] = {}
    index = [INTRODUCTION]
    appendix = []
    for component in components:
        index.append(component.title)
        for origin, text in component.texts.items():
            words = " ".join(text.split())
            if words not in numbers:
                numbers[words] = len(numbers) + 1
                appendix += ["", f"======== [{numbers[words]}] ========", "", textwrap.dedent(text).strip("\n").rstrip()]
            index.append(f"    {origin} [{numbers[words]}]")
    return "\n".join(index + appendix) + "\n"


def collect() -> list[Component]:
    locate_rustup()
    documents = Path(run("rustc", "--print=sysroot"), "share/doc/rust")
    if not (documents / "COPYRIGHT-library.html").is_file():
        raise NoticeError(f"{documents} lacks the notices of the Rust standard library; use a toolchain from rustup")
    return [crate_component(crate, documents) for crate in linked_crates()] + standard_library(documents)


if __name__ == "__main__":
    try:
        sys.stdout.buffer.write(render(collect() + (c_libraries(sys.argv[1]) if sys.argv[1:] else [])).encode())
    except (NoticeError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"could not collect the license notices: {error}")
