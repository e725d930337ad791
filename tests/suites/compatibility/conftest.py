"""Starts one object store for all tests that need it."""

import pytest
import store


@pytest.fixture(scope="session")
def s3():
    with store.temporary_store() as s3:
        yield s3
