"""Plays the recorded calls of the releases, and shares one cluster between releases wherever that changes no step.

A release that has only appended steps plays exactly those of its predecessor first. So one run has the results for both.
"""

import functools
from dataclasses import dataclass, field

from cluster import Cluster
from releases import RELEASES, recorded
from replay import Player


@dataclass
class Playback:
    # The description of each step's result.
    results: list[set[str]] = field(default_factory=list)
    # The fields of the audit log after the last step of each release.
    audits: dict[str, set[str]] = field(default_factory=dict)


@functools.cache
def steps_of(release: str) -> list[dict]:
    return recorded(release, "calls.json")["steps"]


def continues(later: str, earlier: str) -> bool:
    """Returns whether the steps of `later` begin with all steps of `earlier`."""
    longer, shorter = ([step | {"result": None} for step in steps_of(release)] for release in (later, earlier))
    return longer[: len(shorter)] == shorter


def playback_of(release: str) -> Playback:
    return play(max((other for other in RELEASES if continues(other, release)), key=lambda other: len(steps_of(other))))


@functools.cache
def play(longest: str) -> Playback:
    sharing = {release: steps_of(release) for release in RELEASES if continues(longest, release)}
    playback = Playback()
    with Cluster("--audit") as cluster, Player(cluster) as player:
        for at, step in enumerate(steps_of(longest)):
            expected = {line for steps in sharing.values() if at < len(steps) for line in steps[at]["result"]}
            playback.results.append(try_step(player, step, expected))
            playback.audits |= {release: player.audit_fields() for release, steps in sharing.items() if len(steps) == at + 1}
    return playback


def try_step(player: Player, step: dict, expected: set[str]) -> set[str]:
    """Returns no result if a step needs a field that an earlier one has lost. The test then reports the earlier step."""
    try:
        return player.play(step, expected)
    except AssertionError as error:
        print(f"could not play {step['name']!r}: {error}")
        return set()
