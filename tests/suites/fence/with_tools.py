"""Tries the tools that take long to install or to start. `run --tools` selects this file."""

import os
import shutil
from pathlib import Path

from site_under_test import psql
from test_drill import PROGRAMS, assert_passes_twice
from test_neighbors import BENCH, copy_of, protect, subscriber_of, web_application

TOOLS = Path(os.environ["PALISADE_TOOLS"])
PARTMAN = """CREATE SCHEMA partman; CREATE EXTENSION pg_partman SCHEMA partman; CREATE EXTENSION pg_repack;
    CREATE SCHEMA logs AUTHORIZATION owner CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id);
    SELECT partman.create_parent('logs.events', 'id', 'native', '10')"""


def test_drill_passes_twice_with_pandas(site):
    assert_passes_twice(site, [TOOLS / "python", PROGRAMS / "pandas_job.py"])


def test_drill_passes_twice_with_dbt(site):
    project = shutil.copytree(PROGRAMS / "dbt", site.home / "dbt")
    assert_passes_twice(site, ["env", "-C", project, TOOLS / "dbt", "run"])


def test_application_runs_through_all_maintenance(site, new_site):
    site.sql(f"{PARTMAN}; ALTER TABLE orders ADD PRIMARY KEY (run)")
    autogenerate = [TOOLS / "python", PROGRAMS / "autogenerate.py", site.home / "models"]
    with web_application(site) as wait_for_progress:
        site.tool(*autogenerate)
        for _ in range(2):
            protect(site)
            # These have no exempt role, so maintenance must get by without a token.
            site.protect("logs.events")
        assert site.tool(*autogenerate) == "[]\n"
        assert len(copy_of(site, new_site()).status()["tables"]) == len(BENCH) + 2
        with subscriber_of(site) as wait_for_copy:
            site.tool("pg_repack", "--no-kill-backend", "--table=orders", "--table=pgbench_accounts", "--parent-table=logs.events")
            assert site.fenced(*psql("INSERT INTO logs.events VALUES (45)")).returncode == 0
            site.sql("CALL partman.run_maintenance_proc()")
            site.assert_refused("TRUNCATE logs.events_p80")
            site.assert_writes(PGUSER="job")
            wait_for_copy(1)
        site.assert_refused("DELETE FROM orders")
        assert site.status()["problems"] == []
        wait_for_progress()
        site.must("fence", "uninstall", "--yes")
