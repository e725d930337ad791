"""Migrates the data of the release 6f68d71, and checks through the current API that nothing is lost.

`facts.json` in its archives `killed-ENGINE.tar.xz` has what that release read from its nodes after a kill under load. The functions
here translate each of those answers into the one that the migrated cluster must give. Everything exists twice: with the prefix
`snapshot/` in the nodes' snapshots, and with `log/` only in the log after them.
"""

import base64
import hashlib
import json
import os
import subprocess

from cluster import NODES, PROGRAM, Cluster
from releases import FIRST, FORMATS
from stored import differences, error_of

RECORDED = FORMATS / FIRST
MIGRATE = PROGRAM.with_name("palisade-migrate")
# The stored directories name these addresses.
ENDPOINTS, PEERS = ([f"127.0.0.1:{port + 100 * node}" for node in NODES] for port in (27170, 27171))
# The differences that crates/migrate/README.md lists.
RENAMED_VALUES = {"handed over": "released", "taken over": "closed", "anonymous": "root"}
RENAMED_SETTINGS = {"baton_bytes_max": "checkpoint_bytes_max", "cycle_search_max": "deadlock_search_max"}


class MigratedCluster(Cluster):
    """Runs the output of a migration. Its sessions belong to `root`. The nodes in `absent` don't start."""

    def __init__(self, folder, absent=()):
        super().__init__()
        self.endpoints, self.peers, self.data, self.key = ENDPOINTS, PEERS, folder, folder / "cluster.key"
        self.absent = absent

    def create_credentials(self):
        self.run("context", "new", self.context, "--key", self.key, "--endpoints", ",".join(self.endpoints))

    def start(self, node):
        if node not in self.absent:
            super().start(node)


def run(*command):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PALISADE_")}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)


def migrate(old, new, nodes=NODES):
    result = run(MIGRATE, "--out", new, *(old / f"n{node + 1}" for node in nodes))
    assert result.returncode == 0, result.stderr
    return result


def key_of(session):
    return hashlib.sha256(bytes.fromhex(session["secret"])).hexdigest()


def converted(value):
    """Converts one value. That release wrote large numbers as strings, 0 as null, and bytes in hexadecimal."""
    if isinstance(value, dict):
        return "data:application/x-palisade-bytes;base64," + base64.b64encode(bytes.fromhex(value["hex"])).decode()
    if isinstance(value, str):
        return int(value) if value.isdigit() else RENAMED_VALUES.get(value, value)
    return 0 if value is None else value


def pick(was, names, **renamed):
    """Returns the fields in `names`, and each field in `renamed` from its earlier name."""
    return {name: converted(was[earlier]) for name, earlier in ({name: name for name in names.split()} | renamed).items()}


def ended_hold(was):
    names = "lock slot mode session client token grant_index granted_at_us ended end_index ended_at_us"
    return pick(was, names, id="number", number="acquisition")


def holder(was):
    renamed = {"progress_timeout_ms": "progress_every_ms", "progress_index": "reported_index"}
    fields = pick(was, "session number client grant_index granted_at_us hold_max_ms", **renamed)
    return fields | {"metadata": converted(was["metadata"] or "")}


def waiter(was):
    fields = pick(was, "session number client mode enqueue_index enqueued_at_us", task="owner", slots="permits")
    return fields | ({"locks": was["locks"]} if was["locks"] else {})


def slots(was):
    found = {}
    for slot in was["slots"]:
        if slot["state"] == "held":
            held = pick(slot, "mode token begun_at_us", begin_index="index") | {"holders": [*map(holder, slot["holders"])]}
            found[slot["slot"]] = {"held": held}
        elif slot["state"] == "delayed":
            delay = pick(slot, "ended_token delay_ms confirmed", begin_index="began", resources="guards")
            found[slot["slot"]] = {"held": None, "lock_delay": delay}
    for saved in was["batons"]:
        found.setdefault(saved["slot"], {"held": None}).update(pick(saved, "", checkpoint="baton", checkpoint_token="token"))
    return [{"slot": number} | fields for number, fields in sorted(found.items())]


def lock(was):
    previous = was["previous"] and pick(was["previous"], "session number client token ended ended_at_us end_index")
    fields = pick(was, "capacity capacity_set held token rejections", name="lock")
    return fields | {"slots": slots(was), "queue": [*map(waiter, was["queue"])], "previous": previous}


def settings(was):
    kept = was["present"].keys() - {"keys_max", "cluster_version"}
    rules = [pick(rule, "prefix fenced_by", min_ms="least_ms", max_ms="most_ms") for rule in was["delay_rules"]]
    return {"settings": {RENAMED_SETTINGS.get(name, name): converted(was["present"][name]) for name in kept}, "delay_rules": rules}


def translated(path, query, was):
    """Returns the operation and the request that correspond to a read of that release, and what the response must contain."""
    match path:
        case "operators/settings":
            return "get_settings", {}, settings(was)
        case "audit":
            incidents = [{"lost": ended_hold(each["ended"]), "next": each["next"]} for each in was["boundaries"]]
            return "list_incidents", {}, pick(was, "more known_after") | {"incidents": incidents}
        case "sessions":
            renamed = {"principal": "owner", "holding": "holds", "waiting": "waits"}
            sessions = [pick(each, "session client ttl_ms opened_at_us", **renamed) for each in was["sessions"]]
            return "list_sessions", query, {"sessions": sessions}
        case "locks/who":
            return "get_lock", {"lock": query["name"]}, {"lock": lock(was)}
        case "history":
            known = pick(was, "more others_known_after", lost_known_after="expired_known_after")
            return "get_history", {"lock": query["name"]}, known | {"holds": [*map(ended_hold, was["holds"])]}
        case "status":
            return "get_status", {}, pick(was, "cluster_name cluster_id incarnation sessions")
    raise AssertionError(f"the facts have the unknown read {path}")


def repeated(sent):
    """Returns the current form of an acquire request. A call with it blocks while the request is queued."""
    last = {"lock": sent["lock"], "mode": sent.get("mode", "exclusive")}
    last |= {"capacity": sent.get("capacity", 1), "slots": sent.get("permits", 1)}
    options = {name: sent[name] for name in ("wait_ms", "hold_max_ms", "metadata") if name in sent}
    options |= {"wait": sent.get("wait") == "session", "task": sent.get("owner", "")}
    return options | {"key": key_of(sent), "number": sent["number"], "locks": [*sent.get("parts", []), last]}


def state_of(cluster, sequencer):
    return cluster.call("check", items=[{"sequencer": sequencer}])["results"][0]["state"]


def check(old, new):
    """Migrates the directories in `old`, compares all reads with the facts, and continues the work of the holders."""
    facts = json.loads((old / "facts.json").read_text())
    reads = [translated(*read) for read in facts["reads"]]
    assert "log/zero%E2%80%8Cwidth" in migrate(old, new).stderr
    # The migrated nodes are killed and started once more, so that they read what they have written themselves.
    for _ in range(2):
        with MigratedCluster(new) as cluster:
            answers = [(was, cluster.call(read, **fields), f"{read} {fields}") for read, fields, was in reads]
            assert not (lost := [line for answer in answers for line in differences(*answer)]), "\n".join(lost)
    grants = [(name, int(token)) for name, token in facts["grants"]]
    with MigratedCluster(new) as cluster:
        for name in dict(grants):
            known = {hold["token"] for hold in [*cluster.call("get_history", lock=name, limit=1000)["holds"], cluster.lock(name)]}
            assert known >= {token for of, token in grants if of == name}, "a confirmed grant is lost"
        for part, known in facts["holders"].items():
            check_session(cluster, known)
            check_next_holders(cluster, part, known, max(token for _, token in grants))
        cluster.run("status", "--wait-ready")


def check_session(cluster, known):
    key = key_of(known["held"])
    assert error_of(cluster, "keep_alive", key=key) is None
    assert cluster.call("open_session", key=key)["session"] == int(known["held"]["session"])
    assert error_of(cluster, "keep_alive", key=key_of({"secret": "00"})) == "SESSION_UNKNOWN"
    # That release forgot the secret of an ended session, so only the ID finds it.
    assert error_of(cluster, "end_session", session=int(known["closed"]["session"])) == "SESSION_CLOSED"
    for sent, state, token in known["sent"]:
        if state == "granted":
            assert cluster.call("acquire", **repeated(sent))["token"] == int(token), "a repeated request must get the same reply"
        else:
            assert pick(sent, "session number") in [pick(each, "session number") for each in cluster.lock(sent["lock"])["queue"]]
    assert error_of(cluster, "acquire", **repeated(known["refused"])) == "LOCK_HELD"
    assert state_of(cluster, known["sequencer"]) == "current"


def check_next_holders(cluster, part, known, last_token):
    held = known["held"]
    assert cluster.lock(f"{part}/zero%E2%80%8Cwidth")["held"]
    cluster.call("release", key=key_of(held), **pick(held, "number token"))
    passed_on = cluster.lock(held["lock"])
    assert passed_on["slots"][0]["held"]["holders"][0]["client"] == f"{part}-waiter"
    assert passed_on["token"] > last_token
    waiting = next(sent for sent, state, _ in known["sent"] if state == "queued" and sent["lock"] == held["lock"])
    assert cluster.call("acquire", **repeated(waiting))["token"] == passed_on["token"]
    assert state_of(cluster, known["sequencer"]) == "superseded"

    # The session that has taken this lock over still gets it first, once its lock-delay has ended.
    kept = f"{part}/kept"
    cluster.call("confirm_floor", resource="db", lock=kept, floor=cluster.lock(kept)["slots"][0]["lock_delay"]["begin_index"])
    assert cluster.lock(kept)["slots"][0]["held"]["holders"][0]["session"] == int(known["kept"]["session"])
