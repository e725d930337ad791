"""The fixture that pytest offers once this package is installed."""

from collections.abc import Iterator

import pytest

from .testing import LocalCluster, local_cluster


@pytest.fixture
def palisade_cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalCluster]:
    """Starts an empty cluster for this test. `connect()` and child processes find it through PALISADE_CONTEXT."""
    with local_cluster() as cluster:
        monkeypatch.setenv("PALISADE_CONTEXT", str(cluster.context))
        monkeypatch.delenv("PALISADE_ENDPOINTS", raising=False)
        yield cluster
