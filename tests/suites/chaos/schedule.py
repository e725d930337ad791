"""Draws the faults of a run from its seed.

A schedule is a list of rounds. The faults of a round overlap, and the cluster must recover before the next round begins.
"""

import dataclasses
import random

from clients import LANGUAGES

# The names of functions in faults.py.
NODE_FAULTS = ["kill_node", "freeze_node", "slow_disk", "fill_disk", "replace_node", "cut_power"]
NETWORK_FAULTS = ["isolate_node", "cut_link", "stall_connections"]
CLIENT_FAULTS = ["freeze_holder", "kill_holder", "isolate_holder"]
BLACKOUT = "cut_all_power"


@dataclasses.dataclass(frozen=True)
class Fault:
    kind: str
    # The target among the nodes: 0 is the leader at the start of the round, and 1 and 2 are the followers.
    role: int
    # The target among the clients.
    language: str
    # Seconds from the start of the round.
    delay: float
    # The shortest duration. A fault lasts longer if it hasn't struck yet.
    seconds: float
    # The seed for the other choices of the fault.
    seed: int


def draw_fault(chance, kind, role=None):
    # Faults of the leader are the most dangerous ones.
    role = chance.choice([0, 0, 1, 2]) if role is None else role
    delay, seconds = chance.uniform(0, 0.6), chance.uniform(0, 0.3) if kind == BLACKOUT else chance.uniform(0.5, 3)
    return Fault(kind, role, chance.choice(LANGUAGES), round(delay, 2), round(seconds, 2), chance.randrange(10**6))


def draw(seed, cuts, setup):
    """Returns rounds with each kind of fault, and `cuts` power failures of all nodes. One of these is the last round."""
    chance = random.Random(seed)
    kinds = chance.sample(NODE_FAULTS, len(NODE_FAULTS))
    rounds = []
    for size in [2, 2, 1, 1]:
        # Two faults of one round get different nodes. Otherwise one could kill the process that the other one freezes.
        roles = chance.sample([0, 1, 2], 2) if size == 2 else [None]
        rounds.append([draw_fault(chance, kinds.pop(), role) for role in roles])
    rounds += [[draw_fault(chance, BLACKOUT)] for _ in range(cuts)]
    for others in NETWORK_FAULTS, CLIENT_FAULTS:
        for faults, kind in zip(chance.sample(rounds[:5], len(others)), others, strict=True):
            faults.append(draw_fault(chance, kind))
    # One fault outlasts the leases and the timeouts of connections. More of these would make a run too long.
    faults, place = chance.choice([(faults, place) for faults in rounds[:4] for place in range(len(faults))])
    faults[place] = dataclasses.replace(faults[place], seconds=round(chance.uniform(4, 8), 2))
    if setup.is_debug_build:
        # These overlap with other faults of the same node, so that elections and leases have to cope with them.
        for faults in chance.sample(rounds[:4], 2):
            faults.append(draw_fault(chance, "jump_clock", faults[0].role))
    last = rounds.pop()
    # No other node fails in this round, because the cluster must be able to replace the damaged one.
    rounds.append([draw_fault(chance, "corrupt_file")])
    if setup.previous:
        rounds += [[draw_fault(chance, "switch_release"), draw_fault(chance, kind)] for kind in CLIENT_FAULTS]
    chance.shuffle(rounds)
    return [*rounds, last]


def draw_control(seed):
    """Returns the rounds of the run without a fence. The frozen holder overwrites an update of the next holder."""
    chance = random.Random(seed)
    return [[draw_fault(chance, "freeze_holder"), draw_fault(chance, "kill_node")]]
