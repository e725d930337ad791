"""Causes each alert on a real cluster, and checks that it arrives at a webhook. Start it with tests/suites/monitoring/run.

This file uses `sleep` only to make a fault last for some time, and never to wait for a result.
"""

import contextlib
import secrets
import signal
import sqlite3
import subprocess
import sys
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from subprocess import PIPE

import files
import waits
import worst_events
from cluster import NODES, PROGRAM, CallFailed, Cluster, wait_until
from monitor import WAIT_SECONDS, Monitor, running

LONG_TTL_MS = 3_600_000


def repeat(fault, until):
    """Calls `fault` until `until` returns true. Once may not be enough: an election at the wrong moment can hide the fault."""

    def attempt():
        fault()
        return until()

    wait_until(attempt, f"{fault.__name__} has an effect", WAIT_SECONDS)


def soon(condition):
    """Returns whether the condition becomes true within 10 s."""
    with contextlib.suppress(AssertionError):
        return wait_until(condition, "", 10)
    return False


@contextlib.contextmanager
def frozen(process):
    process.send_signal(signal.SIGSTOP)
    yield
    process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def held(cluster, lock, ttl_ms=LONG_TTL_MS):
    key = secrets.token_hex(16)
    yield key, cluster.call("lock", key=key, lock=lock, ttl_ms=ttl_ms, lock_delay_ms=0, wait=True)["token"]
    cluster.call("unlock", key=key)


def normal_work_raises_nothing(cluster, monitor):
    # A session without locks expires here, which must raise no alert. If the machine stalls, a retry of the call can fail
    # because the session has already expired.
    with held(cluster, "orders"), contextlib.suppress(CallFailed):
        cluster.call("open_session", key=secrets.token_hex(16), ttl_ms=2000)
    wait_until(lambda: not cluster.call("list_sessions")["sessions"], "the session without locks expires")
    scraped = f"min(timestamp(instance:palisade_holder_long_pauses:total)) > {time.time() + 2}"
    wait_until(lambda: monitor.query(scraped), "the rules have run again")
    monitor.assert_never_raised("PalisadeHolder.*", "PalisadeWritesRejected", "PalisadeStaleHolderContinues")


def frozen_holder_expires_and_writes(cluster, monitor):
    """Freezes holder.py, whose client name is `careless`, until it loses its lock. Then makes it write with its old token."""
    path = cluster.folder / "orders.db"
    database = sqlite3.connect(path, isolation_level=None)
    database.execute("CREATE TABLE orders AS SELECT 0 AS token")
    script = Path(__file__).with_name("holder.py")

    def write(expected="rejected"):
        # The holder tries one write for each line of input, and prints the result.
        print(file=holder.stdin, flush=True)
        assert holder.stdout.readline().strip() == expected

    def expire():
        nonlocal holder
        holder = holders.enter_context(running(sys.executable, script, path, env=cluster.environment, stdin=PIPE, stdout=PIPE))
        write("written")
        with frozen(holder), held(cluster, "orders") as (_, token):
            database.execute("UPDATE orders SET token = ?", (token,))

    with contextlib.ExitStack() as holders:
        holder = None
        with monitor.expect("PalisadeHolderExpired") as has_arrived:
            repeat(expire, until=lambda: soon(has_arrived))
        monitor.assert_never_raised("PalisadeWritesRejected")
        with monitor.expect("PalisadeWritesRejected") as has_arrived:
            repeat(write, until=lambda: soon(has_arrived))
        monitor.assert_never_raised("PalisadeStaleHolderContinues")
        with monitor.expect("PalisadeStaleHolderContinues", "page") as has_arrived:
            repeat(write, until=has_arrived)
    assert "careless" in cluster.run("incidents", "--since", "1h"), "`palisade incidents` doesn't name the holder"


def resource_checks_a_stale_holder(cluster, monitor):
    sequencer = cluster.run("lock", "-q", "checked", "--", "printenv", "PALISADE_SEQUENCER").strip()
    by_hand = subprocess.run([PROGRAM, "check", sequencer], env=cluster.environment, capture_output=True, text=True)
    assert by_hand.stdout.startswith("ENDED"), by_hand
    scraped = f"min(timestamp(instance:palisade_holder_long_pauses:total)) > {time.time() + 4}"
    wait_until(lambda: monitor.query(scraped), "the rules have run again")
    monitor.assert_never_raised("PalisadeStaleSequencersChecked")
    with monitor.expect("PalisadeStaleSequencersChecked"):
        for _ in range(20):
            cluster.call("check_sequencer", sequencer=sequencer, lock="checked")
    monitor.assert_never_raised("PalisadeWritesRejected")


def holders_pause(cluster, monitor):
    """Pauses holders for 4 s. Their TTLs are 8 s and 6 s, and a pause of more than a quarter of the TTL raises the alert."""
    def pause():
        command = [PROGRAM, "lock", "-q", "report", "--ttl", "8s", "--lock-delay", "0s", "--", "sh", "-c", "echo; cat"]
        with running(*command, env=cluster.environment, stdin=PIPE, stdout=PIPE) as holder:
            holder.stdout.readline()
            with frozen(holder):
                time.sleep(4)
            soon(has_arrived)
            holder.communicate(timeout=60)

    def renew_late():
        with contextlib.suppress(CallFailed), held(cluster, "report", ttl_ms=6000) as (key, _):
            time.sleep(4)
            cluster.call("renew", key=key)

    with monitor.expect("PalisadeHolderPausesNearTTL") as has_arrived:
        repeat(pause, until=has_arrived)
    pauses = "sum(max_over_time(instance:palisade_holder_long_pauses:total[1h]))"
    before = monitor.query(pauses)[0]["value"][1]
    repeat(renew_late, until=lambda: soon(lambda: monitor.query(f"{pauses} > {before}")))
    print("ok   a late keepalive over HTTP counts as a pause")


def clients_make_mistakes(cluster, monitor):
    def deadlock():
        key = secrets.token_hex(16)
        cluster.call("open_session", key=key, ttl_ms=LONG_TTL_MS)
        with contextlib.suppress(CallFailed):
            # The task requests a lock that it already holds, so it would wait for itself.
            for number in [1, 2]:
                cluster.call("acquire", key=key, number=number, task="main", locks=[{"lock": "accounts"}], wait_ms=1000)
        cluster.call("close_session", key=key)

    def report_wrong_lock():
        cluster.call("report_rejections", resource="orders-db", others=[{"reason": "wrong_lock", "count": 1}])

    for name, fault in [("PalisadeDeadlocks", deadlock), ("PalisadeInvalidSequencers", report_wrong_lock)]:
        monitor.assert_never_raised(name)
        with monitor.expect(name) as has_arrived:
            repeat(fault, until=lambda: soon(has_arrived))


def shards_have_no_owner(cluster, monitor):
    """A member takes its seat in a group of 4 shards, then only one shard, and then it is lost."""

    def wait_for_count(count):
        query = f"min(palisade_shards_without_owner) == {count} and max(palisade_shards_without_owner) == {count}"
        wait_until(lambda: monitor.query(query), f"{count} shards have no owner")

    def take(part, **fields):
        key = secrets.token_hex(16)
        return key, cluster.call("lock", key=key, lock=f"events/{part}", ttl_ms=LONG_TTL_MS, **fields)["token"]

    monitor.assert_never_raised("PalisadeShardsWithoutOwner")
    with monitor.expect("PalisadeShardsWithoutOwner"):
        seat, _ = take("members", capacity=1000, metadata="4")
        wait_for_count(4)
        _, token = take("shards", capacity=4)
        wait_for_count(3)
    cluster.call("unlock", key=seat)
    wait_for_count(0)
    cluster.call("break_lock", lock="events/shards", token=token, lock_delay_ms=0)
    wait_for_count(1)


def job_is_overdue(cluster, monitor):
    """Tests the rule on the page, which only the job with an access token can see."""

    def has_fired():
        return any(alert["alertname"] == "NightlyOverdue" for alert in monitor.webhook.alerts)

    wait_until(has_fired, "a job that has never run is overdue", WAIT_SECONDS)
    cluster.run("lock", "nightly", "--once", "monday", "true")
    monitor.wait_silent("NightlyOverdue")
    wait_until(lambda: monitor.query('ALERTS{alertname="NightlyOverdue", alertstate="firing"}'), "it is overdue again")
    print("ok   NightlyOverdue fired before a success, and again after it")


def start_on_weekdays(cluster, name, is_weekend):
    """Starts a job of five days a week as on its last day. Its two free days are today and tomorrow, or have just ended."""
    today = datetime.now(UTC)
    last = today - timedelta(days=1 if is_weekend else 4)
    days = ",".join(str((last - timedelta(days=back)).isoweekday()) for back in range(5))
    command = ["faketime", f"{last:%F} 04:30:01 UTC", PROGRAM, "lock", name, "--schedule", f"TZ=UTC 30 4 * * {days}", "true"]
    subprocess.run(command, env=cluster.environment | {"FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0"}, check=True)


def job_no_longer_starts(cluster, monitor):
    start_on_weekdays(cluster, "weekdays", is_weekend=True)
    with cluster.killed(cluster.leader()):
        time.sleep(5)
    cluster.wait_ready()
    monitor.assert_never_raised("PalisadeJobLate")
    with monitor.expect("PalisadeJobLate"):
        start_on_weekdays(cluster, "stopped", is_weekend=False)
    # Prometheus may not observe the second job, so only their number changes. One scrape job may observe the third.
    with monitor.expect("PalisadeJobLate", jobs="2"):
        start_on_weekdays(cluster, "second", is_weekend=False)
    start_on_weekdays(cluster, "nightly", is_weekend=False)
    monitor.wait_arrived("PalisadeJobLate", lock="nightly")
    for name in ["stopped", "second", "nightly"]:
        cluster.run("jobs", "--delete", name)
    monitor.wait_silent("PalisadeJobLate")
    cluster.run("jobs", "--delete", "weekdays")


def jobs_fail_and_fill_the_cluster(cluster, monitor):
    monitor.assert_never_raised("PalisadeJobFailed", "PalisadeLimitNear")
    with monitor.expect("PalisadeJobFailed"), contextlib.suppress(RuntimeError):
        cluster.run("lock", "nightly", "--once", "tuesday", "false")
    monitor.wait_arrived("PalisadeJobFailed", lock="nightly")
    cluster.run("lock", "nightly", "--once", "tuesday", "true")
    monitor.wait_silent("PalisadeJobFailed")
    cluster.run("admin", "settings", "slot_memories_max=5")
    with monitor.expect("PalisadeLimitNear"):
        for customer in range(3):
            cluster.run("lock", f"invoices/{customer}", "--once", "may", "true")
    cluster.run("admin", "settings", "slot_memories_max=10000")
    monitor.wait_silent("PalisadeLimitNear")


def nodes_are_unstable(cluster, monitor):
    def move_leader():
        cluster.request(0, "/v1/move_leader", {"name": f"n{(cluster.leader() + 1) % len(NODES) + 1}"})

    def pause_leader():
        with cluster.frozen(cluster.leader()):
            time.sleep(4.5)

    with monitor.expect("PalisadeFrequentLeaderChanges", earlier_cause="palisade_raft_term > 6") as has_arrived:
        repeat(move_leader, until=has_arrived)
    too_many = monitor.query("palisade_raft_leader_changes_total > palisade_raft_term")
    assert not too_many, f"an election counts more than once: {too_many}"
    with monitor.expect("PalisadeNodePaused", earlier_cause="palisade_leader_pause_seconds_sum > 3") as has_arrived:
        repeat(pause_leader, until=lambda: soon(has_arrived))


def nodes_die(cluster, monitor):
    # The leader dies last, because a leader without followers is the outage that is easiest to miss.
    cluster.wait_ready()
    leader = cluster.leader()
    first, second = (node for node in NODES if node != leader)
    with monitor.expect("PalisadeProblem", code="voter_unreachable"), monitor.expect("PalisadeNodeDown"):
        cluster.kill(first)
    with monitor.expect("PalisadeNoQuorum", "page"):
        cluster.kill(second)
    with monitor.expect("PalisadeClusterDown", "page"):
        cluster.kill(leader)

    def node_alert_states():
        return {alert["status"]["state"] for alert in monitor.active_alerts() if alert["labels"]["alertname"] == "PalisadeNodeDown"}

    wait_until(lambda: node_alert_states() == {"suppressed"}, "the alerts about single nodes are inhibited")
    for node in NODES:
        cluster.start(node)
    for name in ["PalisadeClusterDown", "PalisadeNodeDown", "PalisadeNoQuorum"]:
        monitor.wait_silent(name)
    print("ok   the alerts about the outage end after a restart")


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    files.each_alert_has_advice_and_a_rule_test()
    files.compose_profile_fits_the_files()
    with Cluster() as cluster, Monitor(cluster) as monitor:
        monitor.start()
        waits.promtool_parses_the_page(cluster)
        waits.are_measured(cluster, monitor)
    with Cluster(has_fast_timers=True) as cluster, Monitor(cluster) as monitor:
        try:
            monitor.start()
            job_is_overdue(cluster, monitor)
            # Check this before any fault. Each series must exist from the start, because Prometheus's `increase` misses the
            # first event of a series that only appears with this event.
            # Only the gauges of single jobs come and go, and the second call below checks them.
            files.named_metrics_and_label_values_exist(monitor, except_for=("palisade_job_late", "palisade_job_failed"))
            normal_work_raises_nothing(cluster, monitor)
            resource_checks_a_stale_holder(cluster, monitor)
            holders_pause(cluster, monitor)
            frozen_holder_expires_and_writes(cluster, monitor)
            clients_make_mistakes(cluster, monitor)
            jobs_fail_and_fill_the_cluster(cluster, monitor)
            shards_have_no_owner(cluster, monitor)
            worst_events.cause_all(cluster, monitor)
            nodes_are_unstable(cluster, monitor)
            job_no_longer_starts(cluster, monitor)
            nodes_die(cluster, monitor)
            files.named_metrics_and_label_values_exist(monitor)
            files.dashboard_shows_the_incident(monitor)
        except Exception:
            print(cluster.logs(), monitor.query("ALERTS or up"), sep="\n", file=sys.stderr)
            raise
        assert monitor.fired == files.alert_names(), f"nothing caused {files.alert_names() - monitor.fired}"


if __name__ == "__main__":
    main()
