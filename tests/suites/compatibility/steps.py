"""The requests and commands that record.py plays against a release. Add each new route and command, for the next release.

The tests don't play this list, but the copies that were recorded. replay.py explains the fields of a step.

Append new steps, and leave the earlier ones as they are. Then the next release shares a run with the last one (playback.py).
"""

import json
import shlex

HOLDER, OTHER, SIMPLE, LOST = (f"the key of the session {name}".ljust(32, ".") for name in "abcd")
HOUR = 3_600_000


def post(operation, name=None, /, **body):
    return {"name": name or operation, "post": f"/v1/{operation}", "body": body}


def get(path):
    return {"name": path, "get": path, "read": True}


def run(line, name=None, **more):
    return {"name": name or line, "run": ["-o", "json", *shlex.split(line)], **more}


def read(line):
    return run(line, read=True)


HELD = {"key": HOLDER, "number": 1, "token": "${grant.token}"}
ORDERS = {"lock": "orders", "fenced_by": ["db"], "lock_delay_ms": 60_000}
CLAIM = {"lock": "orders", "mode": "exclusive", "token": "${grant.token}", "session": "${open_session.session}", "number": 1}
STALE = {"lock": "lost", "token": "${lost.token}", "lowest_accepted": "${grant.token}", "client": "gone", "count": 3}
BATCHED = "the key of a batch".ljust(32, ".")
BATCH = [
    {"number": 1, "lock": "batched", "capacity": 2, "lock_delay_ms": 0, "metadata": "m"},
    {"number": 2, "lock": "config", "mode": "shared"},
    {"number": 3, "lock": "daily", "wait": True},
]
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"


def lease(holder, **metadata):
    return {"metadata": {"name": "leader", **metadata}, "spec": {"holderIdentity": holder, "leaseDurationSeconds": 3600}}


def write_lease(name, holder):
    body = lease(holder, resourceVersion="${created.metadata.resourceVersion}")
    return {"name": name, "put": f"{LEASES}/leader", "body": body}


# These steps give the cluster something of each kind to show.
SETUP = [
    post("lock", "lost", key=LOST, lock="lost", ttl_ms=2000, client="gone", lock_delay_ms=60_000),
    post("open_session", key=HOLDER, ttl_ms=HOUR, client="holder"),
    post("open_session", "other", key=OTHER, ttl_ms=HOUR, client="other"),
    post("keep_alive", key=HOLDER),
    post(
        "acquire",
        "grant",
        key=HOLDER,
        number=1,
        locks=[ORDERS, {"lock": "pool", "capacity": 3, "slots": 2}, {"lock": "config", "mode": "shared"}],
        task="main",
        metadata="first",
        want_sequencer=True,
        hold_max_ms=HOUR,
        progress_timeout_ms=HOUR,
    ),
    post("set_metadata", **HELD, metadata="10.0.0.7:80", revision=1),
    post("set_checkpoint", **HELD, lock="orders", slot=0, checkpoint="row 7", revision=1),
    post("report_progress", **HELD, report=1),
    post("get_sequencer", key=HOLDER, number=1, lock="orders", slot=0),
    post("acquire", "refused", key=OTHER, number=1, locks=[ORDERS]),
    post("acquire", "timed_out", key=OTHER, number=2, locks=[ORDERS], wait_ms=50),
    post("cancel", key=OTHER, number=2),
    post("lock", "simple", key=SIMPLE, lock="nightly", ttl_ms=HOUR, wait=True, poll=True, capacity=1, metadata="m"),
    post("renew", key=SIMPLE),
    run("lock daily --once monday -- true"),
    run("lock primary --fence-command true --fence-timeout 5s -- true"),
    post("lock", "lease", key="the key of a Lease".ljust(32, "."), lock="kube/default/orders", ttl_ms=HOUR, client="pod"),
    get(f"{LEASES}/orders"),
    {"name": "created", "post": LEASES, "body": lease("pod")},
    write_lease("renewed", "pod"),
    {"name": "patched", "patch": f"{LEASES}/leader", "body": lease("pod")},
    write_lease("conflict", "another pod"),
    *map(get, [f"{LEASES}?limit=5", "/apis/coordination.k8s.io/v1/leases", "/apis/coordination.k8s.io/v1", "/apis", "/api"]),
    write_lease("released", ""),
    post("unlock", key=SIMPLE),
    post("renew", "ended", key=SIMPLE),
    post("lock", "queued", key=SIMPLE + "2", lock="orders", ttl_ms=2000, wait=True, poll=True),
    post("batch", key=SIMPLE + "3", ttl_ms=HOUR, client="many", acquire=[{"number": n, "lock": "many"} for n in (1, 2)]),
    post("poll", key=SIMPLE + "3", after=0, pause_ms=5, remaining_ms=1000),
    post("batch", "closing", key=SIMPLE + "3", release=[{"number": 1}], first_incomplete=3, close=True),
    post("lock", "blocker", key=BATCHED + "2", lock="daily", ttl_ms=HOUR),
    post("batch", "waiting", key=BATCHED, ttl_ms=HOUR, acquire=BATCH),
    post("unlock", "unblocked", key=BATCHED + "2"),
    post("break_lock", "broken", lock="batched", token="${waiting.granted.0.token}", lock_delay_ms=0),
    post("poll", "news", key=BATCHED, after="${waiting.queued.0.index}", wait_ms=5000),
    post("batch", "releasing", key=BATCHED, release=[{"number": 2, "token": "${waiting.granted.1.token}"}], close=True),
    post("batch", "limited", key=BATCHED + "3", ttl_ms=HOUR, acquire=[{"number": 1, "lock": "limited", "hold_max_ms": HOUR}]),
    post("batch", "starting", key=BATCHED + "3", start=[{"number": 1, "token": "${limited.granted.0.token}"}]),
    post("batch", "finishing", key=BATCHED + "3", close=True),
    post("set_capacity", lock="pool", capacity=4),
    post("set_delay_rule", prefix="ruled/", rule={"min_ms": 1000, "max_ms": 20_000, "fenced_by": ["db"]}),
    post("set_settings", settings={"waiters_per_lock_max": 500}),
    post("add_principal", principal="worker", rights=["acquire orders/*"], request_id=1),
    post("change_principal", principal="worker", allow=["observe *"], limits={"sessions": 5}),
    post(
        "report_rejections",
        resource="db",
        stale=[STALE],
        others=[{"reason": "forged", "count": 1}],
        accepted=[{"lock": "orders", "token": "${grant.token}", "client": "holder", "count": 5}],
    ),
    run("lock orders --ttl 1h -- true", background=True),
    run("elect leader --ttl 1h --value 10.0.0.7:80 -- sleep 600", background=True),
]

READS = [
    get("/v1/get_status") | {"pause": 4},
    *map(get, ["/v1/get_lock?lock=orders", "/v1/get_lock?lock=lost", "/v1/list_locks?prefix=&limit=50&busiest=false"]),
    *map(get, ["/v1/list_sessions?limit=50", "/v1/get_history?lock=lost&limit=5", "/v1/list_incidents?prefix=lost"]),
    *map(get, ["/v1/list_rejections?since_us=1", "/v1/list_writes?lock=orders", "/v1/get_settings", "/v1/get_keys"]),
    *map(get, ["/v1/list_runs?lock=orders", "/v1/list_principals", "/v1/me?lock=orders", "/v1/nothing"]),
    *map(get, ["/v1/watch?prefix=&snapshot=true", "/v1/watch?prefix=&after=${lost.token}", "/v1/watch?lock=orders&after=1"]),
    *map(get, ["/health", "/livez", "/readyz", "/metrics", "/.well-known/jwks.json", "/.well-known/authority.pem"]),
    *map(get, ["/", "/ui", "/ui/"]),
    get("/openapi.json") | {"only_status": True},
    get("/v1/get_status?local=true") | {"token": "wrong"},
    post("check", items=[{"sequencer": "${get_sequencer.sequencer}"}, CLAIM]),
    post("check_sequencer", sequencer="${get_sequencer.sequencer}", lock="orders", mode="exclusive", slot=0),
    post("get_floor", lock="orders", slot=0),
    post("backup", cursor=""),
    *map(read, ["status", "status --local", "locks", "who orders", "who lost", "why orders", "why lost", "history lost"]),
    *map(read, ["incidents", "sessions", "top", "access", "access limit worker", "access why worker observe orders"]),
    *map(read, ["admin settings", "elect leader --observe --count 1"]),
    run("watch orders --snapshot", read=True, stop_after=2),
    *map(read, ["watch --prefix '' --from ${lost.token} --count 5", "check ${get_sequencer.sequencer}", "key status cluster.key"]),
    *map(read, ["doctor --endpoints 127.0.0.1:1,${node.client}", "explain lock_held", "explain 3", "config show"]),
    run("context new test --key cluster.key --endpoints ${node.client}"),
    *map(read, ["context list", "context show", "context kubeconfig --server ${node.client} --namespace jobs"]),
    *map(run, ["context use test", "context authority", "context token", "context curl"]),
]

CHANGES = [
    run("backup backup.jsonl"),
    run("restore backup.jsonl --yes"),
    run("incidents --backup backup.jsonl"),
    post("restore", lines="${backup.lines}"),
    post("confirm_floor", resource="db", lock="lost", slot=0, floor="${grant.token}"),
    run("""lock lost2 --checkpoint --progress-timeout 1m -- sh -c 'env; echo "$PALISADE_HELD"'"""),
    run("lock nightly -- env"),
    run("lock -x nightly --announce -c env"),
    run("lock daily --once monday -- false"),
    run("lock daily --once tuesday -- false"),
    get("/v1/list_runs?lock=daily&limit=5"),
    get("/v1/list_jobs?search=dai&limit=5&cursor="),
    *map(read, ["why daily", "history daily", "jobs"]),
    run("shards work --count 2 --ttl 5s --lock-delay 0s --kill-after 1s -- sh -c 'env; sleep 60'", stop_after=2, read=True),
    run("access add saved 'acquire *' --save saved.json"),
    run("access add second 'acquire *'"),
    *map(run, ["access allow second 'fence *'", "access disallow second 'fence *'", "access limit second --locks 5"]),
    *map(run, ["access renew second --overlap 1m", "access revoke second --end-sessions", "access remove second"]),
    post("renew_principal", principal="worker", overlap_ms=1000, request_id=2),
    post("end_sessions", principal="worker", lock_delay_ms=0),
    post("revoke_principal", principal="worker", end_sessions=True, remove=False),
    *map(run, ["admin capacity pool 5", "admin delay-rule other/ --max 5s", "admin settings locks_max=5000"]),
    run("admin upgrade"),
    post("release", **HELD, lock="config", slot=0),
    post("break_lock", lock="pool", slot=0, token="${grant.token}", lock_delay_ms=0),
    run("admin break leader --yes --lock-delay 0s"),
    post("end_session", session="${other.session}", lock_delay_ms=0),
    post("open_session", "third", key=OTHER + "2", ttl_ms=HOUR),
    run("admin end-session ${third.session} --yes"),
    post("close_session", key=HOLDER, if_unused=False),
    run("fence print redis"),
    read("bench grant --tasks 1 --duration 200ms"),
    read("""drill drilled --ttl 2s --when ready --rejected-exit-code 4 --verify true --
        sh -c '[ $PALISADE_DRILL = second ] || { echo ready; sleep 1; exit 4; }'"""),
    read("conform http://${node.metrics} --lock conformed --write 'GET /livez' --racers 2"),
    read("demo --round fenced --ttl 2s"),
    post("move_leader", name="n2"),
    run("admin move-leader"),
    post("remove_nodes", names=["nobody"]),
    run("admin remove-node nobody"),
]


def with_bucket(line, name=None):
    return run(line, name, needs="bucket")


def with_postgres(line, name=None):
    return run(line, name, needs="postgres")


PUBLISH = """lock export --publish ${bucket.url} -- sh -c 'env; echo row | s3 put "$PALISADE_OUTPUT/part"; exit $0'"""
PUBLISH_LATE = """sh -c '[ $PALISADE_DRILL = second ] || { echo ready; sleep 1; }; echo row | s3 put "$PALISADE_OUTPUT/part"'"""
BUCKETS = [
    with_bucket("bucket current ${bucket.url}", "nothing is published"),
    with_bucket(f"{PUBLISH} 0", "the first run"),
    with_bucket(f"{PUBLISH} 1", "an abandoned run"),
    with_bucket(f"{PUBLISH} 0", "the second run"),
    with_bucket("lock another --publish ${bucket.url} -- true"),
    with_bucket("bucket current ${bucket.url}"),
    with_bucket("bucket clean ${bucket.url} --dry-run"),
    with_bucket("bucket clean ${bucket.url} --keep 1"),
    with_bucket(f"drill export --publish ${{bucket.url}} --ttl 2s --when ready -- {PUBLISH_LATE}") | {"read": True},
]

POSTGRES = [
    with_postgres("fence status", "no fence"),
    with_postgres("fence protect orders --lock billing --lock 'customers/*' --role postgres"),
    with_postgres("""lock billing --fence postgres -- sh -c 'env; psql -Xqc "DELETE FROM orders"'"""),
    with_postgres("fence status"),
    with_postgres("fence unprotect orders"),
    with_postgres("fence uninstall --yes"),
]

SCHEDULED = "lock scheduled --schedule 'CRON_TZ=Europe/Berlin 30 4 1 1 *' --grace 70m"
JOBS = [
    run(f"{SCHEDULED} -- env"),
    run(f"{SCHEDULED} -- false"),
    run("lock import --once orders-17.csv --keep-keys --signal-first-only -- true"),
    read("jobs scheduled"),
    run("jobs --delete import"),
    run("jobs --delete import", "no such job"),
    run("shards drained --count 1 --signal-first-only --kill-after 1s -- sh -c 'env; exec sleep 60'", stop_after=2, read=True),
]

HANDED_OVER = "the key of a successor".ljust(32, ".")
HANDOVER = [
    post("lock", "predecessor", key=HANDED_OVER + "2", lock="handed", ttl_ms=HOUR),
    post("batch", "successor", key=HANDED_OVER, ttl_ms=HOUR, acquire=[{"number": 1, "lock": "handed", "wait": True}]),
    post("unlock", "handing over", key=HANDED_OVER + "2"),
    post("poll", "handed over", key=HANDED_OVER, after="${successor.queued.0.index}", wait_ms=5000),
]

REPORT_ONLY = [
    with_postgres("fence protect orders --lock billing --report-only"),
    with_postgres("""lock other -- psql -Xqc 'DELETE FROM orders'""", "a write without a token"),
    with_postgres("fence status", "counted writes"),
    with_postgres("fence protect orders --lock billing", "enforcing needs a confirmation"),
    with_postgres("fence protect orders --lock billing --yes"),
]

MEASURING = [
    get("/v1/list_incident_details?prefix=&since_us=1&limit=5"),
    read("bench check --tasks 2 --duration 200ms --rate 100 --connections 3 --unique-names"),
]

DAY_US = 24 * HOUR * 1000
GAPS = "the key of a job with a gap".ljust(32, ".")


def start_on_day(day):
    """Starts a daily job on a day of January 1970. The command line can't choose the time of a start."""
    schedule = {"expression": "@daily", "zone": "UTC", "tick": (day - 1) * DAY_US, "due": day * DAY_US, "grace": HOUR}
    metadata = f"\npalisade-job: {json.dumps({'schedule': schedule})}\npalisade-once: day {day}"
    key, name = f"{GAPS}{day}", f"day{day}"
    record = {"key": key, "number": 1, "token": f"${{{name}.token}}", "lock": "gaps", "checkpoint": f'["day {day}"]', "revision": 1}
    return [
        post("lock", name, key=key, lock="gaps", ttl_ms=HOUR, metadata=metadata),
        post("set_checkpoint", f"the record of day {day}", **record),
        post("unlock", f"the end of day {day}", key=key),
    ]


WHOLE_JOBS = [
    *start_on_day(2),
    *start_on_day(5),
    get("/v1/list_runs?lock=gaps"),
    read("jobs gaps"),
    run("lock overtaking --schedule @yearly --skip-overtaken -- env"),
    post("backup", "whole", cursor="", with_jobs=True),
    post("restore", "whole again", lines="${whole.lines}"),
]

PAUSED = "the key of a paused holder".ljust(32, ".")
LATE_WRITES = [
    {"lock": "paused", "token": "${paused.token}", "client": "paused", "count": 1, "first_at_us": 1, "last_at_us": 9 * DAY_US},
    {"lock": "paused", "token": "${repeating.token}", "client": "next", "count": 1, "first_at_us": DAY_US, "last_at_us": DAY_US},
]
# A holder pauses until its lease has ended. Its successor repeats the run, and a resource accepts its late write.
INCIDENT = [
    post("lock", "paused", key=PAUSED, lock="paused", ttl_ms=2000, lock_delay_ms=0, metadata="\npalisade-once: monday"),
    post("lock", "repeating", key=PAUSED + "2", lock="paused", ttl_ms=HOUR, wait=True, metadata="\npalisade-once: monday"),
    post("unlock", "the end of the repeated run", key=PAUSED + "2"),
    post("poll", "the report of the pause", key=PAUSED, wait_ms=1, pause_ms=5000, remaining_ms=0),
    post("report_rejections", "a late write", resource="db", accepted=LATE_WRITES),
    get("/v1/list_incident_details?prefix=paused") | {"pause": 2},
    read("incidents"),
]

TRANSFER = "the key of a multi-lock request".ljust(32, ".")
LOCK_SETS = [
    post("batch", "transfer", key=TRANSFER, ttl_ms=HOUR, acquire=[{"number": 1, "locks": [{"lock": "to"}, {"lock": "from", "mode": "shared"}]}]),
    post("observe_holders", locks=[{"lock": "to", "version": ""}], after=0, wait_ms=5000),
    post("unlock", "the end of the transfer", key=TRANSFER),
]

STEPS = SETUP + READS + CHANGES + BUCKETS + POSTGRES + JOBS + HANDOVER + REPORT_ONLY + MEASURING + WHOLE_JOBS + INCIDENT + LOCK_SETS
