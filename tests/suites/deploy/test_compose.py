"""Runs the `docker compose` commands of docs/operate/docker.md and docs/operate/monitoring.md."""

import json
import os
import re
import shutil
import sys
import tempfile
import time
import unittest
import urllib.parse
import urllib.request
from pathlib import Path

import yaml
from support import (
    PROGRAM,
    REPOSITORY,
    base_image,
    build_image,
    code_blocks,
    docker,
    import_image,
    logs,
    palisade_image,
    retry,
    run,
    unique_name,
)

COMPOSE_FILE = REPOSITORY / "docker-compose.yml"
PAGE = REPOSITORY / "docs/operate/docker.md"
NODES = ["n1", "n2", "n3"]
# The variables for the published ports, with their defaults.
PORTS = dict(re.findall(r"\$\{(PALISADE_\w+_PORT):-(\d+)\}", COMPOSE_FILE.read_text()))
# A shell function for machines without Docker's Compose plugin: it turns `docker compose` into `docker-compose`.
WITHOUT_PLUGIN = 'docker() { if [ "$1" = compose ]; then docker-compose "${@:2}"; else command docker "$@"; fi; }\n'


class Project:
    """A Compose project with its own name, image, ports and home folder. It prints its logs after a failure."""

    def __init__(self, home, overrides, *, file=COMPOSE_FILE, image=None):
        """`overrides` has settings that replace those of the file, by service."""
        project = unique_name()
        self.project_filter = f"--filter=label=com.docker.compose.project={project}"
        self.home, self.services = home, {}
        own = [*NODES, "init", "client"] if file.name == COMPOSE_FILE.name else []
        self.override({name: {} for name in own} | overrides)
        Path(home, "palisade").symlink_to(PROGRAM)
        self.functions = "" if docker("compose", "version", check=False) else WITHOUT_PLUGIN
        self.environment = {
            "DOCKER_CONFIG": str(Path.home() / ".docker"),
            **{name: value for name, value in os.environ.items() if name.startswith("DOCKER_")},
            "HOME": home,
            "PATH": f"{home}:{os.environ['PATH']}",
            "COMPOSE_FILE": f"{file}:{home}/override.yml",
            "COMPOSE_PROJECT_NAME": project,
            "COMPOSE_HTTP_TIMEOUT": "180",
            "PALISADE_IMAGE": image or palisade_image(),
            # For port 0, Docker chooses a free one.
            **dict.fromkeys(PORTS, "0"),
        }

    def override(self, overrides):
        # Docker resolves the names of running containers. Queries for stopped ones must fail soon, and stay on this machine.
        dns = {"dns": ["127.0.0.1"], "dns_search": ["."], "dns_opt": ["timeout:1", "attempts:1"]}
        self.services |= {name: dns | settings for name, settings in overrides.items()}
        Path(self.home, "override.yml").write_text(yaml.safe_dump({"services": self.services}))

    def shell(self, script, **options):
        return run("bash", "-ec", self.functions + script, cwd=REPOSITORY, env=self.environment, **options)

    def containers(self, *filters):
        """Returns the services that have a container, in alphabetical order."""
        service_name = '--format={{.Label "com.docker.compose.service"}}'
        return sorted(docker("ps", "--all", self.project_filter, *filters, service_name).split())

    def container(self, service):
        container = docker("ps", "--quiet", self.project_filter, f"--filter=label=com.docker.compose.service={service}")
        assert container, f"{service} doesn't run"
        return container

    def address(self, service, port):
        """Returns the address on the host at which a service has published a port."""
        return docker("port", self.container(service), port)

    def start_and_wait_for_init(self):
        self.shell("docker compose up -d")
        init = docker("ps", "--all", "--quiet", self.project_filter, "--filter=label=com.docker.compose.service=init")
        assert docker("wait", init) == "0", logs(init)

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(self.shell("docker compose --profile monitoring logs --tail=40", check=False), file=sys.stderr)
        self.shell("docker compose --profile monitoring down --volumes --remove-orphans --timeout 0", check=False)


class Operations(unittest.TestCase):
    def test_page_runs_a_cluster_and_connects_from_the_host(self):
        commands = code_blocks(PAGE, "sh")["Start three nodes"]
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

    def test_emptied_volumes_wait_for_the_admin(self):
        init = re.search(r"`(docker compose run [^`]* init)`", PAGE.read_text())[1]
        client = "docker compose run --rm -T client"
        lock = f"{client} lock nightly -- true"
        with tempfile.TemporaryDirectory() as home, Project(home, {}) as project:
            project.start_and_wait_for_init()
            retry(lambda: project.shell(lock))
            project.shell("docker compose down")
            docker("volume", "rm", *(f"{project.environment['COMPOSE_PROJECT_NAME']}_{node}" for node in NODES))

            project.start_and_wait_for_init()
            retry(lambda: self.assertIn("palisade init", project.shell(f"{client} status || true")))
            # This would fail if anything had created a cluster.
            project.shell(init)
            retry(lambda: project.shell(lock))


def job_service(base, palisade, heading):
    """Returns the page's service `job`, for a user that its image doesn't know. The job runs until /tmp/end exists."""
    copy = code_blocks(PAGE, "dockerfile")["Run your job"].replace("=palisade ", f"={palisade} ")
    job = "#!/bin/sh\necho started $PALISADE_TOKEN\nuntil [ -e /tmp/end ]; do sleep 0.2; done\npalisade check\n"
    image = build_image(f"FROM {base}\n{copy}COPY job /job\n", job=job)
    service = yaml.safe_load(code_blocks(PAGE, "yaml")[heading])["services"]["job"]
    return service | {"image": image, "user": "12345:12345"}


def start_job(project):
    project.shell("docker compose up -d job")
    job = project.container("job")
    retry(lambda: unittest.TestCase().assertIn("started", docker("logs", job)))
    return job


def finish_job(job):
    docker("exec", job, "touch", "/tmp/end")
    assert docker("wait", job) == "0", logs(job)


def check_job_survives_the_leader(project):
    retry(lambda: unittest.TestCase().assertEqual(project.containers("--filter=health=healthy"), NODES))
    job = start_job(project)
    leader = json.loads(project.shell("docker compose run --rm -T client status -o json"))["leader"]
    project.shell(f"docker compose kill {leader}")
    # Without renewals, the lease would end after 10 s.
    time.sleep(12)
    finish_job(job)


class OwnContainers(unittest.TestCase):
    def test_only_one_service_builds_the_image(self):
        services = yaml.safe_load(COMPOSE_FILE.read_text())["services"]
        self.assertEqual([name for name, service in services.items() if "build" in service], ["key"])

    def test_job_of_any_user_keeps_its_lock_when_the_leader_is_killed(self):
        job = job_service(base_image(), palisade_image(), "Run your job")
        with tempfile.TemporaryDirectory() as home, Project(home, {"job": job}) as project:
            project.shell("docker compose up -d init")
            check_job_survives_the_leader(project)

    def test_dev_is_one_service_of_another_file(self):
        heading = "A test cluster in your own Compose file"
        content = yaml.safe_load(code_blocks(PAGE, "yaml")[heading].replace("127.0.0.1:7170:", "127.0.0.1:0:"))
        content["services"]["palisade"]["image"] = palisade_image()
        content["services"]["job"] = job_service(base_image(), palisade_image(), heading)
        home = self.enterContext(tempfile.TemporaryDirectory())
        Path(home, "own.yml").write_text(yaml.safe_dump(content))
        with Project(home, {"palisade": {}, "job": {}}, file=Path(home, "own.yml")) as project:
            job = start_job(project)
            address = project.address("palisade", 7170)
            self.assertIn("held by", project.shell(f"palisade --endpoints {address} who nightly"))
            finish_job(job)
            project.shell(f"palisade --endpoints {address} lock host -- true")
            with self.assertRaisesRegex(AssertionError, "403"):
                get(urllib.request.Request(f"http://{address}/health", headers={"Host": "rebound.example"}))

            identity = "palisade --endpoints {} status -o json"
            before = json.loads(project.shell(identity.format(address)))["cluster_id"]
            project.shell("docker compose up -d --force-recreate palisade")
            after = retry(lambda: project.shell(identity.format(project.address("palisade", 7170))))
            self.assertEqual(json.loads(after)["cluster_id"], before)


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
