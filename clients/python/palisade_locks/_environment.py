"""Reads the hold that `palisade lock` or `palisade shards` passes to its command."""

import base64
import functools
import json
import math
import os
import time
from pathlib import Path
from typing import Any

from . import _context
from ._errors import LockLost, PalisadeError
from ._held import STOP_ADVICE, Held, HoldState, Shard
from ._nodes import Nodes
from ._threads import Work, start_thread

# How often a hold with listeners looks for its file.
WATCH_SECONDS = 0.1
# These nodes get only reports, so the TTL only sets their timeouts.
TTL_SECONDS = 10.0
# With these values of PALISADE_PREVIOUS_ENDED, the previous holder has ended its hold itself.
RELEASES = ("released", "closed", "cancelled")


class EnvironmentHeld(Held):
    """A hold that the parent process renews. It stays valid after a fork, and `remaining` is infinite until it is lost."""

    def __init__(self, grant: dict[str, Any], file: str | None) -> None:
        self.name = str(grant["lock"])
        self.token = int(grant["token"])
        self.slot = int(grant["slot"])
        sequencer = str(grant["sequencer"])
        claims = json.loads(base64.urlsafe_b64decode(sequencer.split(".")[1] + "==")) if sequencer else {}
        self.shared = claims.get("mode", "x") != "x"
        self.client = claims.get("client", "")
        self._file = file
        self._state = HoldState(self.name, sequencer)
        self._claims = {}
        self._is_after_release = os.environ.get("PALISADE_PREVIOUS_ENDED") in RELEASES
        self._nodes = Nodes(_context.find(None, None), TTL_SECONDS)

    @property
    def _is_inherited(self) -> bool:
        return False

    def _latest_sequencer(self) -> str:
        """After a rotation of the cluster key, the file has the same claims with a new signature. It may be of another lock."""
        first = self._state.sequencers[self.name]
        if not self._file or not first:
            return first
        try:
            latest = Path(self._file).read_text().strip()
        except (OSError, ValueError):
            return first
        return latest if latest.split(".")[1:2] == first.split(".")[1:2] else first

    @property
    def remaining(self) -> float:
        if self._file and not os.path.exists(self._file):
            self._lose(LockLost("LOCK_LOST", f"the command that runs this program no longer holds {self.name}", STOP_ADVICE))
        return 0.0 if self._loss else math.inf

    def check(self) -> None:
        if not self.remaining:
            self._raise_loss()

    def _when_lost(self, listener: Work) -> None:
        with self._state.mutex:
            if not self.remaining:
                listener()
                return
            if not self._state.listeners:
                start_thread(self._watch, f"watch {self.name}")
            self._state.listeners.append(listener)

    def _watch(self) -> None:
        while self.remaining:
            time.sleep(WATCH_SECONDS)


class EnvironmentShard(EnvironmentHeld, Shard):
    """The shard of a worker under `palisade shards`."""


def read_hold(name: str | None) -> Held:
    if "PALISADE_LOCK" not in os.environ or "PALISADE_TOKEN" not in os.environ:
        advice = "Run this program under `palisade lock` or `palisade shards`."
        raise PalisadeError("BAD_ARGUMENT", "PALISADE_LOCK and PALISADE_TOKEN are not set", advice)
    try:
        grant = _grant(name)
        is_shard = "PALISADE_SHARD_COUNT" in os.environ and grant["lock"].endswith("/shards")
        return _hold(json.dumps(grant), os.environ.get("PALISADE_SEQUENCER_FILE"), is_shard=is_shard)
    except (ValueError, LookupError, TypeError, AttributeError):
        advice = "Leave them as `palisade lock` has set them."
        raise PalisadeError("BAD_ARGUMENT", "the PALISADE_* variables describe no valid hold", advice) from None


@functools.cache
def _hold(grant: str, file: str | None, *, is_shard: bool) -> Held:
    """Returns the same object each time, so that all parts of a program see a rejection."""
    return (EnvironmentShard if is_shard else EnvironmentHeld)(json.loads(grant), file)


def _grant(name: str | None) -> dict[str, Any]:
    own = {field: os.environ.get(f"PALISADE_{field.upper()}", "") for field in ("lock", "token", "slot", "sequencer")}
    own["slot"] = own["slot"] or "0"
    if name in (None, own["lock"]):
        return own
    for grant in [own, *json.loads(os.environ.get("PALISADE_HELD") or "[]")]:
        if grant["lock"] in (name, f"{name}/shards"):
            return dict(grant)
    raise PalisadeError("BAD_ARGUMENT", f"this program does not run under the lock {name}", "Add it to `palisade lock`.")
