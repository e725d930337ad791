"""Starts one cluster for all tests, and programs that take part in elections."""

import subprocess

import pytest
from cluster import Cluster, wait_until


@pytest.fixture(scope="session")
def cluster():
    with Cluster(has_fast_timers=True) as cluster:
        cluster.run("admin", "delay-rule", "kube/", "--max", "2s")
        yield cluster


@pytest.fixture(scope="session")
def context(cluster):
    return cluster.add_principal("controller", "acquire kube/default/*")


class Candidate:
    def __init__(self, command, environment, log):
        self._log = log
        with open(log, "wb") as output:
            self.process = subprocess.Popen(command, env=environment, stdout=output, stderr=output)

    def output(self):
        return self._log.read_text()

    def wait_for(self, text):
        wait_until(lambda: text in self.output() or self.process.poll() is not None, f"{self._log.stem} prints {text!r}", 120)
        assert text in self.output()


@pytest.fixture
def start(cluster, context, tmp_path):
    """Returns a function that starts a candidate, which ends with the test."""
    candidates = []

    def start_one(*command):
        environment = cluster.environment | {"PALISADE_CONTEXT": str(context)}
        candidates.append(Candidate(command, environment, tmp_path / f"candidate-{len(candidates)}.log"))
        return candidates[-1]

    yield start_one
    for candidate in candidates:
        candidate.process.kill()
        candidate.process.wait()
        print("---", *candidate.output().splitlines()[-12:], sep="\n")
