"""Sends plain requests to the Lease API: the mapping to locks, rights, limits and bad input."""

import contextlib
import itertools
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import Cluster, wait_until

LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
PROTOBUF = {"Content-Type": "application/vnd.kubernetes.protobuf"}
nodes = itertools.cycle(range(3))


def send(cluster, method, path, body=None, headers=None, token=None):
    """Returns the status, the document and the headers. Each request goes to another node, and `None` removes a header."""
    headers = {name: value for name, value in (cluster.headers(token) | (headers or {})).items() if value is not None}
    with contextlib.closing(cluster.connect(next(nodes))) as connection:
        connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, headers)
        response = connection.getresponse()
        document = json.load(response)
    if response.status >= 400:
        assert (document["kind"], document["code"]) == ("Status", response.status) and document["reason"] and document["message"]
    return response.status, document, response.headers


def lease(name, identity, version="", seconds=60):
    spec = {"holderIdentity": identity, "leaseDurationSeconds": seconds}
    return {"metadata": {"name": name, "resourceVersion": str(version)}, "spec": spec}


def put(cluster, name, *fields, **options):
    return send(cluster, "PUT", f"{LEASES}/{name}", lease(name, *fields), **options)


def state(cluster, name):
    document = send(cluster, "GET", f"{LEASES}/{name}")[1]
    return document["spec"].get("holderIdentity", ""), document["metadata"]["resourceVersion"]


def token_of(context):
    return json.loads(context.read_text())["token"]


def field(number, content):
    return bytes([number << 3 | 2, len(content)]) + content


def test_lease_shows_each_state_of_its_lock(cluster):
    assert put(cluster, "states", "a", 1)[0] == 404
    status, _, headers = send(cluster, "POST", LEASES, lease("states", "a"))
    token, before = headers["Palisade-Token"], cluster.lock("kube/default/states")
    assert status == 201 and int(token) == before["token"] and state(cluster, "states") == ("a", token)
    assert send(cluster, "POST", LEASES, lease("states", "a"))[1]["reason"] == "AlreadyExists"

    status, _, renewed = put(cluster, "states", "a", token)
    assert (status, renewed["Palisade-Token"], renewed["Palisade-Sequencer"]) == (200, token, headers["Palisade-Sequencer"])

    def renews_without_a_log_entry():
        index = cluster.lock("any")["index"]
        return put(cluster, "states", "a", token)[0] == 200 and cluster.lock("any")["index"] == index

    # The sessions of other tests can expire meanwhile.
    wait_until(renews_without_a_log_entry, "a renewal writes nothing to the log", 10)
    assert "Palisade-Token" not in send(cluster, "GET", f"{LEASES}/states")[2]
    assert [put(cluster, "states", *fields)[0] for fields in [("b", token), ("a", 7), ("", 7), ("a", token, 61)]] == [409] * 4

    assert put(cluster, "states", "", token)[0] == 200
    identity, version = state(cluster, "states")
    assert identity == "" and put(cluster, "states", "b", token)[0] == 409
    for method in ("GET", "PUT"):
        status, _, headers = send(cluster, method, f"{LEASES}/states", lease("states", "a", version), {"Palisade-Token": token})
        assert (status, headers["Palisade-Lost"]) == (409, "true")
    newer = put(cluster, "states", "b", version)[2]["Palisade-Token"]
    assert int(newer) > int(token)

    cluster.call("break_lock", lock="kube/default/states", token=int(newer))
    identity, version = state(cluster, "states")
    assert identity == "palisade-lock-delay" and {put(cluster, "states", name, version)[0] for name in ("", "b", identity)} == {409}


def test_only_the_cluster_decides_that_a_lease_has_expired(cluster):
    send(cluster, "POST", LEASES, lease("expiring", "a", seconds=3))
    first, second = (send(cluster, "GET", f"{LEASES}/expiring")[1]["spec"]["renewTime"] for _ in range(2))
    assert first < second
    wait_until(lambda: state(cluster, "expiring")[0] == "", "the Lease is free")
    assert cluster.lock("kube/default/expiring")["previous"]["ended"] == "expired"


def test_one_of_concurrent_writes_succeeds(cluster):
    with ThreadPoolExecutor(20) as pool:
        created = list(pool.map(lambda number: send(cluster, "POST", LEASES, lease("race", f"c{number}"))[0], range(20)))
        put(cluster, "race", "", state(cluster, "race")[1])
        version = state(cluster, "race")[1]
        updated = list(pool.map(lambda number: put(cluster, "race", f"c{number}", version)[0], range(20)))
    assert (sorted(created), sorted(updated)) == ([201] + [409] * 19, [200] + [409] * 19)


def test_holds_of_other_principals_and_clients_stay_untouched(cluster, context):
    token = send(cluster, "POST", LEASES, lease("victim", "a"), token=token_of(context))[2]["Palisade-Token"]
    assert [put(cluster, "victim", identity, token)[0] for identity in ("a", "")] == [409, 409]

    # This holder copies the metadata of the other one, with the key of its session.
    metadata = cluster.lock("kube/default/victim")["slots"][0]["held"]["holders"][0]["metadata"]
    copy = cluster.call("lock", key="copy" * 8, lock="kube/default/copy", client="a", metadata=metadata)["token"]
    assert [put(cluster, "copy", identity, copy, token=token_of(context))[0] for identity in ("a", "")] == [409, 409]
    assert state(cluster, "victim") == ("a", token)

    unnamed = cluster.call("lock", key="unnamed" * 4, lock="kube/default/unnamed")["token"]
    assert state(cluster, "unnamed")[0] != "" and put(cluster, "unnamed", "", unnamed)[0] == 409


def test_rights_limits_and_the_audit_log_apply():
    with Cluster("--audit", "--client-requests-per-second", "20") as cluster:
        rights = {"other": "acquire kube/other/*", "reader": "observe kube/*", "one": "acquire kube/default/*"}
        other, reader, one = (token_of(cluster.add_principal(*each)) for each in rights.items())
        cluster.run("access", "limit", "one", "--sessions", "1")
        assert [send(cluster, "POST", LEASES, lease("mine", "a"), token=token)[0] for token in ("x", other, reader, one)] == [
            401,
            403,
            403,
            201,
        ]
        assert [send(cluster, "GET", f"{LEASES}/mine", token=token)[0] for token in (other, reader)] == [403, 200]
        assert send(cluster, "GET", "/apis/coordination.k8s.io/v1/leases", token=other)[1]["items"] == []
        assert "LIMIT_REACHED" in send(cluster, "POST", LEASES, lease("second", "a"), token=one)[1]["message"]

        with contextlib.closing(cluster.connect(0)) as connection:
            for _ in range(10_000):
                connection.request("GET", "/apis", headers=cluster.headers())
                response = connection.getresponse()
                if json.load(response).get("reason") == "TooManyRequests":
                    break
        assert response.status == 429 and response.headers["Retry-After"]

        def is_audited(*words):
            lines = [line for log in cluster.folder.glob("n?.log") for line in log.read_text().splitlines()]
            return any(all(word in line for word in words) for line in lines)

        wait_until(
            lambda: is_audited('"one"', "kube/default/mine") and is_audited('"reader"', "write_lease"), "the audit log has both"
        )


def test_protobuf_is_read_and_every_truncation_is_refused(cluster):
    content = field(1, field(1, b"binary")) + field(2, field(1, b"a") + b"\x10\x3c")
    body = b"k8s\0" + field(1, field(1, b"coordination.k8s.io/v1") + field(2, b"Lease")) + field(2, content)
    assert {send(cluster, "POST", LEASES, body[:length], PROTOBUF)[0] for length in range(len(body))} == {400}
    status, document, _ = send(cluster, "POST", LEASES, body, PROTOBUF)
    assert (status, document["spec"]["holderIdentity"], document["spec"]["leaseDurationSeconds"]) == (201, "a", 60)


@pytest.mark.parametrize(
    ("method", "path", "body", "headers", "status"),
    [
        ("POST", LEASES, "", {}, 400),
        ("POST", LEASES, "[" * 10_000, {}, 400),
        ("POST", LEASES, {}, {}, 400),
        ("POST", LEASES, lease("bad", 7), {}, 400),
        ("POST", LEASES, lease("bad", "a", seconds=2**31), {}, 400),
        ("POST", LEASES, lease("bad", "a") | {"kind": "Pod"}, {}, 400),
        ("POST", LEASES, {"metadata": {"name": "bad", "namespace": "other"}}, {}, 400),
        ("PUT", f"{LEASES}/other", lease("bad", "a"), {}, 400),
        ("GET", f"{LEASES}/bad", None, {"Palisade-Token": "seven"}, 400),
        ("POST", LEASES, lease("bad", "a"), {"Palisade-Process": "p" * 65}, 400),
        ("GET", f"{LEASES}?limit=-1", None, {}, 400),
        ("GET", "/apis", None, {"Authorization": None}, 401),
        ("POST", "/api/v1/namespaces/default/events", {}, {}, 404),
        ("GET", "/apis/", None, {"Accept": "*/*"}, 200),
        ("GET", f"{LEASES}/bad/status", None, {}, 404),
        ("PATCH", LEASES, lease("bad", "a"), {}, 405),
        ("DELETE", f"{LEASES}/bad", None, {}, 405),
        ("GET", f"{LEASES}?watch=true", None, {}, 405),
        ("GET", f"{LEASES}?fieldSelector=metadata.name%3Dbad", None, {}, 405),
        ("POST", f"{LEASES}?dryRun=All", lease("bad", "a"), {}, 405),
        ("POST", LEASES, " " * 300_000, {}, 413),
        # The node must answer without the body.
        ("POST", LEASES, "", {"Content-Length": str(3 << 30)}, 413),
        ("POST", LEASES, lease("bad", "a"), {"Content-Type": "text/plain"}, 415),
        ("POST", LEASES, lease("../other/bad", "a"), {}, 422),
        ("GET", f"{LEASES}/a%2Fb", None, {}, 422),
        ("POST", LEASES, lease("bad", ""), {}, 422),
        ("POST", LEASES, lease("bad", "a" * 129), {}, 422),
        ("POST", LEASES, lease("bad", "a\nb"), {}, 422),
        ("POST", LEASES, lease("bad", "a", seconds=0), {}, 422),
        ("POST", LEASES, lease("bad", "a", seconds=86_401), {}, 422),
    ],
    ids=lambda value: str(value)[-24:],
)
def test_bad_input_gets_a_status_and_has_no_effect(cluster, method, path, body, headers, status):
    assert send(cluster, method, path, body, headers)[0] == status
    assert not cluster.lock("kube/default/bad")["slots"]
