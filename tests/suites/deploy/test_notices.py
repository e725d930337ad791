"""Checks that each package has the license notices of the linked code, and how scripts/notices.py treats unusual crates."""

import subprocess
import sys
import tarfile
import tempfile
import unittest
import zipfile
from pathlib import Path

from support import REPOSITORY, TIMEOUT, docker, packages, palisade_image, run


class Packages(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def assert_has_notices(self, text):
        for crate in ["curve25519-dalek", "rustls-webpki", "ring", "openraft", "miniz_oxide,", "The Rust standard library"]:
            self.assertTrue(f"\n{crate} " in text, f"{crate} is not listed")
        # These are the holders of a crate, of bundled C code, of a crate without a license file, and of the standard library.
        for holder in ["isis agora lovecruft", "Microsoft Corporation, Daan Leijen", "gRPC authors", "The Crossbeam Project"]:
            self.assertTrue(holder in text, f"the notice of {holder} is missing")
        for crate in ["proptest", "turmoil", "protox", "rusqlite"]:
            self.assertFalse(f"\n{crate} " in text, f"{crate} is not in the program")

    def test_archive_has_the_notices(self):
        with tarfile.open(next(packages().glob("*.tar.gz"))) as archive:
            member = next(member for member in archive if member.name.endswith("-linux/THIRD-PARTY-NOTICES"))
            self.assert_has_notices(archive.extractfile(member).read().decode())

    def test_wheel_has_and_declares_the_notices(self):
        with zipfile.ZipFile(next(packages().glob("*.whl"))) as wheel:
            info = next(path for path in zipfile.Path(wheel).iterdir() if path.name.endswith(".dist-info"))
            self.assertIn("License-File: THIRD-PARTY-NOTICES", (info / "METADATA").read_text())
            self.assert_has_notices((info / "licenses/THIRD-PARTY-NOTICES").read_text())

    def test_debian_package_has_the_notices_and_the_sql_of_fences(self):
        run("dpkg-deb", "--extract", next(packages().glob("*.deb")), self.folder)
        self.assert_has_notices((self.folder / "usr/share/doc/palisade-locks/copyright").read_text())
        for store, file in {"postgres": "postgres.sql", "mysql": "mysql.sql", "sqlite": "sqlite.sql", "redis": "redis.lua"}.items():
            printed = run(self.folder / "usr/bin/palisade", "fence", "print", store, cwd=self.folder)
            self.assertIn((REPOSITORY / "crates/fence/src/adapters" / file).read_text().strip(), printed)

    def test_image_has_the_notices(self):
        container = docker("create", palisade_image())
        self.addCleanup(docker, "rm", container)
        docker("cp", f"{container}:/usr/share/doc/palisade/.", self.folder)
        self.assert_has_notices((self.folder / "THIRD-PARTY-NOTICES").read_text())
        self.assertEqual((self.folder / "LICENSE-MIT").read_text(), (REPOSITORY / "LICENSE-MIT").read_text())


class Generator(unittest.TestCase):
    def collect(self, fields, files):
        """Runs the script for a program that links one crate, which has these fields in its manifest and these files."""
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        manifest = '[package]\nname = "{}"\nversion = "1.0.0"\nedition = "2021"\n{}\n'
        tree = {
            "program/Cargo.toml": manifest.format("palisade", '[dependencies]\nforeign.path = "../foreign"'),
            "program/src/main.rs": "fn main() {}",
            "foreign/Cargo.toml": manifest.format("foreign", fields),
            "foreign/src/lib.rs": "",
        }
        tree |= {f"foreign/{name}": text for name, text in files.items()}
        for name, text in tree.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        run("cargo", "generate-lockfile", "--offline", cwd=root / "program")
        command = [sys.executable, REPOSITORY / "scripts/notices.py"]
        return subprocess.run(command, cwd=root / "program", capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def test_crate_without_a_findable_license_fails_the_build(self):
        cases = [
            ("", {}),
            ("", {"LICENSE": "\n", "src/license.rs": "// code", "bundled/LICENSE": "Only for the bundled code"}),
            ('license = "MIT"', {}),
            ('license = "BSD-3-Clause AND (ISC OR MIT OR Zlib)"\nauthors = ["Its authors"]', {}),
        ]
        for fields, files in cases:
            with self.subTest(fields=fields, files=files):
                result = self.collect(fields, files)
                self.assertEqual((result.returncode, result.stdout), (1, ""))
                self.assertIn("found no license text for the crate foreign 1.0.0", result.stderr)

    def test_license_file_of_the_manifest_and_bundled_ones_are_found(self):
        result = self.collect('license-file = "legal/terms"', {"legal/terms": "Own terms", "c/COPYING": "Bundled terms"})
        self.assertIn("Own terms", result.stdout, result.stderr)
        self.assertIn("Bundled terms", result.stdout)
