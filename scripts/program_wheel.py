"""Builds a wheel with the program in the current folder, and prints its path. package.sh calls this.

    program_wheel.py OUT_DIR VERSION PLATFORM[.PLATFORM...]

pip copies the files below `scripts` to the folder `bin` of its environment, so no Python starts before the program.
"""

import base64
import hashlib
import stat
import sys
import zipfile
from pathlib import Path

METADATA = """\
Metadata-Version: 2.4
Name: palisade-locks-server
Version: {version}
Summary: Server and CLI for Palisade, a distributed lock service with fencing tokens
License-Expression: MIT OR Apache-2.0
License-File: LICENSE-APACHE
License-File: LICENSE-MIT
License-File: THIRD-PARTY-NOTICES
"""
LICENSE_FILES = ["LICENSE-APACHE", "LICENSE-MIT", "THIRD-PARTY-NOTICES"]
WHEEL = "Wheel-Version: 1.0\nGenerator: palisade\nRoot-Is-Purelib: false\n"


def record_of(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(content)}\n"


def build(out: Path, version: str, platform: str) -> Path:
    stem, tag = f"palisade_locks_server-{version}", f"py3-none-{platform}"
    program, info = f"{stem}.data/scripts/palisade", f"{stem}.dist-info"
    files = {program: Path("palisade").read_bytes()}
    files |= {f"{info}/licenses/{name}": Path(name).read_bytes() for name in LICENSE_FILES}
    files[f"{info}/METADATA"] = METADATA.format(version=version).encode()
    files[f"{info}/WHEEL"] = (WHEEL + "".join(f"Tag: py3-none-{name}\n" for name in platform.split("."))).encode()
    files[f"{info}/RECORD"] = ("".join(record_of(*file) for file in files.items()) + f"{info}/RECORD,,\n").encode()
    path = out / f"{stem}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (stat.S_IFREG | (0o755 if name == program else 0o644)) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return path


if __name__ == "__main__":
    # Python writes 1.0.0-rc.1 as 1.0.0rc.1.
    print(build(Path(sys.argv[1]), sys.argv[2].replace("-", ""), sys.argv[3]))
