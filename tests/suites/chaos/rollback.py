"""Restores the disks of real nodes from older images, and checks that no token, session ID or access token is issued twice.

A rollback erases committed entries, which the checker of the other runs would rightly refuse. So this is a run of its own.
"""

import secrets
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

import fake_clock
from cluster import NODES, wait_until
from nodes import Nodes, Setup, unmount

HOUR = 3600


class Issued:
    """Makes the cluster issue numbers, and checks that each is higher than all earlier ones and not far ahead of the true time."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes, self.highest = nodes, 0
        self.access_tokens: list[str] = []

    def more(self) -> dict[str, Any]:
        """Returns a grant, which has been released."""
        key, name = secrets.token_hex(16), secrets.token_hex(4)
        grant: dict[str, Any] = self._nodes.call("lock", key=key, lock=name) | {"lock": name}
        session = self._nodes.lock(name)["slots"][0]["held"]["holders"][0]["session"]
        self._nodes.call("unlock", key=key)
        assert self.highest < session < grant["token"], f"session {session} and token {grant['token']} follow {self.highest}"
        assert grant["token"] < (time.time() + 24 * HOUR) * 1e6, f"the token {grant['token']} is more than a day ahead"
        self.highest = grant["token"]
        token = self._nodes.call("renew_principal", principal="team", request_id=secrets.randbits(50) + 1)["access_token"]
        assert token not in self.access_tokens, "an access token was issued twice"
        self.access_tokens.append(token)
        return grant


def copy(source: Path, target: Path) -> None:
    subprocess.run(["cp", "--sparse=always", source, target], check=True)


def roll_back(nodes: Nodes, issued: Issued, count: int) -> None:
    leader = nodes.leader()
    one, other = (node for node in NODES if node != leader)
    restored = [one, other, leader][:count]
    with nodes.frozen(*restored):
        for node in restored:
            copy(nodes.disks[node].image, nodes.folder / f"image-{node}")
    # One restored disk is enough if the other follower is behind, and the leader is lost.
    if count == 1:
        nodes.kill(other)
    lost = [issued.more() for _ in range(5)][-1]
    lost_access_token = issued.access_tokens[-1]
    for node in [one, leader] if count == 1 else NODES:
        nodes.kill(node)
    for node in restored:
        unmount(nodes.disks[node])
        copy(nodes.folder / f"image-{node}", nodes.disks[node].image)
        nodes.disks[node].__enter__()
    # A node whose log is ahead of the restored ones must start empty, as the manual says.
    if count < len(NODES):
        shutil.rmtree(nodes.data_of(leader))
    for node in NODES:
        nodes.start(node)
    for _ in range(5):
        issued.more()
        assert nodes.call("check_sequencer", sequencer=lost["sequencer"], lock=lost["lock"])["result"]["state"] != "current"
    wait_until(nodes.find_healthy, "the cluster is healthy")
    assert not any(nodes.accepted_by(lost_access_token)), "an access token that the rollback erased is valid"


def jump_without_election(nodes: Nodes, issued: Issued) -> None:
    """To the nodes, resuming from a memory snapshot looks like a step of all clocks."""
    for node in NODES:
        fake_clock.set_offset(nodes.clock_of(node), HOUR)
    issued.more()
    assert issued.highest > (time.time() + HOUR / 2) * 1e6, "the tokens haven't followed the clocks"


def play(folder: Path, setup: Setup) -> str:
    with Nodes(folder, setup) as nodes:
        nodes.run("access", "add", "team", "acquire *")
        issued = Issued(nodes)
        for count in 3, 2, 1:
            roll_back(nodes, issued, count)
        if setup.is_debug_build:
            jump_without_election(nodes, issued)
        nodes.check_running()
    nodes.check_logs()
    return f"{len(issued.access_tokens)} tokens, session IDs and access tokens each, none of them twice"
