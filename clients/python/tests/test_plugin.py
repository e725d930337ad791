"""The tests of an application reach only test clusters."""

import pytest
from cluster import PROGRAM
from support import run

import palisade_locks
from palisade_locks.testing import local_cluster

TESTS = """
import os, pytest, palisade_locks
from palisade_locks.fence import Fence
from palisade_locks.web import Verifier

client = palisade_locks.connect(context=os.environ["PALISADE_CONTEXT"], ttl=60)
lock = client.lock("report")
verifier = Verifier(client, Fence("report"))
seen = [client.cluster_id()]

@pytest.fixture(scope="session")
def migration():
    seen.append(palisade_locks.connect().cluster_id())

@pytest.mark.parametrize("turn", [1, 2])
def test_job(migration, palisade_cluster, turn):
    with client.once("invoices", key="january") as run, lock as held:
        assert run and "report" in palisade_cluster.run("locks")
        assert verifier.verify(held.sequencer).token == held.token
    seen.append(client.cluster_id())
    assert len(set(seen)) == len(seen)

def test_without_the_fixture():
    assert client.cluster_id() == seen[1]
"""


def run_pytest(folder, text):
    (folder / "test_app.py").write_text(text)
    return run("-m", "pytest", "-q", "-p", "palisade_locks.pytest_plugin", cwd=folder)


@pytest.fixture(autouse=True)
def environment(cluster, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", str(cluster.context))
    monkeypatch.setenv("PALISADE_BIN", str(PROGRAM))


def test_objects_of_a_module_use_the_cluster_of_each_test(tmp_path):
    assert "3 passed" in run_pytest(tmp_path, TESTS)


def test_run_without_the_fixture_starts_no_cluster(cluster, tmp_path):
    run_pytest(tmp_path, f"import os\ndef test_it(): assert os.environ['PALISADE_CONTEXT'] == '{cluster.context}'")


def test_test_cluster_replaces_the_arguments_of_connect(cluster, client, monkeypatch, tmp_path):
    monkeypatch.setenv("PALISADE_TEST_CLUSTER", str(cluster.context))
    assert palisade_locks.connect(["no endpoint"], context=tmp_path / "production.json").cluster_id() == client.cluster_id()
    monkeypatch.setenv("PALISADE_CONTEXT", str(tmp_path / "production.json"))
    assert palisade_locks.connect().cluster_id() == client.cluster_id()


def test_local_cluster_can_be_chosen(cluster, client, monkeypatch):
    monkeypatch.setenv("PALISADE_TEST_CLUSTER", str(cluster.context))
    with local_cluster() as local:
        assert palisade_locks.connect(context=local.context).cluster_id() != client.cluster_id()
