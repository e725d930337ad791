"""Writes the data of a cluster with one program, and checks it with another.

An archive has the directories of three killed nodes, their key, contexts, a backup, and `facts.json` with what the cluster
answered before the kill. Everything exists twice: once with the prefix `snapshot/`, which is only in the nodes' snapshots, and
once with `log/`, which is only in the log after them.
"""

import json
import re
import shutil
import signal
import subprocess
import tarfile
from pathlib import Path

import recipes
import stored_backup
import stored_history
import stored_jobs
from cluster import NODES, CallFailed, Cluster, wait_until

ENGINES = ["segments", "sled"]
PARTS = ["snapshot", "log"]
# Filling one part takes fewer log entries than this.
SNAPSHOT_COUNT = 300
DAY = 86_400_000
# These fields describe the running program or the current time, and aren't stored.
VOLATILE = re.compile(r".*ago_ms|.*remaining_ms|held_ms|waited_ms|index|health|connected|storm|newest_version")


class StoredCluster(Cluster):
    """A cluster whose nodes keep their data in `folder`. They have fixed addresses, because the data names them."""

    def __init__(self, program, folder, *options):
        super().__init__(*options)
        self.programs, self.data = [program for _ in NODES], folder
        self.endpoints, self.peers = ([f"127.0.23.{node + 1}:{port}" for node in NODES] for port in (7370, 7371))
        self.key, self.context = folder / "cluster.key", folder / "root.json"

    def create_credentials(self):
        if not self.key.exists():
            super().create_credentials()


def unpack(archive, folder):
    with tarfile.open(archive) as files:
        files.extractall(folder, filter="tar")


def pack(folder, archive):
    def without_owner(member):
        return member.replace(uid=0, gid=0, uname="", gname="", deep=False)

    with tarfile.open(archive, "x:xz") as files:
        for path in sorted(folder.iterdir()):
            files.add(path, path.name, filter=without_owner)


def stored_part(value):
    if isinstance(value, dict):
        return {name: stored_part(inner) for name, inner in value.items() if not VOLATILE.fullmatch(name)}
    return [stored_part(inner) for inner in value] if isinstance(value, list) else value


def differences(expected, found, path=""):
    """Lists what `found` lacks of `expected`. A later release may add fields."""
    if isinstance(expected, dict) and isinstance(found, dict):
        return [line for name in expected for line in differences(expected[name], found.get(name, "missing"), f"{path}.{name}")]
    if isinstance(expected, list) and isinstance(found, list) and len(expected) == len(found):
        return [line for at, inner in enumerate(expected) for line in differences(inner, found[at], f"{path}[{at}]")]
    return [] if expected == found else [f"{path} was {expected!r}, but is {found!r}"]


def error_of(cluster, operation, **fields):
    try:
        cluster.call(operation, **fields)
    except CallFailed as failure:
        return failure.problem["title"]
    return None


def fill(cluster, part):
    """Stores something of each kind. Returns what its holders know, and the processes that must run until the end."""
    call, held = cluster.call, f"{part}/held"
    key, released, broken, expired = (f"{part} {name}".ljust(32, ".") for name in ("held", "released", "broken", "expired"))
    call("lock", key=expired, lock=f"{part}/expired", ttl_ms=2000, lock_delay_ms=0)
    call("set_settings", settings={"waiters_per_lock_max" if part == "log" else "delay_rules_max": 500})
    call("set_delay_rule", prefix=f"{part}/ruled/", rule={"min_ms": 1000, "max_ms": 20_000, "fenced_by": ["db"]})
    for name in (f"{part}-worker", f"{part}-revoked"):
        shutil.copy(cluster.add_principal(name, f"acquire {part}/*"), cluster.data / f"{name}.json")
    call("change_principal", principal=f"{part}-worker", limits={"sessions": 5})
    call("revoke_principal", principal=f"{part}-revoked")

    call("open_session", key=key, ttl_ms=DAY, client=f"{part}-holder")
    locks = [{"lock": held}, {"lock": f"{part}/pool", "capacity": 3, "slots": 2}, {"lock": f"{part}/read", "mode": "shared"}]
    request = {"key": key, "number": 1, "locks": locks, "metadata": "10.0.0.7:80", "want_sequencer": True}
    token = call("acquire", **request)["token"]
    call("set_checkpoint", key=key, number=1, token=token, lock=held, checkpoint="row 7", revision=1)
    call("set_capacity", lock=f"{part}/pool", capacity=4)
    sequencer = call("get_sequencer", key=key, number=1, lock=held)["sequencer"]
    waiter = subprocess.Popen([cluster.programs[0], "-q", "lock", held, "--ttl", "24h", "true"], env=cluster.environment)

    call("lock", key=released, lock=f"{part}/released")
    call("unlock", key=released)
    old = call("lock", key=broken, lock=f"{part}/broken", ttl_ms=DAY)["token"]
    call("break_lock", lock=f"{part}/broken", token=old, lock_delay_ms=60_000)
    stale = {"lock": f"{part}/broken", "token": old, "lowest_accepted": old + 1, "count": 3}
    call("report_rejections", resource="db", stale=[stale], accepted=[{"lock": held, "token": token, "count": 5}])
    wait_until(lambda: cluster.lock(held)["queue"], "a request waits")
    wait_until(lambda: not cluster.lock(f"{part}/expired")["held"], "a lease ends")
    wait_until(lambda: call("list_writes", lock=held)["writes"], "the report is in the log")
    stored_backup.fill(cluster, part)
    lease, member = recipes.fill(cluster, part)
    known = {"request": request, "token": token, "sequencer": sequencer, "released": released, "lease": lease}
    return known | {"jobs": stored_jobs.fill(cluster, part)}, [waiter, member]


def reads():
    yield from [("get_settings", {}), ("list_principals", {}), ("get_keys", {}), ("list_sessions", {})]
    yield from [("list_incidents", {}), ("list_rejections", {}), ("list_jobs", {})]
    yield from (("get_history", {"lock": lock}) for lock in stored_history.LOCKS)
    for part in PARTS:
        yield "list_writes", {"lock": f"{part}/held"}
        jobs = [f"{part}/daily", *stored_jobs.locks(part), *stored_jobs.timeline_locks(part)]
        yield from (("list_runs", {"lock": lock}) for lock in jobs)
        own = [f"{part}/{name}" for name in ("held", "pool", "read", "released", "broken", "expired", "rare")]
        for lock in [*own, *recipes.locks(part)]:
            yield from ((read, {"lock": lock}) for read in ("get_lock", "get_history"))


def snapshots(folder):
    return [sorted(path.name for path in Path(folder, f"n{node + 1}/snapshots").glob("snap-*[0-9]")) for node in NODES]


def write(program, engine, folder):
    options = ["--storage", engine, "--snapshot-count", str(SNAPSHOT_COUNT), "--snapshot-catchup-entries", "0"]
    with StoredCluster(program, folder, *options) as cluster:
        stored_history.fill(cluster)
        first, first_processes = fill(cluster, "snapshot")
        assert not any(snapshots(folder)), "raise SNAPSHOT_COUNT"
        while not all(taken := snapshots(folder)):
            cluster.call("set_capacity", lock="snapshot/pool", capacity=4)
        second, second_processes = fill(cluster, "log")
        cluster.run("backup", folder / "backup.jsonl")
        answers = [[operation, fields, stored_part(cluster.call(operation, **fields))] for operation, fields in reads()]
        stored_backup.drop_overlaps(next(answer for operation, _, answer in answers if operation == "list_principals"))
        facts = {"holders": {"snapshot": first, "log": second}, "reads": answers}
        (folder / "facts.json").write_text(json.dumps(facts, indent=1))
        for process in first_processes + second_processes:
            process.send_signal(signal.SIGKILL)
            process.wait()
    assert snapshots(folder) == taken, "raise SNAPSHOT_COUNT"


def has_recipes(holder):
    """54ec172 had none of them."""
    return "lease" in holder


def check_nodes(program, folder, launcher=()):
    """Starts the nodes, compares their answers with the facts, and continues the work of the stored holders."""
    facts = json.loads((folder / "facts.json").read_text())
    cluster = StoredCluster(program, folder)
    cluster.launcher = launcher
    with cluster:
        call = cluster.call
        lost = [line for read, fields, was in facts["reads"] for line in differences(was, call(read, **fields), read)]
        assert not lost, "\n".join(lost)
        for part, holder in facts["holders"].items():
            key, token, held = holder["request"]["key"], holder["token"], f"{part}/held"
            assert error_of(cluster, "keep_alive", key=key) is None, "the stored session must accept its key"
            assert call("acquire", **holder["request"])["token"] == token, "a repeated request must get the same reply"
            assert call("check", items=[{"sequencer": holder["sequencer"]}])["results"][0]["state"] == "current"
            assert error_of(cluster, "lock", key=holder["released"], lock="again") == "SESSION_CLOSED"
            call("release", key=key, number=1, token=token)
            assert cluster.lock(held)["held"] and cluster.lock(held)["token"] > token, "the waiter must get the lock"
            cluster.run("--context", folder / f"{part}-worker.json", "lock", f"{part}/new", "true")
            assert not any(cluster.accepted_by(json.loads((folder / f"{part}-revoked.json").read_text())["token"]))
            if has_recipes(holder):
                recipes.check_once(cluster, part)
                recipes.check_lease(cluster, part, holder["lease"])
                recipes.check_shards(cluster, part)
            if "jobs" in holder:
                stored_jobs.check(cluster, part, holder["jobs"])
        cluster.run("status", "--wait-ready")


def backup_items(path):
    """Returns the lines of a backup, without the values that depend on the other lines or on when it was taken."""
    first, *items, last = stored_backup.lines(path)
    first["backup"] |= dict.fromkeys(first["backup"].keys() & {"last_token", "last_command_at_us"})
    return [first, *items, {kind: dict.fromkeys(fields) for kind, fields in last.items()}]


def restorable_items(path):
    """Leaves out the history, and the principal whose previous access token is restored only until it expires."""
    items = [item for item in stored_backup.lines(path) if item.keys().isdisjoint({"backup", "incident", "ended_hold", "end"})]
    return [item for item in items if not item.get("principal", {}).get("name", "").endswith(stored_backup.RENEWED)]


def check_checkpoint(cluster, part):
    """Checks that the stored worker has access, and gets its checkpoint."""
    script = 'test "$(cat "$PALISADE_CHECKPOINT_FILE")" = "row 7"'
    cluster.run("--context", cluster.data / f"{part}-worker.json", "lock", f"{part}/held", "--checkpoint", "sh", "-c", script)


def check_whole_jobs(cluster, part, facts):
    """Checks that the restored jobs have their schedules, options, timelines and older keys."""
    expected = stored_jobs.restored_parts(facts["reads"], part)
    assert expected.keys() >= set(stored_jobs.timeline_locks(part))
    found = {lock: stored_jobs.job(cluster, lock) for lock in expected}
    assert not (lost := differences(expected, found)), "\n".join(lost)
    stored_jobs.check_older_keys(cluster, part, facts["holders"][part]["jobs"])
    stored_jobs.check_tick(cluster, f"{part}/jobs/late")


def check_backup(program, folder):
    """Checks that each stopped node has all items of the backup, and that a new cluster restores them."""
    items = backup_items(folder / "backup.jsonl")
    for node in NODES:
        again = folder / f"again-{node}.jsonl"
        subprocess.run([program, "backup", again, "--data-dir", folder / f"n{node + 1}"], check=True)
        assert not (lost := differences(items, backup_items(again))), "\n".join(lost)
        shutil.rmtree(folder / f"n{node + 1}")
    with StoredCluster(program, folder) as cluster:
        cluster.run("restore", folder / "backup.jsonl", "--yes")
        cluster.run("backup", folder / "restored.jsonl")
        restored = restorable_items(folder / "restored.jsonl")
        lost = [item for item in restorable_items(folder / "backup.jsonl") if all(differences(item, found) for found in restored)]
        assert not lost, f"the restore has lost or changed {lost}"
        facts = json.loads((folder / "facts.json").read_text())
        settings = next(was for read, _, was in facts["reads"] if read == "get_settings")
        # A new cluster starts with the newest cluster version.
        del settings["settings"]["cluster_version"]
        assert not (lost := differences(settings, cluster.call("get_settings"))), "\n".join(lost)
        for part in PARTS:
            check_checkpoint(cluster, part)
            jobs = facts["holders"][part].get("jobs", {})
            # This comes first, because the other checks run jobs.
            if stored_jobs.has_timelines(jobs):
                check_whole_jobs(cluster, part, facts)
            if has_recipes(facts["holders"][part]):
                recipes.check_once(cluster, part)
            if jobs:
                stored_jobs.check_scheduled_key(cluster, part, jobs)
