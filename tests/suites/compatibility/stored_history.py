"""Stores the parts of the history that only a full one has: older holds, gaps, and the next holders of incidents."""

import uuid

BUSY, QUIET, CRASHING = LOCKS = ["history/busy", "history/quiet", "history/crashing"]
SMALL = {"history_expired_max": 2, "history_others_max": 3}


def acquire(cluster, lock, client):
    key = uuid.uuid4().hex
    return key, cluster.call("lock", key=key, lock=lock, client=client, ttl_ms=60_000)["token"]


def fill(cluster):
    """Overflows a small history, and then restores its size. Call this first, because it pushes out other holds."""
    settings = cluster.call("get_settings")["settings"]
    cluster.call("set_settings", settings=SMALL)
    for number in range(5):
        key, token = acquire(cluster, CRASHING, f"crashes-{number}")
        cluster.call("break_lock", lock=CRASHING, token=token, lock_delay_ms=0)
        cluster.call("close_session", key=key)
    for lock in [CRASHING, QUIET, *[BUSY] * 6]:
        cluster.call("unlock", key=acquire(cluster, lock, "releases")[0])
    cluster.call("set_settings", settings={name: settings[name] for name in SMALL})
    busy, quiet, crashing = (cluster.call("get_history", lock=lock) for lock in LOCKS)
    assert quiet["holds"] and busy["others_known_after"] and crashing["lost_known_after"], (busy, quiet, crashing)
