"""Runs the `docker compose` commands of docs/operate/docker.md and docs/operate/monitoring.md."""

import json
import os
import re
import shutil
import sys
import tempfile
import unittest
import urllib.parse
import urllib.request
from pathlib import Path

import yaml
from support import PROGRAM, REPOSITORY, code_blocks, docker, import_image, palisade_image, retry, run, unique_name

COMPOSE_FILE = REPOSITORY / "docker-compose.yml"
NODES = ["n1", "n2", "n3"]
# The variables for the published ports, with their defaults.
PORTS = dict(re.findall(r"\$\{(PALISADE_\w+_PORT):-(\d+)\}", COMPOSE_FILE.read_text()))
# A shell function for machines without Docker's Compose plugin: it turns `docker compose` into `docker-compose`.
WITHOUT_PLUGIN = 'docker() { if [ "$1" = compose ]; then docker-compose "${@:2}"; else command docker "$@"; fi; }\n'


class Project:
    """A Compose project with its own name, image, ports and home folder. It prints its logs after a failure."""

    def __init__(self, home, overrides):
        """`overrides` has settings that replace those of docker-compose.yml, by service."""
        project = unique_name()
        self.project_filter = f"--filter=label=com.docker.compose.project={project}"
        # Docker resolves the names of running containers. Queries for stopped ones must fail soon, and stay on this machine.
        dns = {"dns": ["127.0.0.1"], "dns_search": ["."], "dns_opt": ["timeout:1", "attempts:1"]}
        services = {name: dns | overrides.get(name, {}) for name in [*NODES, "client", *overrides]}
        Path(home, "override.yml").write_text(yaml.safe_dump({"services": services}))
        Path(home, "palisade").symlink_to(PROGRAM)
        self.functions = "" if docker("compose", "version", check=False) else WITHOUT_PLUGIN
        self.environment = {
            "DOCKER_CONFIG": str(Path.home() / ".docker"),
            **{name: value for name, value in os.environ.items() if name.startswith("DOCKER_")},
            "HOME": home,
            "PATH": f"{home}:{os.environ['PATH']}",
            "COMPOSE_FILE": f"{COMPOSE_FILE}:{home}/override.yml",
            "COMPOSE_PROJECT_NAME": project,
            "COMPOSE_HTTP_TIMEOUT": "180",
            "PALISADE_IMAGE": palisade_image(),
            # For port 0, Docker chooses a free one.
            **dict.fromkeys(PORTS, "0"),
        }

    def shell(self, script, **options):
        return run("bash", "-ec", self.functions + script, cwd=REPOSITORY, env=self.environment, **options)

    def containers(self, *filters):
        """Returns the services that have a container, in alphabetical order."""
        service_name = '--format={{.Label "com.docker.compose.service"}}'
        return sorted(docker("ps", "--all", self.project_filter, *filters, service_name).split())

    def address(self, service, port):
        """Returns the address on the host at which a service has published a port."""
        container = docker("ps", "--quiet", self.project_filter, f"--filter=label=com.docker.compose.service={service}")
        assert container, f"{service} doesn't run"
        return docker("port", container, port)

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(self.shell("docker compose --profile monitoring logs --tail=40", check=False), file=sys.stderr)
        self.shell("docker compose --profile monitoring down --volumes --remove-orphans --timeout 0", check=False)


class Operations(unittest.TestCase):
    def test_page_runs_a_cluster_and_connects_from_the_host(self):
        commands = code_blocks(REPOSITORY / "docs/operate/docker.md", "sh")["Start three nodes"]
        up, lock, kill, status, down, from_host = commands.split("\n", 5)
        with tempfile.TemporaryDirectory() as home, Project(home, {}) as project:
            project.shell(up)
            # A reader takes some seconds between two commands. Here, a busy machine may still be electing a leader.
            retry(lambda: self.assertEqual(project.containers("--filter=health=healthy"), NODES))
            retry(lambda: self.assertIn("nightly", project.shell(lock)))
            project.shell(kill)
            retry(lambda: self.assertIn("Degraded: n1 ", project.shell(status)))
            project.shell(down)
            self.assertEqual(project.containers(), [])

            project.shell(up)
            project.shell(from_host)
            # The context must name the default ports. This project has other ports, so `palisade lock` needs --endpoints.
            defaults = ",".join(f"127.0.0.1:{PORTS[f'PALISADE_{node.upper()}_PORT']}" for node in NODES)
            self.assertIn(defaults, project.shell("palisade context show").split())
            endpoints = ",".join(project.address(node, 7170) for node in NODES)
            selected = "~/.config/palisade/current.json"
            retry(lambda: project.shell(f"palisade --context {selected} --endpoints {endpoints} lock host -- true"))


class Monitoring(unittest.TestCase):
    def test_prometheus_sees_two_of_three_nodes_stop(self):
        up, stop = code_blocks(REPOSITORY / "docs/operate/monitoring.md", "sh")["Try it"].splitlines()
        with tempfile.TemporaryDirectory() as home, Project(home, monitoring_overrides(home)) as project:
            project.shell(up)
            prometheus, alertmanager = project.address("prometheus", 9090), project.address("alertmanager", 9093)
            retry(lambda: self.assertEqual(instances(prometheus, "up == 1"), ["n1:7172", "n2:7172", "n3:7172"]))
            retry(lambda: get(f"http://{alertmanager}/api/v2/status"))
            project.shell(stop)
            retry(lambda: self.assertEqual(instances(prometheus, "up == 0"), ["n2:7172", "n3:7172"]))
            # The alert fires after it has been pending for a minute. tests/suites/monitoring checks that it arrives.
            retry(lambda: self.assertTrue(query(prometheus, 'ALERTS{alertname="PalisadeNoQuorum"}')))


def monitoring_overrides(folder):
    """Returns settings that replace the public images by this machine's programs, and leave Grafana out."""
    templates = Path("/usr/share/prometheus/alertmanager").glob("*.tmpl")
    image = import_image([shutil.which("prometheus"), shutil.which("prometheus-alertmanager"), *templates])
    # With the real intervals, each check would wait for up to 15 s.
    config = yaml.safe_load((REPOSITORY / "deploy/monitoring/prometheus.yml").read_text())
    config["global"] |= {"scrape_interval": "1s", "evaluation_interval": "1s"}
    Path(folder, "prometheus.yml").write_text(yaml.safe_dump(config))
    # The paths are those of the public images.
    prometheus = "prometheus --config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/prometheus"
    alertmanager = "prometheus-alertmanager --config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager"
    return {
        "prometheus": {
            "image": image,
            "command": prometheus,
            "volumes": [f"{folder}/prometheus.yml:/etc/prometheus/prometheus.yml:ro"],
        },
        "alertmanager": {"image": image, "command": f"{alertmanager} --cluster.listen-address="},
        # An override can't remove a service, and Compose pulls the image even if it starts no container.
        "grafana": {"image": image, "deploy": {"replicas": 0}},
    }


def get(url):
    """Returns the JSON document at an address. A server that still starts causes an error that `retry` accepts."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=60) as response:
            return json.load(response)
    except OSError as error:
        raise AssertionError(f"could not get {url}: {error}") from error


def query(prometheus, expression):
    return get(f"http://{prometheus}/api/v1/query?query={urllib.parse.quote(expression)}")["data"]["result"]


def instances(prometheus, expression):
    return sorted(series["metric"]["instance"] for series in query(prometheus, expression))
