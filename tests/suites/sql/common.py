"""What the tests of all databases share. OLD is the token of an earlier holder, and NEW that of the next one."""

import re

from cluster import REPOSITORY
from releases import RELEASES, source

from palisade_locks.fence import Sequencer

ADAPTERS = REPOSITORY / "crates/fence/src/adapters"
CLUSTER, LOCK = "01" * 16, "orders/shard-7"
OLD, NEW = 1797491150100034, 1797491150100041
NOT_TOKENS = [float("nan"), float("inf"), 41.5, "1.7974911501001E+15", "12abc", "", None, True, 0, -1, 2**53]


def holder(token, lock=LOCK, slot=0):
    return Sequencer(lock, token, slot, False, "worker", "")


def hold(token, lock=LOCK, slot=0, cluster=CLUSTER):
    """Returns the value of `palisade.hold`, with which a connection to PostgreSQL carries a token."""
    return f"{cluster}:{slot}:{token}:{lock.encode().hex()}"


def released(name, release="54ec172"):
    """Returns an SQL file as a release had it."""
    return (source(release) / "crates/fence/src/adapters" / name).read_text()


def releases_with(name):
    return [release for release in RELEASES if (source(release) / "crates/fence/src/adapters" / name).exists()]


def blocks(page, language="sql"):
    text = (REPOSITORY / "docs/fence/adapters" / page).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
