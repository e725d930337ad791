"""What the tests of all databases share. OLD is the token of an earlier holder, and NEW that of the next one."""

import re
import subprocess

from cluster import REPOSITORY

from palisade_locks.fence import Sequencer

ADAPTERS = REPOSITORY / "crates/fence/src/adapters"
CLUSTER, LOCK = "01" * 16, "orders/shard-7"
OLD, NEW = 1797491150100034, 1797491150100041
NOT_TOKENS = [float("nan"), float("inf"), 41.5, "1.7974911501001E+15", "12abc", "", None, True, 0, -1, 2**53]


def holder(token, lock=LOCK, slot=0):
    return Sequencer(lock, token, slot, False, "worker", "")


def released(name):
    """Returns the SQL file as the release 54ec172 had it."""
    command = ["git", "-C", REPOSITORY, "show", f"54ec172:crates/fence/src/adapters/{name}"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def blocks(page, language="sql"):
    text = (REPOSITORY / "docs/fence/adapters" / page).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
