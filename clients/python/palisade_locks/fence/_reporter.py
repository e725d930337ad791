"""Adds up rejections, and reports them to the cluster in the background."""

import asyncio
from collections import Counter
from dataclasses import dataclass, field

from .._client import AsyncClient, Client
from .._clock import monotonic
from .._engine import Engine, engine
from .._errors import PalisadeError
from .._held import Held
from .._http import Document
from .._log import log
from .._nodes import Link
from .._outcome import Outcome
from ._holds import nodes_of
from ._sequencer import Sequencer, claims_of

# The cluster accepts at most this many stale holders in one report.
STALE_HOLDERS_MAX = 256
REPORT_SECONDS = 1
# How long a fence without a `Reporter` waits for its report.
OWN_WAIT_SECONDS = 2
# That report continues in the background, because an election can take longer.
OWN_REPORT_SECONDS = 10


@dataclass
class Batch:
    """The rejections that the next report will contain."""

    engine: Engine
    stale: dict[tuple[object, ...], Document] = field(default_factory=dict)
    # The number of rejected writes of the stale holders that didn't fit into `stale`.
    unnamed: int = 0
    # The rejections for reasons other than a stale token, by reason.
    others: Counter[str] = field(default_factory=Counter)


class Reporter:
    """Reports the rejections of fences at most once a second, for `palisade who` and `palisade incidents`.

    `resource` names what the fences protect, for example "orders-db". These commands show it with each rejection.
    The client needs the access right `fence`; for stale tokens alone, `acquire` is enough. A failed report is logged and dropped.
    """

    def __init__(self, client: Client | AsyncClient, resource: str) -> None:
        self._nodes, self._resource = client._nodes, resource
        # Only the client's background event loop (_engine.py) uses the batch, so it needs no mutex.
        self._batch: Batch | None = None

    def _count_stale(self, held: Held | Sequencer, lowest_accepted: int) -> None:
        holder = _describe(held)

        def count() -> None:
            batch, key = self._open_batch(), tuple(holder.values())
            if key in batch.stale or len(batch.stale) < STALE_HOLDERS_MAX:
                earlier = batch.stale.get(key, {}).get("count", 0)
                batch.stale[key] = holder | {"lowest_accepted": lowest_accepted, "count": earlier + 1}
            else:
                batch.unnamed += 1

        engine().call(count)

    def _count_other(self, reason: str) -> None:
        engine().call(lambda: self._open_batch().others.update([reason]))

    def _open_batch(self) -> Batch:
        """Returns the current batch. Starts one and schedules its report if there is none, or only one from before a fork."""
        if not self._batch or self._batch.engine.is_inherited:
            self._batch = Batch(engine())
            engine().finish_before_exit(self._report(self._batch))
        return self._batch

    async def _report(self, batch: Batch) -> None:
        await asyncio.sleep(REPORT_SECONDS)
        self._batch = None
        others = [{"reason": reason, "count": count} for reason, count in batch.others.items()]
        report = {"resource": self._resource, "stale": list(batch.stale.values()), "unnamed": batch.unnamed, "others": others}
        try:
            await self._nodes.ask("report_rejections", report, is_idempotent=False)
        except PalisadeError as error:
            log.warning("could not report the rejected writes of %s: %s", self._resource, error)


def report_own_rejection(held: Held, resource: str, lowest_accepted: int) -> None:
    """Reports through the hold's client. It waits, because the program may end without its exit handlers."""
    if not (nodes := nodes_of(held)):
        return
    link = Link(nodes)
    stale = _describe(held) | {"lowest_accepted": lowest_accepted, "count": 1}
    report = {"resource": resource, "stale": [stale], "unnamed": 0, "others": []}
    done: Outcome[None] = Outcome()

    async def send() -> None:
        try:
            async with asyncio.timeout(OWN_REPORT_SECONDS):
                await link.ask("report_rejections", report, is_idempotent=False)
        except (PalisadeError, TimeoutError) as error:
            log.warning("could not report the rejected write of %s: %s", resource, str(error) or "no node answered in time")
        finally:
            done.succeed(None)

    engine().call(lambda: engine().finish_before_exit(send()))
    try:
        # An event loop must not wait. The engine finishes the report before the process exits.
        asyncio.get_running_loop()
    except RuntimeError:
        done.wait(monotonic() + OWN_WAIT_SECONDS)


def _describe(held: Held | Sequencer) -> Document:
    claims = claims_of(held.sequencer)
    holder: Document = {"lock": held.name, "slot": held.slot, "token": held.token, "client": held.client}
    return holder | {"session": claims.get("sid", 0), "number": claims.get("num", 0)}
