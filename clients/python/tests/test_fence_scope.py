"""Checks which holds a fence accepts, and the holds that come from the environment."""

import json
import threading

import pytest
from support import HANG_SECONDS

from palisade_locks import Held, LockLost, PalisadeError
from palisade_locks.fence import Fence, FenceError


def test_group_accepts_its_shards_but_no_lock_of_that_name(client, name):
    stop = threading.Event()
    barrier = threading.Barrier(2, action=stop.set)
    slots = []

    def work(shard):
        try:
            with Fence(name).step(shard):
                slots.append(shard.slot)
        finally:
            barrier.wait(HANG_SECONDS)

    client.own_shards(name, 2, work, stop=stop)
    assert sorted(slots) == [0, 1]
    with client.lock(f"{name}x/shards") as held, pytest.raises(FenceError, match="WRONG_LOCK"), Fence(f"{name}x").step(held):
        pass


def test_semaphore_needs_the_capacity_of_the_fence(client, name):
    with client.lock(name, capacity=2), client.lock(name, capacity=2) as second, Fence(name, capacity=2).step(second):
        with pytest.raises(FenceError, match="WRONG_SLOT"), Fence(name).step(second):
            pass


def test_hold_of_the_environment_is_lost_with_its_file(cluster, client, monkeypatch, tmp_path):
    file = tmp_path / "sequencer"
    file.touch()
    others = [{"lock": "b", "slot": 1, "token": 8, "sequencer": ""}]
    for variable, value in {"LOCK": "a", "TOKEN": "7", "SEQUENCER_FILE": str(file), "HELD": json.dumps(others)}.items():
        monkeypatch.setenv(f"PALISADE_{variable}", value)
    held = Held.from_environment()
    assert (held.name, held.token, Held.from_environment("b").slot) == ("a", 7, 1)
    assert Fence("a")._cluster_of(held) == client.cluster_id()
    is_lost = threading.Event()
    held.on_lost(is_lost.set)
    held.check()
    file.unlink()
    assert is_lost.wait(HANG_SECONDS)
    with pytest.raises(LockLost):
        held.check()


def test_missing_or_bad_variables_are_a_clear_error(monkeypatch):
    monkeypatch.delenv("PALISADE_LOCK", raising=False)
    with pytest.raises(PalisadeError, match="under `palisade lock`"):
        Held.from_environment()
    monkeypatch.setenv("PALISADE_LOCK", "a")
    monkeypatch.setenv("PALISADE_TOKEN", "many")
    with pytest.raises(PalisadeError, match="no valid hold"):
        Held.from_environment()


def test_hold_of_the_environment_takes_a_new_sequencer_from_its_file(cluster, monkeypatch, tmp_path):
    file = tmp_path / "sequencer"
    for variable, value in {"LOCK": "a", "TOKEN": "7", "SEQUENCER": "old.e30.old", "SEQUENCER_FILE": str(file)}.items():
        monkeypatch.setenv(f"PALISADE_{variable}", value)
    file.write_text("new.other.new\n")
    held = Held.from_environment()
    assert held.sequencer == "old.e30.old"
    file.write_text("new.e30.new\n")
    assert held.sequencer == "new.e30.new"
