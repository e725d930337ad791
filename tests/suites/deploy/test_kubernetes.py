"""Checks the Kubernetes manifest against the schemas, and runs the procedures of docs/operate/kubernetes.md on its pods in Docker."""

import copy
import re
import tempfile
import time
import unittest

import kubernetes_validate
import yaml
from cluster import wait_until
from stateful_set import CONTAINER, DOCUMENTS, MANIFEST, POD, PORTS, SET, StatefulSet, pod_name
from support import PROGRAM, REPOSITORY, TIMEOUT, Sandbox, base_image, code_blocks, docker, logs, palisade_image, retry, run

PAGE = REPOSITORY / "docs/operate/kubernetes.md"
COMMANDS = code_blocks(PAGE, "sh")
OLDEST_KUBERNETES = re.search(r"Kubernetes (\S+) or later", PAGE.read_text())[1]
NEWEST_KUBERNETES = "1.37"


def commands_in_pod(heading):
    """Returns the words of each `palisade` command that a section runs with `kubectl exec`."""
    return [command.split() for command in re.findall(rf"exec {pod_name(0)} -- (palisade .*)", COMMANDS[heading])]


class Manifest(unittest.TestCase):
    def test_manifest_and_example_match_the_schemas(self):
        example = yaml.safe_load(code_blocks(PAGE, "yaml")["Connect an application"])
        for document in [*DOCUMENTS, example]:
            for version in [OLDEST_KUBERNETES, NEWEST_KUBERNETES]:
                kubernetes_validate.validate(document, version, strict=True)

    def test_schemas_reject_an_unknown_field(self):
        wrong = copy.deepcopy(MANIFEST["StatefulSet"])
        wrong["spec"]["template"]["spec"]["containers"][0]["readynessProbe"] = {}
        with self.assertRaises(kubernetes_validate.ValidationError):
            kubernetes_validate.validate(wrong, NEWEST_KUBERNETES, strict=True)

    def test_image_has_the_version_of_the_program(self):
        self.assertEqual(CONTAINER["image"], f"palisade:{run(PROGRAM, '--version').split()[1]}")

    def test_pods_find_each_other_before_they_are_ready(self):
        service = MANIFEST["Service"]
        self.assertEqual(SET["podManagementPolicy"], "Parallel")
        self.assertEqual(SET["serviceName"], service["metadata"]["name"])
        self.assertEqual(service["spec"]["clusterIP"], "None")
        self.assertTrue(service["spec"]["publishNotReadyAddresses"])

    def test_selectors_and_ports_match_the_pods(self):
        service, budget, policy = (MANIFEST[kind]["spec"] for kind in ["Service", "PodDisruptionBudget", "NetworkPolicy"])
        pods = {"matchLabels": SET["template"]["metadata"]["labels"]}
        for selector in [SET["selector"], {"matchLabels": service["selector"]}, budget["selector"], policy["podSelector"]]:
            self.assertEqual(selector, pods)
        self.assertEqual({port["name"]: port["port"] for port in service["ports"]}, PORTS)
        callers = {port["port"]: rule.get("from") for rule in policy["ingress"] for port in rule["ports"]}
        self.assertEqual(callers, {PORTS["clients"]: None, PORTS["metrics"]: None, PORTS["peers"]: [{"podSelector": pods}]})

    def test_pods_have_the_settings_of_restricted_security(self):
        required = {
            "runAsNonRoot": True,
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        }
        security = POD["securityContext"] | CONTAINER["securityContext"]
        self.assertEqual({key: security.get(key) for key in required}, required)


class Pods(unittest.TestCase):
    def test_lock_survives_restarts_a_lost_volume_and_scaling(self):
        with tempfile.TemporaryDirectory() as folder, Sandbox() as sandbox:
            self.start_cluster(sandbox, palisade_image(), folder)
            holder = self.start_holder(sandbox, folder)
            for step in [self.restart_pods, self.replace_volume, self.scale_up, self.scale_down, self.scale_up]:
                step()
                self.wait_until_all_pods_vote()
                # /tmp/grant has the variables that `palisade lock` gave to the job. `palisade check` succeeds only if the
                # sequencer in them is still current, so the lock was never lost.
                retry(lambda: docker("exec", holder, "bash", "-c", "source /tmp/grant && palisade check"))
            docker("exec", holder, "touch", "/tmp/done")
            self.assertEqual(docker("wait", holder), "0")
            self.check_that_empty_pods_create_no_second_cluster()

    def start_cluster(self, sandbox, image, folder):
        script = 'palisade() { "$0" "$@"; }\n' + COMMANDS["Create the cluster key"]
        run("/bin/bash", "-ec", script, PROGRAM, cwd=folder, env={"HOME": folder})
        namespace, secret = re.search(r"-n (\S+) create secret generic (\S+)", COMMANDS["Start the cluster"]).groups()
        self.pods = StatefulSet(sandbox, image, namespace, {secret: folder})
        self.pods.start(*range(SET["replicas"]))
        # Kubernetes must not restart pods that wait for `palisade init`.
        self.pods.wait_for("startupProbe")
        self.pods.wait_for("livenessProbe")
        self.assertFalse(self.pods.passes(0, "readinessProbe"))
        init, lock = commands_in_pod("Start the cluster")
        docker("exec", self.pods.containers[0], *init)
        self.wait_until_all_pods_vote()
        self.execute(lock)

    def start_holder(self, sandbox, folder):
        job = "export > /tmp/grant; echo working; until [ -e /tmp/done ]; do sleep 1; done"
        holder = sandbox.start(
            "holder",
            f"--volume={PROGRAM}:/usr/local/bin/palisade:ro",
            f"--volume={folder}/root.json:/root.json:ro",
            base_image(),
            *["palisade", "--context=/root.json", "lock", "--ttl=60s", "held", "--", "bash", "-c", job],
        )
        wait_until(lambda: "working" in logs(holder), "the grant", TIMEOUT)
        return holder

    def restart_pods(self):
        for index in sorted(self.pods.containers, reverse=True):
            self.assertEqual(self.pods.delete(index), 0)
            self.pods.start(index)
            self.pods.wait_for("readinessProbe")

    def replace_volume(self):
        # Pod 0 is the hardest case: it has created the cluster.
        self.delete_with_claims(0)
        self.pods.start(0)

    def scale_up(self):
        self.pods.start(3, 4)

    def scale_down(self):
        self.execute(*commands_in_pod("Scale back to three"))
        self.delete_with_claims(3, 4)

    def check_that_empty_pods_create_no_second_cluster(self):
        """Pods 0 to 2 lose their data while pods 3 and 4 still have theirs. The empty pods must wait, and not bootstrap."""
        self.delete_with_claims(0, 1, 2)
        self.pods.start(0, 1, 2)
        # Kubernetes must not restart pods that wait for a quorum.
        self.pods.wait_for("startupProbe")
        self.pods.wait_for("livenessProbe")
        for _ in range(10):
            time.sleep(0.5)
            self.assertFalse(self.pods.passes(0, "readinessProbe"))

    def delete_with_claims(self, *indexes):
        for index in indexes:
            self.pods.delete(index)
            self.pods.delete_claim(index)

    def execute(self, command):
        """Runs a command in the first pod. It repeats the command, because a leader change can make it fail."""
        retry(lambda: docker("exec", self.pods.containers[0], *command))

    def wait_until_all_pods_vote(self):
        self.pods.wait_for("readinessProbe")
        count = len(self.pods.containers)
        healthy = f"Healthy: .* {count} of {count} voters"
        retry(lambda: self.assertRegex(docker("exec", self.pods.containers[0], "palisade", "status"), healthy))
