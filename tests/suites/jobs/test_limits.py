"""Tests that `palisade doctor` warns before a limit is reached."""

import contextlib
import re

import pytest
from cluster import Cluster, wait_until

KEY = "the key of the busy session".ljust(32, ".")


@pytest.fixture(scope="module")
def cluster():
    """Has 8 of everything."""
    with Cluster("--watches-max", "11", size=1) as cluster:
        acquire = [{"number": number + 1, "lock": f"held/{number}"} for number in range(8)]
        granted = cluster.call("batch", key=KEY, ttl_ms=600_000, acquire=acquire)["granted"]
        for number, grant in enumerate(granted):
            hold = {"number": grant["number"], "token": grant["token"], "lock": f"held/{grant['number'] - 1}"}
            cluster.call("set_checkpoint", key=KEY, checkpoint="x" * 1000, revision=1, **hold)
            cluster.call("batch", key=f"{KEY}{number}", ttl_ms=600_000, acquire=[{"number": 1, "lock": "held/0", "wait": True}])
            cluster.call("keep_alive", key=f"{KEY}{number}")
            cluster.call("add_principal", principal=f"p{number}", request_id=number + 1)
            cluster.call("set_delay_rule", prefix=f"ruled/{number}", rule={"max_ms": 60_000})
        cluster.call("keep_alive", key=KEY)
        yield cluster


@contextlib.contextmanager
def setting(cluster, name, value):
    before = cluster.call("get_settings")["settings"][name]
    cluster.call("set_settings", settings={name: value})
    try:
        yield
    finally:
        cluster.call("set_settings", settings={name: before})


def findings(shell):
    shell.run("palisade", "doctor")
    return re.findall(r".*\[limit_.*", shell.read("stdout"))


COUNTED = "sessions locks acquisitions_per_session waiters_per_lock outcomes_per_session principals delay_rules slot_memories"


@pytest.mark.parametrize("limit", [*COUNTED.split(), "checkpoint_bytes"])
def test_limit_of_the_cluster_warns(shell, cluster, limit):
    assert findings(shell) == []
    with setting(cluster, f"{limit}_max", 10_000 if "bytes" in limit else 10):
        (line,) = findings(shell)
    assert line.startswith("warn  [limit_near]") and f"admin settings {limit}_max=" in line


def test_share_of_a_principal_warns(shell, cluster):
    context = cluster.add_principal("worker", "acquire *")
    for number in range(12):
        cluster.run("--context", context, "lock", f"invoice/{number}", "--once", "a", "true")
    with setting(cluster, "slot_memories_max", 30):
        (line,) = findings(shell)
    assert "A principal has 12 checkpoints. Its limit is 15" in line


def test_advice_makes_room_for_a_job(shell, cluster):
    cluster.run("lock", "old", "--once", "a", "true")
    with setting(cluster, "slot_memories_max", 8 + cluster.call("list_jobs")["total"]):
        assert shell.run("palisade", "lock", "new", "--once", "a", "true") == 125
        assert cluster.call("list_jobs", search="new")["failed"] == 1
        delete = re.fullmatch(r"fail  \[limit_reached].* Delete each with (.*)\. Or .*", findings(shell)[0])[1]
        assert shell.run("sh", "-c", delete.replace("NAME", "old")) == 0
        assert shell.run("palisade", "lock", "new", "--once", "a", "true") == 0


def test_limit_of_a_node_warns(shell):
    for _ in range(4):
        shell.start("sh", "-c", "exec palisade watch a > /dev/null")
    (line,) = wait_until(lambda: findings(shell), "the watches are open", 20)
    assert "4 of the 5 watches" in line and "--watches-max" in line


def test_job_is_recorded_if_its_record_cannot_grow(shell, cluster):
    cluster.run("lock", "tight", "--once", "2027-01", "true")
    with setting(cluster, "checkpoint_bytes_max", 5000):
        runs = [cluster.run("lock", "tight", "--once", f"2027-0{month}", "echo", month) for month in "231234"]
    assert "".join(runs).split() == ["2", "3", "4"]
