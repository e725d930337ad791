"""Runs unmodified Kubernetes programs with only a kubeconfig."""

import json
import subprocess
import sys
import time
from pathlib import Path

import pytest


def kubeconfig_for(cluster, context, node):
    path = cluster.folder / f"kubeconfig-{node}"
    path.write_text(cluster.run("--context", context, "context", "kubeconfig", "--server", cluster.endpoints[node]))
    return path


def scheduler(kubeconfig):
    config = kubeconfig.with_suffix(".scheduler")
    election = {"leaderElect": True, "resourceNamespace": "default", "resourceName": "scheduler"}
    settings = {"clientConnection": {"kubeconfig": str(kubeconfig)}, "delayCacheUntilActive": True, "leaderElection": election}
    config.write_text(
        json.dumps({"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration", **settings})
    )
    return ["kube-scheduler", f"--config={config}", "--secure-port=0"]


def test_second_candidate_leads_only_after_the_first_is_killed(cluster, context, start):
    """The three elections run at the same time, because each needs longer than its lease."""
    leader = cluster.leader()
    kubeconfig, elector = kubeconfig_for(cluster, context, (leader + 1) % 3), Path(__file__).with_name("elector.py")
    elections = [
        (lambda _: scheduler(kubeconfig), "ttempting to acquire", "uccessfully acquired lease"),
        (lambda name: [sys.executable, elector, "kubernetes", kubeconfig, name], "campaigns", "leads"),
        (lambda name: [sys.executable, elector, "kubernetes_asyncio", kubeconfig, name], "campaigns", "leads"),
    ]
    pairs = []
    for command, campaigns, leads in elections:
        first = start(*command("first"))
        first.wait_for(leads)
        pairs.append((first, start(*command("second")), leads))
        pairs[-1][1].wait_for(campaigns)
    with cluster.killed(leader):
        time.sleep(18)
    for first, second, leads in pairs:
        assert first.process.poll() is None and "stopped" not in first.output() and leads not in second.output()
        first.process.kill()
    for _, second, leads in pairs:
        second.wait_for(leads)
    assert cluster.lock("kube/default/kubernetes")["slots"][0]["held"]["holders"][0]["client"] == "second"
    # Although an earlier leader was lost, the node recognizes this release by its connection.
    pairs[0][1].process.terminate()
    pairs[0][1].process.wait(60)
    assert cluster.lock("kube/default/scheduler")["previous"]["ended"] == "released"


@pytest.mark.parametrize(
    ("words", "code", "expected"),
    [
        ("get leases", 0, "HOLDER"),
        ("get leases --all-namespaces --chunk-size 1", 0, "default     shown-2"),
        ("get lease shown-1 -o jsonpath={.spec.holderIdentity}", 0, "holder-1"),
        ("describe lease shown-1", 0, "holder-1"),
        ("get lease missing", 1, "(NotFound)"),
        ("get lease other --namespace billing", 1, "(Forbidden)"),
        ("delete lease shown-1", 1, "(MethodNotAllowed)"),
        ("get leases --selector a=b", 1, "labelSelector"),
    ],
)
def test_kubectl(cluster, context, tmp_path, words, code, expected):
    for number in (1, 2):
        cluster.call("lock", key=str(number) * 32, lock=f"kube/default/shown-{number}", client=f"holder-{number}", ttl_ms=600_000)
    command = ["kubectl", "--kubeconfig", kubeconfig_for(cluster, context, 0), "--cache-dir", tmp_path, *words.split()]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert result.returncode == code and expected in result.stdout + result.stderr, result
