"""The fixture that pytest offers once this package is installed."""

import contextlib
import os
import tempfile
import warnings
from collections.abc import Iterator
from pathlib import Path

import pytest

from . import _context, _test_run
from ._engine import users
from ._nodes import Link, Nodes
from .testing import LocalCluster, _cluster


@pytest.fixture
def palisade_cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalCluster]:
    """Starts an empty cluster for this test. All clients use it, also those that exist already, and those of child processes."""
    with _only_cluster(monkeypatch) as cluster:
        yield cluster


@pytest.fixture(scope="session", autouse=True)
def _palisade_session_cluster(request: pytest.FixtureRequest) -> Iterator[None]:
    """Serves the code that runs outside `palisade_cluster`, such as Django's migration of the test database."""
    is_used = any("palisade_cluster" in getattr(item, "fixturenames", ()) for item in request.session.items)
    with pytest.MonkeyPatch.context() as patch, contextlib.ExitStack() as stack:
        if is_used and not os.environ.get("PALISADE_TEST_CLUSTER"):
            # Without the program, only the tests that ask for a cluster should fail.
            with contextlib.suppress(RuntimeError):
                stack.enter_context(_only_cluster(patch))
                stack.enter_context(_notes_in_summary(patch, request.config))
        if _test_run.is_running():
            # The tests may write to a protected table without any import of the fence.
            from .fence._notices import listen_in_tests

            listen_in_tests()
        yield


@contextlib.contextmanager
def _notes_in_summary(patch: pytest.MonkeyPatch, config: pytest.Config) -> Iterator[None]:
    """Shows the notes among pytest's warnings. They skip its filters, which could turn them into errors."""
    with tempfile.TemporaryDirectory(prefix="palisade-") as folder:
        notes = Path(folder, "notes")
        notes.touch()
        patch.setenv("PALISADE_TEST_NOTES", str(notes))
        yield
        for line in sorted(set(notes.read_text("utf-8").splitlines())):
            message = warnings.WarningMessage(UserWarning(line), UserWarning, "palisade", 0)
            arguments = {"warning_message": message, "when": "runtest", "nodeid": "", "location": None}
            config.hook.pytest_warning_recorded.call_historic(kwargs=arguments)


@contextlib.contextmanager
def _only_cluster(patch: pytest.MonkeyPatch) -> Iterator[LocalCluster]:
    """Afterwards, the clients return to an enclosing test cluster, but never to a real one: their threads may still run."""
    enclosing = os.environ.get("PALISADE_TEST_CLUSTER")
    with _cluster() as cluster:
        patch.setenv("PALISADE_CONTEXT", str(cluster.context))
        patch.setenv("PALISADE_TEST_CLUSTER", str(cluster.context))
        patch.delenv("PALISADE_ENDPOINTS", raising=False)
        _move_clients(cluster.context)
        try:
            yield cluster
        finally:
            if enclosing:
                _move_clients(Path(enclosing))


def _move_clients(path: Path) -> None:
    context = _context.read(path)
    for link in users():
        if isinstance(link, Link) and link.context.path not in _context.local_contexts:
            link.nodes = Nodes(context, link.nodes.ttl)
