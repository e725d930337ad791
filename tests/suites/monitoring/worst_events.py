"""Causes the alerts about damage and slow grants, after checking that routine work raises none of them."""

import contextlib
import secrets
import time
from concurrent.futures import ThreadPoolExecutor

import mishaps
from cluster import NODES, wait_until
from monitor import WAIT_SECONDS

ALERTS = ["PalisadeLateWriteAccepted", "PalisadeJobRanTwice", "PalisadePauseCostLock", "PalisadeGrantsSlow"]


def routine_work_raises_none(cluster, monitor):
    for name in ALERTS:
        monitor.wait_silent(name)
    began = time.time()
    with ThreadPoolExecutor() as pool:
        bench = pool.submit(cluster.run, "bench", "grant", "--tasks", "64", "--unique-names", "--duration", "6s")
        wait_until(lambda: cluster.call("list_locks", prefix="bench/")["locks"], "the benchmark runs")
        cluster.run("admin", "move-leader")
        bench.result()
    cluster.run("bench", "contend", "--tasks", "256")
    assert mishaps.drill(cluster, "fenced", is_rejected=True) == 0
    evaluated = f"min(timestamp(instance:palisade_holder_long_pauses:total)) > {time.time() + 3}"
    wait_until(lambda: monitor.query(evaluated), "the rules have run again")
    raised = monitor.query(f'ALERTS{{alertname=~"{"|".join(ALERTS)}"}}[{int(time.time() - began)}s]')
    assert raised == [], f"these alerts had no cause: {raised}"
    print("ok   a benchmark, a leader change and a passing drill raise no alert about damage")


def delay_grants(cluster):
    """Freezes both followers while the leader has acquire requests."""
    leader, key = cluster.leader(), secrets.token_hex(16)
    cluster.call("open_session", key=key, ttl_ms=60_000)
    batch = {"key": key, "acquire": [{"number": number, "lock": f"{key}/{number}"} for number in range(1, 100)]}
    with ThreadPoolExecutor() as pool, cluster.frozen(*(node for node in NODES if node != leader)):
        pool.submit(cluster.request, leader, "/v1/batch", batch)
        time.sleep(2)
    cluster.call("close_session", key=key)


def cause_all(cluster, monitor):
    routine_work_raises_none(cluster, monitor)
    with monitor.expect("PalisadeLateWriteAccepted", "page"):
        assert mishaps.drill(cluster, "unfenced", is_rejected=False) == 1
    with monitor.expect("PalisadeJobRanTwice"):
        mishaps.crash_run(cluster, "mail", "2027-01")
        cluster.run("lock", "mail", "--once", "2027-01", "true")
    with monitor.expect("PalisadePauseCostLock"):
        mishaps.pause_holder(cluster, "paused")
    with monitor.expect("PalisadeGrantsSlow") as has_arrived:
        deadline = time.monotonic() + WAIT_SECONDS
        while not has_arrived() and time.monotonic() < deadline:
            delay_grants(cluster)
            with contextlib.suppress(AssertionError):
                wait_until(has_arrived, "", 10)
