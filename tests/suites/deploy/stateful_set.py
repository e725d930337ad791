"""Runs the pods of the Kubernetes manifest as Docker containers, so that tests need no Kubernetes cluster.

Arguments, variables, user, mounts, probes and DNS names come from the manifest. Volumes get the owner and mode that Kubernetes
gives them. Scheduling, the NetworkPolicy, DNS caches and the delays of probes are left out.
"""

import contextlib
import http.client
import re

import yaml
from cluster import wait_until
from support import REPOSITORY, TIMEOUT, base_image, docker

DOCUMENTS = list(yaml.safe_load_all((REPOSITORY / "deploy/kubernetes/palisade.yaml").read_text()))
MANIFEST = {document["kind"]: document for document in DOCUMENTS}
SET = MANIFEST["StatefulSet"]["spec"]
POD = SET["template"]["spec"]
(CONTAINER,) = POD["containers"]
PORTS = {port["name"]: port["containerPort"] for port in CONTAINER["ports"]}


def pod_name(index):
    return f"{MANIFEST['StatefulSet']['metadata']['name']}-{index}"


def expand(text, variables):
    """Replaces each `$(NAME)` by the value of the variable, as Kubernetes does."""
    return re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], text)


class StatefulSet:
    def __init__(self, sandbox, image, namespace, secrets):
        """`secrets` maps the name of each Kubernetes Secret to a folder with its files."""
        self.sandbox, self.image, self.namespace, self.secrets = sandbox, image, namespace, secrets
        # The container of each running pod, by the index of the pod.
        self.containers = {}
        self._volumes = set()

    def start(self, *indexes):
        for index in indexes:
            name = pod_name(index)
            variables = self._variables(name)
            host = f"{name}.{SET['serviceName']}"
            self.containers[index] = self.sandbox.start(
                name,
                f"--network-alias={host}",
                f"--network-alias={host}.{self.namespace}.svc",
                *self._restrictions(),
                *(f"--env={key}={value}" for key, value in variables.items()),
                *(self._mount(name, mount) for mount in CONTAINER["volumeMounts"]),
                self.image,
                *(expand(argument, variables) for argument in CONTAINER["args"]),
            )

    def delete(self, index):
        """Stops a pod within its grace period, and returns its exit code. Its persistent volume stays."""
        container = self.containers.pop(index)
        docker("stop", "-t", POD["terminationGracePeriodSeconds"], container)
        code = int(docker("wait", container))
        docker("rm", container)
        return code

    def delete_claim(self, index):
        """Deletes the persistent volume of a pod, as deleting its PersistentVolumeClaim does."""
        (claim,) = SET["volumeClaimTemplates"]
        volume = f"{self.sandbox.name}-{claim['metadata']['name']}-{pod_name(index)}"
        docker("volume", "rm", volume)
        self._volumes.remove(volume)

    def passes(self, index, probe):
        """Returns whether a probe of a pod succeeds, for example "readinessProbe". Fails if the pod has exited."""
        request = CONTAINER[probe]["httpGet"]
        address = str(self.sandbox.addresses[self.containers[index]])
        connection = http.client.HTTPConnection(address, PORTS[request["port"]], CONTAINER[probe]["timeoutSeconds"])
        try:
            with contextlib.closing(connection):
                connection.request("GET", request["path"])
                return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            state = docker("inspect", "--format={{.State.Status}}", self.containers[index])
            assert state == "running", f"{pod_name(index)} has exited"
            return False

    def wait_for(self, probe):
        wait_until(lambda: all(self.passes(index, probe) for index in self.containers), f"the {probe} of all pods", TIMEOUT)

    def _variables(self, pod):
        fields = {"metadata.name": pod, "metadata.namespace": self.namespace}
        variables = {}
        for variable in CONTAINER["env"]:
            match variable:
                case {"name": name, "value": value}:
                    variables[name] = expand(value, variables)
                case {"name": name, "valueFrom": {"fieldRef": field}}:
                    variables[name] = fields[field["fieldPath"]]
                case _:
                    raise NotImplementedError(variable)
        return variables

    def _restrictions(self):
        """Returns the Docker options for the pod's security context and memory limit."""
        security = POD["securityContext"] | CONTAINER["securityContext"]
        return [
            f"--user={security['runAsUser']}:{security['runAsGroup']}",
            f"--group-add={security['fsGroup']}",
            f"--read-only={security['readOnlyRootFilesystem']}",
            f"--security-opt=no-new-privileges={not security['allowPrivilegeEscalation']}",
            f"--memory={CONTAINER['resources']['limits']['memory']}B",
            *(f"--cap-drop={capability}" for capability in security["capabilities"]["drop"]),
        ]

    def _mount(self, pod, mount):
        """Returns the Docker option for one entry of `volumeMounts`."""
        sources = {volume["name"]: volume for volume in POD["volumes"]}
        sources |= {claim["metadata"]["name"]: "claim" for claim in SET["volumeClaimTemplates"]}
        match sources[mount["name"]]:
            case {"emptyDir": _}:
                return f"--tmpfs={mount['mountPath']}"
            case {"secret": secret}:
                fill = f"install -m {secret.get('defaultMode', 0o644):o} /files/* ."
                volume = self._volume(mount["name"], fill, f"--volume={self.secrets[secret['secretName']]}:/files:ro")
            case "claim":
                volume = self._volume(f"{mount['name']}-{pod}", "mkdir lost+found")
            case other:
                raise NotImplementedError(other)
        # Without nocopy, Docker would give the volume the owner that its mount point has in the image.
        return f"--volume={volume}:{mount['mountPath']}:nocopy,{'ro' if mount.get('readOnly') else 'rw'}"

    def _volume(self, name, fill, *options):
        """Returns a volume that belongs to root and to the pod's fsGroup. The script `fill` initializes a new one."""
        volume = f"{self.sandbox.name}-{name}"
        if volume not in self._volumes:
            script = f"cd /volume; chgrp {POD['securityContext']['fsGroup']} .; chmod 2775 .; {fill}"
            docker("run", "--rm", "--network=none", f"--volume={volume}:/volume", *options, base_image(), "sh", "-ec", script)
            self._volumes.add(volume)
        return volume
