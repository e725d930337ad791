"""Publishes runs in a bucket with one program, and continues with another.

An archive has the objects below the prefix in `objects/`, the killed nodes of the cluster that the pointer belongs to, and
`facts.json` with the token of each run.
"""

import json
import subprocess
import tempfile
import uuid
from pathlib import Path

import store
from cluster import Cluster
from releases import assert_kept
from stored import StoredCluster
from stored_backup import values

LOCK = "export"
# Prints its token, and writes it after the content of the current run.
JOB = """echo $PALISADE_TOKEN
input=$([ -z "$PALISADE_INPUT" ] || s3 get "$PALISADE_INPUT/part")
echo $input $PALISADE_TOKEN | s3 put "$PALISADE_OUTPUT/part"
exit $0"""
# The exit code of each job, in the order in which they run.
RUNS = {"oldest": 0, "abandoned": 1, "previous": 0, "current": 0, "unfinished": 1}
# This run is older than all that the pointer lists, so nobody knows whether it was published.
UNLISTED = 1


class Prefix:
    """A new prefix in the bucket of the store."""

    def __init__(self, s3):
        self.s3, self.name = s3, str(uuid.uuid4())
        self.url = f"s3://{store.BUCKET}/{self.name}"

    def read(self, key):
        return self.s3.get_object(Bucket=store.BUCKET, Key=f"{self.name}/{key}")["Body"].read()

    def write(self, key, data):
        self.s3.put_object(Bucket=store.BUCKET, Key=f"{self.name}/{key}", Body=data)

    def list_keys(self):
        listed = self.s3.list_objects_v2(Bucket=store.BUCKET, Prefix=f"{self.name}/")["Contents"]
        return [item["Key"].removeprefix(f"{self.name}/") for item in listed]

    def run(self, cluster, *arguments, code=0):
        with tempfile.TemporaryDirectory() as home:
            options = {"env": store.environment(cluster.environment, Path(home)), "stdin": subprocess.DEVNULL, "timeout": 180}
            done = subprocess.run([cluster.programs[0], *arguments], capture_output=True, text=True, check=False, **options)
        assert done.returncode == code, done.stderr
        return done.stdout

    def publish(self, cluster, code=0):
        return self.run(cluster, "lock", LOCK, "--publish", self.url, "--", "sh", "-ec", JOB, str(code), code=code)

    def is_refused(self, cluster, lock):
        return self.run(cluster, "lock", lock, "--publish", self.url, "--", "echo", "started", code=125) == ""

    def cleaned(self, cluster, *options):
        """Returns the tokens of the runs that a cleaning would remove."""
        runs = json.loads(self.run(cluster, "-o", "json", "bucket", "clean", self.url, "--dry-run", *options))["runs"]
        return {int(run["path"].rpartition("/")[2]) for run in runs}


def write(program, s3, folder):
    prefix = Prefix(s3)
    with StoredCluster(program, folder) as cluster:
        tokens = {name: int(prefix.publish(cluster, code)) for name, code in RUNS.items()}
    prefix.write(f"runs/{UNLISTED}/part", b"")
    for key in prefix.list_keys():
        path = folder / "objects" / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(prefix.read(key))
    (folder / "facts.json").write_text(json.dumps(tokens, indent=1))


def upload(s3, folder):
    prefix, objects = Prefix(s3), folder / "objects"
    for path in objects.rglob("*"):
        if path.is_file():
            prefix.write(path.relative_to(objects), path.read_bytes())
    return prefix


def describe_pointer(data):
    """Returns the format of the first line, and the fields of the first and the third one."""
    header, _, record = data.decode().splitlines()
    name, version, marks = header.split(" ", 2)
    fields = values({"header": json.loads(marks), "record": json.loads(record)})
    return {f"{name} {version}", *(f"{path}: {type(value).__name__}" for path, value in fields)}


def check(program, s3, folder):
    prefix, tokens = upload(s3, folder), json.loads((folder / "facts.json").read_text())
    released = prefix.read("current")
    with Cluster(size=1) as foreign:
        assert prefix.is_refused(foreign, LOCK), "the pointer belongs to one cluster"
    with StoredCluster(program, folder) as cluster:
        assert prefix.is_refused(cluster, "another"), "the pointer belongs to one lock"
        assert prefix.run(cluster, "bucket", "current", prefix.url) == f"{prefix.url}/runs/{tokens['current']}\n"
        assert prefix.cleaned(cluster) == {tokens["abandoned"]}
        assert prefix.cleaned(cluster, "--keep", "2") == {UNLISTED, tokens["oldest"], tokens["abandoned"]}

        token = int(prefix.publish(cluster))
        published = [tokens[name] for name, code in RUNS.items() if code == 0]
        assert [*map(int, prefix.read(f"runs/{token}/part").split())] == [*published, token]
        assert prefix.cleaned(cluster) == {tokens["abandoned"], tokens["unfinished"]}
    # Readers and the programs of the release go on with the new pointer.
    pointer = prefix.read("current")
    assert pointer.splitlines()[1] == f"runs/{token}".encode()
    assert_kept(describe_pointer(released), describe_pointer(pointer), "fields of the pointer")
