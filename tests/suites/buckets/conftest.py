"""Gives each test a folder, a lock, and a prefix in the bucket."""

import itertools
import json
import subprocess

import pytest
import store
from cluster import FEW_NODES, PROGRAM, Cluster
from store import BUCKET

NUMBERS = itertools.count()


class Lake:
    # A job that writes its token.
    JOB = 'printf %s "$PALISADE_TOKEN" | s3 put "$PALISADE_OUTPUT/part"'

    def __init__(self, cluster, s3, folder):
        self.cluster, self.s3, self.folder = cluster, s3, folder
        self.lock = self.prefix = f"export-{next(NUMBERS)}"
        self.environment = store.environment(cluster.environment, folder)
        (folder / "bin/palisade").symlink_to(PROGRAM)

    @property
    def url(self):
        return f"s3://{BUCKET}/{self.prefix}"

    def start(self, *command, **variables):
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return subprocess.Popen(command, cwd=self.folder, env=self.environment | variables, text=True, **streams)

    def run(self, *command, code=0, **variables):
        return self.finish(self.start(*command, **variables), code)

    def finish(self, process, code=0):
        """Checks the exit code, and returns the output and the messages."""
        output = "".join(process.communicate(timeout=600))
        assert process.returncode == code, output
        assert store.SECRET not in output
        return output

    def locked(self, script=JOB, *options):
        return ["palisade", "lock", self.lock, "--publish", self.url, *options, "--", "sh", "-ec", script]

    def publish(self, script=JOB, *options, **expected):
        return self.run(*self.locked(script, *options), **expected)

    def refused(self, **variables):
        """Checks that a job doesn't start, and returns the messages."""
        output = self.publish("touch started", code=125, **variables)
        assert not (self.folder / "started").exists()
        return output

    def current(self):
        """Returns the token of the current run, from a plain GET."""
        line = self.read("current").splitlines()[1]
        return int(line.removeprefix("runs/")) if line else None

    def read(self, key):
        return self.s3.get_object(Bucket=BUCKET, Key=f"{self.prefix}/{key}")["Body"].read().decode()

    def write(self, key, text=""):
        self.s3.put_object(Bucket=BUCKET, Key=f"{self.prefix}/{key}", Body=text.encode())

    def keys(self):
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=f"{self.prefix}/runs/")
        return {item["Key"].removeprefix(f"{self.prefix}/") for page in pages for item in page.get("Contents", [])}

    def clean(self, *options, **variables):
        return json.loads(self.run("palisade", "-q", "-o", "json", "bucket", "clean", self.url, *options, **variables))["runs"]


@pytest.fixture(scope="session")
def cluster():
    with Cluster(size=FEW_NODES) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def s3():
    with store.temporary_store() as s3:
        yield s3


@pytest.fixture
def empty_lake(cluster, s3, tmp_path):
    return Lake(cluster, s3, tmp_path)


@pytest.fixture
def lake(empty_lake):
    """Has a pointer without a run. SeaweedFS needs seconds for the concurrent writes with which a first run tests it."""
    record = {"cluster": empty_lake.cluster.call("get_status")["cluster_id"], "lock": empty_lake.lock}
    record |= {"earlier": [], "known_from": 1}
    empty_lake.write("current", f'palisade-object 1 {{"writes":1,"marks":[]}}\n\n{json.dumps(record)}\n')
    return empty_lake
