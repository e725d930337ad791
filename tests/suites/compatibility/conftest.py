"""Starts one object store for all tests that need it."""

import pytest
import store

# Without this, a failed assertion in these modules would show no values.
pytest.register_assert_rewrite("first_release", "stored_bucket", "stored_jobs")


@pytest.fixture(scope="session")
def s3():
    with store.temporary_store() as s3:
        yield s3
