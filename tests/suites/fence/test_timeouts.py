"""Runs `--fence postgres` with a role that has short timeouts."""

from site_under_test import psql

TIMEOUTS = {"lock_timeout": "50ms", "statement_timeout": "2s", "idle_in_transaction_session_timeout": "2s"}


def test_job_with_short_timeouts_takes_over(site):
    site.protect()
    site.assert_writes()
    frozen = site.connect()
    frozen.execute("BEGIN; SELECT palisade_share(cluster, lock, slot, mark) FROM palisade_marks; UPDATE orders SET run = 100")
    # The claim gives no grace period to the session of a command that has ended.
    frozen.execute("SET application_name = 'palisade:1a2b:1'")
    for name, timeout in TIMEOUTS.items():
        site.sql(f"ALTER ROLE owner IN DATABASE {site.name} SET {name} = '{timeout}'")
    done = site.fenced(*psql("UPDATE orders SET run = run + 1 RETURNING run, current_setting('lock_timeout')"), PGUSER="owner")
    assert (done.returncode, done.stdout) == (0, "2|50ms\nUPDATE 1\n"), done.stderr
