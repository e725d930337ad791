"""Runs the static program in images that have no library, another libc, or modules for the name service."""

import glob
import re
import subprocess
import tempfile
import unittest
import zipfile
from pathlib import Path

from from_source import busybox_image
from support import PROGRAM, Sandbox, base_files, build_image, docker, import_image, packages, retry, run

POSTGRES = Path(max(glob.glob("/usr/lib/postgresql/*"), key=lambda folder: int(Path(folder).name)))
START_POSTGRES = f"""
    {POSTGRES}/bin/initdb --username=postgres --no-locale --no-sync /tmp/data
    echo 'host all all all trust' >> /tmp/data/pg_hba.conf
    exec {POSTGRES}/bin/postgres -D /tmp/data -k /tmp -h '*' -c jit=off
"""


def postgres_image():
    programs = [POSTGRES / "bin/initdb", POSTGRES / "bin/postgres", *POSTGRES.glob("lib/*sql.so"), *POSTGRES.glob("lib/dict_*.so")]
    shared = [path for path in Path("/usr/share/postgresql", POSTGRES.name).rglob("*") if path.is_file()]
    return import_image([*base_files(), *programs, *shared, Path("/usr/share/zoneinfo/GMT"), Path("/usr/share/zoneinfo/UTC")])


def with_program(base, steps="", **files):
    return build_image(f"FROM {base}\nCOPY palisade /usr/local/bin/\n{steps}", palisade=PROGRAM, **files)


class Images(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.sandbox = cls.enterClassContext(Sandbox())
        cls.empty = cls.with_job("scratch", "-static")
        cls.sandbox.start("nodes", "--network-alias=nodes", cls.empty, "palisade", "dev", "--host=0.0.0.0", "--insecure")
        cls.sandbox.start("db", "--network-alias=db", "--user=nobody", postgres_image(), "sh", "-ec", START_POSTGRES)
        retry(lambda: cls.run_in(cls.empty, "/write", "CREATE TABLE counter AS SELECT 0 AS value"))
        retry(lambda: cls.run_in(cls.empty, "palisade", "fence", "protect", "counter", "--lock", "counter"))

    @classmethod
    def with_job(cls, base, *flags):
        run("musl-gcc", *flags, "-o", cls.folder / "write", Path(__file__).with_name("write.c"))
        return with_program(base, "COPY write /\n", write=cls.folder / "write")

    @classmethod
    def run_in(cls, image, *command, **variables):
        variables = {"PALISADE_ENDPOINTS": "nodes:7170", "PGHOST": "db", "PGUSER": "postgres"} | variables
        settings = [f"--env={name}={value}" for name, value in variables.items()]
        network = [f"--network={cls.sandbox.name}", "--dns=127.0.0.1", "--dns-search=.", "--dns-option=timeout:1"]
        return docker("run", "--rm", "--user=12345", *network, *settings, image, *command, stderr=subprocess.STDOUT)

    def check_fenced_job(self, image):
        write = ["/write", "UPDATE counter SET value = value + 1"]
        self.run_in(image, "palisade", "lock", "counter", "--fence", "postgres", "--", *write)
        with self.assertRaisesRegex(AssertionError, "(?s)exited with 1:.*palisade: "):
            self.run_in(image, *write)

    def test_fenced_job_in_an_empty_image(self):
        self.check_fenced_job(self.empty)

    def test_fenced_job_in_an_image_with_only_musl(self):
        self.check_fenced_job(self.with_job(busybox_image()))

    def test_demo_in_an_empty_image(self):
        self.assertIn("rejected", self.run_in(self.empty, "palisade", "demo").lower())

    def test_user_name_comes_from_the_file_or_is_asked_for(self):
        status = ["palisade", "fence", "status"]
        self.run_in(with_program("scratch", "COPY passwd /etc/\n", passwd="postgres:x:12345:0::/:/bin/sh\n"), *status, PGUSER="")
        with self.assertRaisesRegex(AssertionError, "no user name; set PGUSER"):
            self.run_in(self.empty, *status, PGUSER="")

    def test_modules_of_the_name_service_are_asked_but_never_loaded(self):
        listed = run("dpkg-query", "--listfiles", "libnss-myhostname", "libnss-extrausers").splitlines()
        modules = [Path(path) for path in listed if path.endswith(".so.2")]
        # This module stands for those that crash beside another glibc.
        crash = self.folder / "crash.so"
        source = "#include <sys/auxv.h>\n"
        source += "__attribute__((constructor)) void crash(void) { if (!getauxval(AT_BASE)) __builtin_trap(); }"
        run("gcc", "-shared", "-fPIC", "-xc", "-", "-o", crash, input=source)
        image = with_program(
            import_image([*base_files(), *modules]),
            "COPY nsswitch /etc/nsswitch.conf\nCOPY users /var/lib/extrausers/passwd\nCOPY crash /usr/lib/libnss_crash.so.2\n",
            nsswitch="passwd: crash files missing extrausers\nhosts: crash files myhostname dns\n",
            users="postgres:x:12345:12345::/tmp:/bin/sh\n",
            crash=crash,
        )
        self.assertIn("Healthy", self.run_in(image, "palisade", "status"))
        self.assertIn("counter", self.run_in(image, "palisade", "fence", "status", PGUSER=""))
        # Only `myhostname` knows names below `localhost`. These commands run in the network of their server.
        for server, command in [
            ("db", "PGHOST=db.localhost palisade fence status"),
            ("nodes", "palisade --endpoints a.localhost:7170 lock a -- true"),
        ]:
            inside = f"--network=container:{self.sandbox.name}-{server}"
            docker("run", "--rm", inside, "--user=12345", image, "sh", "-c", f"unset PGUSER; {command}")


class Packages(unittest.TestCase):
    def test_wheel_is_for_glibc_and_musl_and_has_the_notice_of_glibc(self):
        path = next(packages().glob("*.whl"))
        with zipfile.ZipFile(path) as wheel:
            texts = {Path(name).name: wheel.read(name) for name in wheel.namelist()}
        tags = re.findall(r"Tag: py3-none-(\w+?)_[a-z]", texts["WHEEL"].decode())
        self.assertEqual(tags, ["manylinux2014", "manylinux_2_17", "musllinux_1_1"])
        self.assertIn(b"GNU LESSER GENERAL PUBLIC LICENSE", texts["THIRD-PARTY-NOTICES"])
        self.assertEqual(run("dpkg-deb", "--field", next(packages().glob("*.deb")), "Depends"), "passwd")
