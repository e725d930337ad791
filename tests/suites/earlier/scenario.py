"""Fills a cluster of the release 6f68d71 and kills it under load. Then checks that its migration has lost nothing.

Everything exists twice: with the prefix `snapshot/` in the nodes' snapshots, and with `log/` only in the log after them.
"""

import itertools
import json
import secrets
import shutil
import signal
import tempfile
import threading
from pathlib import Path

from cluster import NODES, PROGRAM, wait_until
from nodes import DAY, MIGRATE, get, open_session, post, request, run, running
from stored import differences, snapshots

PARTS = ["snapshot", "log"]
# Filling one part and the load after it take fewer log entries than this.
SNAPSHOT_EVERY = 1000
LOCKS = "held pool read left right done expired broken handed downgraded taken"
VOLATILE = {"applied", "lease_left_ms", "left_ms", "cluster_version", "newest_version"}
# The differences that crates/migrate/README.md lists.
RENAMED = {"handed over": "released", "taken over": "closed", "anonymous": "root"}
WAIT = {"wait": "session", "poll_ms": 0}


def fill(part):
    """Stores something of each kind, and returns what the holders know."""
    post("locks/acquire", open_session(f"{part}-expired", ttl_ms=2000), number=1, lock=f"{part}/expired", lock_delay_ms=0)
    post("operators/delay_rule", prefix=f"{part}/kept", rule={"least_ms": 1000, "most_ms": 20_000, "fenced_by": ["db"]})
    post("operators/settings", {"waiters_per_lock_max" if part == "log" else "cycle_search_max": 500})
    holder, waiter, numbers, sent = open_session(f"{part}-holder"), open_session(f"{part}-waiter"), itertools.count(1), []

    def acquire(name, session=holder, is_repeated=True, **fields):
        fields = session | {"number": next(numbers), "lock": f"{part}/{name}"} | fields
        answer = post("locks/acquire", fields)
        if is_repeated:
            sent.append([fields, answer["state"], answer.get("token")])
        return session | {"number": fields["number"], "lock": fields["lock"], "token": answer.get("token")}, answer

    held, grant = acquire("held", metadata="10.0.0.7:80", hold_max_ms=DAY)
    post("locks/baton", held, baton="row 7")
    post("locks/progress", holder, number=held["number"], token=held["token"])
    acquire("held", waiter, **WAIT)
    pool, _ = acquire("pool", capacity=3, permits=2)
    post("locks/baton", pool, slot=1, baton={"hex": "ff00" * 2048})
    post("locks/metadata", holder, number=pool["number"], token=pool["token"], metadata={"hex": "c3"})
    post("operators/capacity", lock=f"{part}/pool", capacity=4)
    for session in (holder, waiter):
        acquire("read", session, mode="shared")
    acquire("right", parts=[{"lock": f"{part}/left"}], owner="task")
    acquire("left", waiter, wait_ms=DAY, poll_ms=0)
    done, _ = acquire("done", is_repeated=False)
    post("locks/baton", done, baton="finished")
    post("locks/release", done)
    broken, _ = acquire("broken", is_repeated=False)
    post("operators/break", lock=broken["lock"], token=broken["token"])
    handed, _ = acquire("handed", is_repeated=False)
    acquire("handed", waiter, is_repeated=False, **WAIT)
    post("locks/hand_over", handed)
    post("locks/downgrade", acquire("downgraded", is_repeated=False)[0])
    refused = waiter | {"number": next(numbers), "lock": f"{part}/right"}
    assert request("locks/acquire", refused)[0] == 409

    successors = {}
    for name, is_dead in [("taken", True), ("kept", False)]:
        earlier = open_session(f"{part}-before")
        acquire(name, earlier, is_repeated=False)
        successors[name] = open_session(f"{part}-{name}", secret=secrets.token_hex(32), replaces=earlier | {"proven_dead": is_dead})
        post("sessions/keepalive", successors[name])
    acquire("kept", waiter, **WAIT)
    # Today's names can't have this invisible character.
    acquire("zero\u200cwidth", open_session(f"odd\ufe0f{part}"), is_repeated=False)
    wait_until(lambda: not get("locks/who", name=f"{part}/expired")["held"], "a lease ends")
    return {
        "held": held,
        "sequencer": grant["sequencer"],
        "sent": sent,
        "refused": refused,
        "kept": successors["kept"],
        "closed": earlier,
    }


class Load:
    """Takes and releases locks at all nodes until they are gone."""

    def __init__(self):
        self.grants = []
        self.threads = [threading.Thread(target=self.work, args=(node, open_session("load"))) for node in NODES]

    def work(self, node, session):
        for number in itertools.count(1):
            fields = session | {"number": number, "lock": f"load/{node}"}
            status, grant = request("locks/acquire", fields | {"mark": number, "sequencer": False}, node)
            if status != 200:
                return
            self.grants.append([fields["lock"], grant["token"]])
            if request("locks/release", fields | {"token": grant["token"]}, node)[0] != 200:
                return


def read_all():
    reads = [("operators/settings", {}), ("audit", {})]
    for part in PARTS:
        reads += [("sessions", {"client": f"{part}-{name}"}) for name in ("holder", "waiter", "taken")]
        reads += [(path, {"name": f"{part}/{name}"}) for name in LOCKS.split() for path in ("locks/who", "history")]
    status = get("status")
    return [[path, fields, get(path, **fields)] for path, fields in reads] + [
        ["status", {}, {name: status[name] for name in ("cluster_name", "cluster_id", "incarnation", "token_base", "sessions")}]
    ]


def write(program, engine, folder):
    """Writes the directories n1 to n3, `facts.json`, and `lagging-n1`, which is n1 without anything below `log/`."""
    with running(program, folder, "--storage", engine, "--snapshot-every", str(SNAPSHOT_EVERY), "--keep-log", "0") as (first, *_):
        holders = {"snapshot": fill("snapshot")}
        assert not any(snapshots(folder)), "raise SNAPSHOT_EVERY"
        while not all(taken := snapshots(folder)):
            post("operators/capacity", lock="snapshot/pool", capacity=4)
        first.send_signal(signal.SIGSTOP)
        shutil.copytree(folder / "n1", folder / "lagging-n1")
        first.send_signal(signal.SIGCONT)
        holders["log"], load = fill("log"), Load()
        for thread in load.threads:
            thread.start()
        wait_until(lambda: len(load.grants) > 150, "the load runs")
        assert all(thread.is_alive() for thread in load.threads), "the nodes must be killed under load"
    for thread in load.threads:
        thread.join()
    assert snapshots(folder) == taken, "raise SNAPSHOT_EVERY"
    # The facts are what that release reads from a copy of the killed nodes.
    with tempfile.TemporaryDirectory() as copy:
        shutil.copytree(folder, copy, dirs_exist_ok=True)
        with running(program, Path(copy)):
            facts = {"holders": holders, "grants": load.grants, "reads": read_all()}
    (folder / "facts.json").write_text(json.dumps(facts, indent=1))


def migrate(old, new, nodes=NODES):
    result = run(MIGRATE, "--out", new, *(old / f"n{node + 1}" for node in nodes))
    assert result.returncode == 0, result.stderr
    return result


def expected(value):
    if isinstance(value, dict):
        return {name: expected(inner) for name, inner in value.items() if name not in VOLATILE}
    return [expected(inner) for inner in value] if isinstance(value, list) else RENAMED.get(value, value)


def check(old, new):
    """Migrates the directories in `old`, compares all reads with the facts, and continues the work of the holders."""
    facts = json.loads((old / "facts.json").read_text())
    assert "log/zero%E2%80%8Cwidth" in migrate(old, new).stderr
    # The migrated nodes are killed and started once more, so that they read what they have written themselves.
    for _ in range(2):
        with running(PROGRAM, new):
            lost = [
                line
                for path, fields, was in facts["reads"]
                for line in differences(expected(was), get(path, **fields), f"{path} {fields}")
            ]
            assert not lost, "\n".join(lost)
    with running(PROGRAM, new):
        for lock in {lock for lock, _ in facts["grants"]}:
            known = {hold["token"] for hold in get("history", name=lock, limit=1000)["holds"]} | {
                get("locks/who", name=lock)["token"]
            }
            assert known >= {token for of, token in facts["grants"] if of == lock}, "a confirmed grant is lost"
        for part, holder in facts["holders"].items():
            check_holder(part, holder, max(int(token) for _, token in facts["grants"]))
        assert run(PROGRAM, "status", "--wait-ready").returncode == 0


def check_holder(part, holder, last_token):
    held = holder["held"]
    session = {"session": held["session"], "secret": held["secret"]}
    assert post("sessions/keepalive", session)["renewed"]
    assert post("sessions/open", secret=held["secret"])["session"] == held["session"]
    assert request("sessions/keepalive", session | {"secret": "00"})[0] == 401
    assert request("sessions/keepalive", holder["closed"])[1]["title"] == "SESSION_CLOSED"
    for fields, state, token in holder["sent"]:
        answer = post("locks/acquire", fields)
        assert (answer["state"], answer.get("token")) == (state, token), "a repeated request must get the same reply"
    assert request("locks/acquire", holder["refused"])[1]["title"] == "LOCK_HELD"
    assert post("sequencers/check", sequencer=holder["sequencer"])["state"] == "current"
    assert get("locks/who", name=f"{part}/zero%E2%80%8Cwidth")["held"]

    assert post("locks/release", held)["ended"] == "released"
    lock = get("locks/who", name=held["lock"])
    assert lock["slots"][0]["holders"][0]["client"] == f"{part}-waiter"
    assert int(lock["token"]) > last_token
    assert post("sequencers/check", sequencer=holder["sequencer"])["state"] == "superseded"

    # The session that has taken this lock over still gets it first, once its lock-delay has ended.
    (slot,) = get("locks/who", name=f"{part}/kept")["slots"]
    post("guards/confirm", guard="db", lock=f"{part}/kept", floor=slot["began"])
    assert get("locks/who", name=f"{part}/kept")["slots"][0]["holders"][0]["session"] == holder["kept"]["session"]
