"""Checks that dead members, failing members and bad shards cost the others nothing. Each test runs its groups side by side."""

import signal
import time

import pytest
from cluster import wait_until

pytestmark = pytest.mark.undisturbed
LANGUAGES = ["command", "python", "go"]


def test_member_in_a_restart_loop_takes_nothing_from_a_healthy_one(new_group):
    groups = [new_group(12, ttl=5, lock_delay=2) for _ in LANGUAGES]
    healthy = [group.start(kind) for group, kind in zip(groups, LANGUAGES, strict=True)]
    sick = [group.start(kind) for group, kind in zip(groups, LANGUAGES, strict=True)]
    kept = [
        {slot: owner for slot, owner in group.settle().items() if owner[0] == name}
        for group, name in zip(groups, healthy, strict=True)
    ]

    def has_taken_over():
        for index, group in enumerate(groups):
            group.end(sick[index], signal.SIGKILL)
            sick[index] = group.start(LANGUAGES[index])
        time.sleep(1)
        owners = [{client for client, _ in group.owners().values()} for group in groups]
        return owners == [{name} for name in healthy] and all(len(group.owners()) == 12 for group in groups)

    wait_until(has_taken_over, "the healthy members have all shards, although the others keep restarting")
    for group, before in zip(groups, kept, strict=True):
        assert before.items() <= group.settle().items()


def test_member_that_gets_no_work_done_leaves_and_returns_to_an_empty_group(new_group):
    cases = [(kind, "return", 4) for kind in [*LANGUAGES, "asyncio"]] + [("command", "stall", 4), ("go", "return", 1)]
    groups = [new_group(count) for _, _, count in cases]
    broken = [group.start(kind, behavior) for group, (kind, behavior, _) in zip(groups, cases, strict=True)]
    for group in groups:
        group.wait_for_seats()
    healthy = [group.start("go") for group in groups]
    for group, name in zip(groups, healthy, strict=True):
        group.settle([name])
        assert group.seated() == [name]
        group.end(name)
    for group, name in zip(groups, broken, strict=True):
        wait_until(lambda group=group, name=name: group.seated() == [name], "the broken member is back", 20)


def test_poisoned_shard_harms_no_other_shard_and_no_member(new_group):
    groups = [new_group(6, poisoned=3) for _ in LANGUAGES]
    for group, kind in zip(groups, LANGUAGES, strict=True):
        group.start(kind)
        group.start(kind)

    def attempts(group):
        return sum(hold["slot"] == 3 for hold in group.history())

    for group in groups:
        wait_until(lambda group=group: attempts(group) >= 7, "the bad shard has failed often")
        assert len(group.settle()) == 5
        assert sorted(group.seated()) == sorted(group.members)
        seats = group.cluster.call("get_history", lock=f"{group.name}/members")["holds"]
        assert not seats, "a member has left meanwhile"


def test_members_do_not_take_turns_on_a_poisoned_shard_while_a_good_one_is_free(new_group):
    # A request gets the lowest free shard.
    groups = [new_group(6, poisoned=0) for _ in LANGUAGES]
    for group, kind in zip(groups, LANGUAGES, strict=True):
        for _ in range(3):
            group.start(kind)
    for group in groups:
        group.wait_for_seats()
        owners = [client for client, _ in group.settle().values()]
        group.end(max(owners, key=owners.count))
    for group in groups:
        group.settle()
        left_at = group.cluster.call("get_history", lock=f"{group.name}/members")["holds"][0]["ended_at_us"]
        owned_at = max(hold["granted_at_us"] for hold in group.current_holds() if hold["slot"] != 0)
        attempts = [hold for hold in group.history() if hold["slot"] == 0 and left_at < hold["granted_at_us"] < owned_at]
        assert len(attempts) <= 4, group.members


def test_members_of_the_last_release_share_evenly_with_new_ones(new_group):
    orders = [["old-python", "old-go", *LANGUAGES], [*LANGUAGES, "old-go", "old-python"]]
    groups = [new_group(20) for _ in orders]
    for kinds in zip(*orders, strict=True):
        for group, kind in zip(groups, kinds, strict=True):
            group.start(kind)
            group.wait_for_seats()
    for group in groups:
        group.settle()
        assert group.end(next(iter(group.members))) == 0
    for group in groups:
        group.settle()
        assert group.store.rejected == 0
