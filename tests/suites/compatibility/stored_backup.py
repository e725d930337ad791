"""Stores the rare lines and values of a backup, and compares backups field by field."""

import json
import uuid
from concurrent.futures import ThreadPoolExecutor

from cluster import wait_until

DAY_MS = 86_400_000
RENEWED = "-renewed"


def fill(cluster, part):
    """Stores removals, a client certificate, and an access token that overlaps with its successor."""
    call = cluster.call
    call("set_delay_rule", prefix=f"{part}/removed/", rule={"min_ms": 1000, "max_ms": 2000})
    call("set_delay_rule", prefix=f"{part}/removed/")
    call("add_principal", principal=f"spiffe://stored/{part}", rights=[f"observe {part}/*"], certificate=True)
    for name in (f"{part}-removed", part + RENEWED):
        call("add_principal", principal=name, rights=[f"observe {part}/*"])
    call("revoke_principal", principal=f"{part}-removed", remove=True)
    call("renew_principal", principal=part + RENEWED, overlap_ms=30 * DAY_MS)
    fill_pool(cluster, f"{part}/rare")


def fill_pool(cluster, pool):
    """Passes the second slot of a semaphore through a checkpoint, two releases and a break to a holder that keeps it."""

    def acquire(client):
        key = uuid.uuid4().hex
        cluster.call("open_session", key=key, ttl_ms=DAY_MS, client=client)
        grant = cluster.call("acquire", key=key, number=1, locks=[{"lock": pool, "capacity": 2}], wait=True, metadata=client)
        return {"key": key, "number": 1, "token": grant["token"]}

    acquire("first-slot")
    held = acquire("saves")
    cluster.call("set_checkpoint", **held, lock=pool, slot=1, checkpoint="slot 1", revision=1)
    with ThreadPoolExecutor() as threads:
        for client in ("waits", "is-broken", "stays"):
            waiting = threads.submit(acquire, client)
            wait_until(lambda: cluster.lock(pool)["queue"], "a request waits")
            if client == "stays":
                cluster.call("break_lock", lock=pool, slot=1, token=held["token"], lock_delay_ms=0)
            else:
                cluster.call("release", **held)
            held = waiting.result()


def drop_overlaps(principals):
    """Removes what changes when the previous access token expires. The backup of a stopped node still shows it."""
    for principal in principals["principals"]:
        if principal["name"].endswith(RENEWED):
            del principal["key_ids"], principal["overlap_until_us"]


def lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def values(document, path=""):
    """Yields the path and the value of each field, including those that are null."""
    if isinstance(document, dict):
        for name, inner in document.items():
            yield from values(inner, f"{path}.{name}")
    elif isinstance(document, list) and document:
        for inner in document:
            yield from values(inner, f"{path}[]")
    else:
        yield path, document
