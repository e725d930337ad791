"""Checks which shards move when members join, leave and fail."""

import collections
import json
import re
import signal
import subprocess
import sys
import time
import urllib.request
import uuid

import databases
import pytest
from cluster import PROGRAM, REPOSITORY, wait_until
from members import KINDS


def moved(before, after):
    return {slot for slot in before if before[slot] != after[slot]}


def shards_of(name, owners):
    return {slot for slot, (client, _) in owners.items() if client == name}


def incidents(group):
    return [each["lost"] for each in group.cluster.call("list_incidents", prefix=f"{group.name}/shards")["incidents"]]


def test_only_the_necessary_shards_move(new_group):
    group = new_group(64)
    names = [group.start(kind) for kind in KINDS * 2]
    group.wait_for_seats()
    before = group.settle()
    assert set(collections.Counter(client for client, _ in before.values()).values()) == {8}

    ninth = group.start("python")
    after = group.settle()
    assert moved(before, after) == shards_of(ninth, after) and len(moved(before, after)) == 7
    assert re.search(
        rf"^member {ninth}: 7 shards \(", group.cluster.run("--context", group.context, "who", group.name), re.MULTILINE
    )

    for leaving in names[:4]:
        before = after
        assert group.end(leaving) == 0
        after = group.settle()
        assert moved(before, after) == shards_of(leaving, before)
    with group.cluster.killed(group.cluster.leader()):
        group.cluster.leader()
        time.sleep(2)
    assert group.owners() == after and not incidents(group) and group.store.rejected == 0

    group.end(ninth, signal.SIGKILL)
    assert moved(after, group.settle()) == shards_of(ninth, after)


def test_frozen_members_are_rejected_and_join_again(new_group):
    group = new_group(10, ttl=5)
    frozen, awake = [group.start(kind) for kind in KINDS], group.start("go")
    group.settle()
    with group.frozen(frozen[0]), group.frozen(frozen[1]), group.frozen(frozen[2]), group.frozen(frozen[3]):
        group.settle([awake])
    group.settle()
    assert group.store.stale_writes("fenced") == 0 < group.store.stale_writes("unfenced")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.undisturbed
def test_broken_shard_or_seat_is_taken_again(new_group, kind):
    group = new_group(3, ttl=5)
    group.start(kind)
    before = group.settle()
    group.cluster.call("break_lock", lock=f"{group.name}/shards", slot=1, token=before[1][1], lock_delay_ms=0)
    after = group.settle()
    assert moved(before, after) == {1}
    seat = group.cluster.lock(f"{group.name}/members")["token"]
    group.cluster.call("break_lock", lock=f"{group.name}/members", token=seat, lock_delay_ms=0)
    wait_until(lambda: group.cluster.lock(f"{group.name}/members")["token"] > seat, "the member joins again")
    group.settle()


@pytest.mark.undisturbed
def test_member_with_another_count_fails_and_moves_nothing(new_group):
    group = new_group(4)
    group.start("go")
    before = group.settle()
    for name in [group.start(kind, count=1) for kind in KINDS]:
        assert group.members.pop(name).wait(60) != 0
        assert "has 4 shards, but this member expects 1" in group.log(name)
    assert group.owners() == before and len(group.cluster.lock(f"{group.name}/members")["slots"]) == 1


@pytest.mark.parametrize("kind", ["python", "go"])
@pytest.mark.undisturbed
def test_member_whose_work_hangs_loses_its_shards_with_a_lock_delay(new_group, kind):
    group = new_group(2, ttl=5)
    hanging = group.start(kind, "hang")
    group.settle()
    group.settle([group.start("command")])
    assert {(each["client"], each["ended"]) for each in incidents(group)} == {(hanging, "expired")}
    wait_until(lambda: group.store.rejected, "the store rejects the work that hangs")
    group.end(hanging)


@pytest.mark.undisturbed
def test_command_that_ignores_sigterm_is_killed_before_its_shard_moves(new_group):
    group = new_group(2)
    group.start("command", "hang")
    group.settle()
    group.start("go")
    group.settle()
    assert not incidents(group) and group.store.rejected == 0


@pytest.mark.undisturbed
def test_work_that_ends_early_is_started_again_after_a_pause(new_group):
    groups = [new_group(1) for _ in KINDS]
    for group, kind in zip(groups, KINDS, strict=True):
        group.start(kind, "return")
    for group in groups:
        wait_until(lambda group=group: group.store.writes() >= 3, "the work has run three times")
        second, first = group.cluster.call("get_history", lock=f"{group.name}/shards")["holds"][:2]
        # The pause begins when the work ends. On a busy machine, the release can arrive much later.
        assert first["ended"] == "released" and second["granted_at_us"] - first["granted_at_us"] > 950_000


@pytest.mark.undisturbed
def test_idle_member_needs_few_requests_and_no_log_entries(new_group):
    group = new_group(200)
    group.start("asyncio")
    group.settle()

    def count():
        pages = [urllib.request.urlopen(f"http://{node}/metrics").read().decode() for node in group.cluster.metrics]
        # The node that gets a poll counts it, and the leader counts a read.
        requests = re.findall(r'^palisade_requests_total{op="(?:poll|batch|get_lock)"} (\d+)', "".join(pages), re.MULTILINE)
        return sum(map(int, requests)), group.cluster.lock("any")["index"], time.monotonic()

    wait_until(lambda: len(group.cluster.call("list_locks")["locks"]) == 2, "the members of other tests have expired")
    before = count()
    time.sleep(8)
    requests, entries, seconds = (new - old for new, old in zip(count(), before, strict=True))
    # The leader writes an entry of its own each minute.
    assert 0 < requests <= 3 * seconds and entries <= 1


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (["mine", "--count", "0", "true"], 125, "between 1 and 10000"),
        (["mine", "--count", "2", "--progress-timeout", "0s", "true"], 125, "between 1s and 30d"),
        (["", "--count", "2", "true"], 125, "the name of the group is empty"),
        (["other", "--count", "2", "true"], 125, "other/members"),
        (["mine", "--count", "2", "/no/such/program"], 127, "could not run"),
    ],
)
def test_command_fails_clearly(cluster, arguments, code, message):
    context = cluster.add_principal(f"user-{uuid.uuid4()}", "acquire mine/*")
    result = subprocess.run([PROGRAM, "--context", context, "shards", *arguments], capture_output=True, text=True, timeout=60)
    assert result.returncode == code and message in result.stderr, result
    assert not json.loads(cluster.run("locks", "mine/", "-o", "json"))["locks"]


def test_example_shows_a_rejected_write(cluster):
    with databases.postgres() as folder:
        environment = cluster.environment | {"DATABASE_URL": f"postgresql:///postgres?host={folder}&user=postgres"}
        command = [sys.executable, REPOSITORY / "examples/shards.py"]
        result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=180)
    assert result.returncode == 0 and "a: the database rejected" in result.stdout and "0 stale rows" in result.stdout, result
