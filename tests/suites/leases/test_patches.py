"""Sends the patches of fabric8's elector, of kube-leader-election and of kubectl, and patches that can't be served."""

import json
import subprocess

import pytest
from cluster import wait_until
from test_clients import kubeconfig_for
from test_requests import LEASES, lease, send, state

JSON_PATCH = "application/json-patch+json"
MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
APPLY = "application/apply-patch+yaml"
KIND = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease"}
NOW = "2026-11-29T22:00:00.000000Z"
HOLDER = "/spec/holderIdentity"
SECONDS = "/spec/leaseDurationSeconds"


def patch(cluster, name, body, media_type=MERGE, query=""):
    return send(cluster, "PATCH", f"{LEASES}/{name}{query}", json.dumps(body), {"Content-Type": media_type})


def operation(op, path, value=None):
    return {"op": op, "path": path, "value": value}


def ended(cluster, name):
    return cluster.lock(f"kube/default/{name}")["previous"]["ended"]


class Fabric8:
    """Reads the Lease before each write, and leaves out fields that are null."""

    def __init__(self, cluster, name, identity, media_type, nobody):
        self.cluster = cluster
        self.name = name
        self.identity = identity
        self.media_type = media_type
        self.nobody = nobody

    def write(self, current, holder, seconds):
        spec = {"acquireTime": NOW, "renewTime": NOW, "leaseDurationSeconds": seconds, "leaseTransitions": 0}
        if holder is not None:
            spec["holderIdentity"] = holder
        body = KIND | {"metadata": {"name": self.name, "namespace": "default"}, "spec": spec}
        if current["kind"] == "Status":
            return send(self.cluster, "POST", LEASES, body)[0] == 201
        body["metadata"]["resourceVersion"] = current["metadata"]["resourceVersion"]
        return patch(self.cluster, self.name, body, self.media_type)[0] == 200

    def read(self):
        status, current, _ = send(self.cluster, "GET", f"{LEASES}/{self.name}", headers={"User-Agent": "fabric8-kubernetes-client"})
        # Its record can't be built without these fields.
        assert status == 404 or {"acquireTime", "renewTime", "leaseDurationSeconds"} <= current["spec"].keys()
        return current

    def leads(self, seconds=60):
        current = self.read()
        return current.get("spec", {}).get("holderIdentity") in (None, self.identity) and self.write(
            current, self.identity, seconds
        )

    def release(self):
        return self.write(self.read(), self.nobody, 1)


class KubeLeaderElection:
    """Sends no version. Its renewal names the holder only in `fieldManager`."""

    def __init__(self, cluster, name, identity, media_type, _nobody):
        self.cluster = cluster
        self.name = name
        self.identity = identity
        self.media_type = media_type

    def write(self, **spec):
        body = KIND | {"metadata": {"name": self.name}, "spec": {"renewTime": NOW, **spec}}
        return patch(self.cluster, self.name, body, self.media_type, f"?&fieldManager={self.identity}")[0] == 200

    def leads(self, seconds=60):
        status, current, _ = send(self.cluster, "GET", f"{LEASES}/{self.name}", headers={"Content-Type": None})
        if status == 404:
            return send(self.cluster, "POST", LEASES, lease(self.name, self.identity, seconds=seconds))[0] == 201
        # It fails if the field is missing.
        holder = current["spec"]["holderIdentity"]
        if holder == self.identity:
            return self.write(leaseDurationSeconds=seconds)
        return holder == "" and self.write(acquireTime=NOW, holderIdentity=self.identity, leaseDurationSeconds=seconds)

    def release(self):
        return self.write(acquireTime=NOW, holderIdentity="", leaseDurationSeconds=1)


@pytest.mark.parametrize(
    ("name", "elector", "media_type", "nobody"),
    [
        ("fabric8-7", Fabric8, MERGE, None),
        ("fabric8-6.9", Fabric8, MERGE, ""),
        ("fabric8-6.5", Fabric8, STRATEGIC, ""),
        ("kube-rs", KubeLeaderElection, MERGE, ""),
        ("kube-rs-apply", KubeLeaderElection, APPLY, ""),
    ],
)
def test_elector_leads_renews_releases_and_takes_over(cluster, name, elector, media_type, nobody):
    first, second = (elector(cluster, name, identity, media_type, nobody) for identity in ("first", "second"))
    assert first.leads()
    held = state(cluster, name)
    assert first.leads() and not second.leads() and state(cluster, name) == held

    assert first.release() and ended(cluster, name) == "released"
    assert second.leads() and not first.leads()
    token = int(state(cluster, name)[1])
    assert token > int(held[1])

    cluster.call("break_lock", lock=f"kube/default/{name}", token=token, lock_delay_ms=0)
    wait_until(first.leads, "the first takes over")
    assert int(state(cluster, name)[1]) > token
    assert first.release() and ended(cluster, name) == "released"


def test_patches_keep_a_lease_until_they_stop(cluster):
    first, second = (Fabric8(cluster, "kept", identity, MERGE, None) for identity in ("first", "second"))
    assert first.leads(4)
    held = state(cluster, "kept")
    send(cluster, "POST", LEASES, lease("kept-clock", "a", seconds=4))
    wait_until(lambda: first.leads(4) and state(cluster, "kept-clock")[0] != "a", "a later Lease expires")
    assert state(cluster, "kept") == held
    wait_until(second.leads, "the second takes over")
    assert ended(cluster, "kept") == "expired"


def test_woken_patcher_cannot_touch_the_next_hold(cluster):
    woken, successor = (KubeLeaderElection(cluster, "woken", identity, MERGE, "") for identity in ("woken", "successor"))
    assert woken.leads() and woken.release()
    assert not woken.write(leaseDurationSeconds=60)
    assert successor.leads()
    held = state(cluster, "woken")
    assert not woken.write(leaseDurationSeconds=60) and not woken.release()
    assert not woken.write(holderIdentity="woken", leaseDurationSeconds=60)
    assert state(cluster, "woken") == held


def test_apply_creates_and_json_patch_renews_releases_and_acquires(cluster):
    assert patch(cluster, "operations", lease("operations", "a"))[0] == 404
    status, _, headers = patch(cluster, "operations", lease("operations", "a"), APPLY)
    assert status == 201
    is_mine = operation("test", HOLDER, "a")
    renewal = [
        is_mine,
        operation("replace", "/spec/renewTime", NOW),
        {"op": "copy", "from": "/spec/renewTime", "path": "/spec/acquireTime"},
    ]
    assert patch(cluster, "operations", renewal, JSON_PATCH)[2]["Palisade-Token"] == headers["Palisade-Token"]
    status, free, _ = patch(cluster, "operations", [is_mine, operation("remove", HOLDER)], JSON_PATCH)
    assert status == 200 and "holderIdentity" not in free["spec"]
    assert patch(cluster, "operations", [operation("add", HOLDER, "b")], JSON_PATCH)[0] == 422
    assert patch(cluster, "operations", [operation("add", HOLDER, "b"), operation("replace", SECONDS, 60)], JSON_PATCH)[0] == 200
    assert state(cluster, "operations")[0] == "b"


def test_kubectl_patches(cluster, context, tmp_path):
    kubectl = ["kubectl", "--kubeconfig", kubeconfig_for(cluster, context, 0), "--cache-dir", tmp_path]
    apply = ["apply", "--server-side", "--validate=false", "-f", "-"]
    subprocess.run([*kubectl, *apply], input=json.dumps(KIND | lease("applied", "a")), text=True, check=True, timeout=60)
    release = json.dumps(lease("applied", None, state(cluster, "applied")[1]))
    subprocess.run([*kubectl, "patch", "lease", "applied", "-p", release], check=True, timeout=60)
    assert ended(cluster, "applied") == "released"


@pytest.fixture(scope="module")
def held(cluster):
    send(cluster, "POST", LEASES, lease("held", "a", seconds=3600))
    return state(cluster, "held")


@pytest.mark.parametrize(
    ("media_type", "body", "status"),
    [
        (MERGE, [], 400),
        (MERGE, {"spec": {"holderIdentity": 7}}, 400),
        (MERGE, lease("other", "a"), 400),
        (MERGE, lease("held", "a") | {"kind": "Pod"}, 400),
        (JSON_PATCH, {}, 400),
        (JSON_PATCH, [operation("swap", HOLDER)], 400),
        (MERGE, {"spec": {"renewTime": NOW}}, 409),
        (MERGE, {"spec": {"holderIdentity": None}}, 409),
        (MERGE, {"spec": {"renewTime": NOW, "acquireTime": NOW, "leaseDurationSeconds": 1}}, 409),
        (MERGE, lease("held", ""), 409),
        (MERGE, lease("held", "b"), 409),
        (MERGE, lease("held", "a", 7), 409),
        (MERGE, lease("held", "a", seconds=3601), 409),
        (JSON_PATCH, [operation("remove", HOLDER)], 409),
        (JSON_PATCH, [operation("test", HOLDER, "b"), operation("remove", HOLDER)], 409),
        ("application/json", lease("held", "a"), 415),
        (MERGE, {"metadata": {"labels": {"a": "b"}}}, 422),
        (STRATEGIC, {"spec": {"$patch": "delete", "holderIdentity": "a"}}, 422),
        (JSON_PATCH, [operation("test", HOLDER, "a")] * 65, 422),
        (JSON_PATCH, [operation("add", "/a" * 50_000, 1)], 422),
        (JSON_PATCH, [operation("add", HOLDER + "/a", 1)], 422),
        (JSON_PATCH, [{"op": "copy", "from": "/spec", "path": "/spec/a"}], 422),
    ],
    ids=lambda value: str(value)[-32:],
)
def test_patch_that_cannot_be_served_gets_a_status(cluster, held, media_type, body, status):
    assert patch(cluster, "held", body, media_type)[0] == status
    assert state(cluster, "held") == held
