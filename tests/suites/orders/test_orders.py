"""Checks both guarantees in every order of statements. Each control plants a bug, which the same scenarios must find."""

import itertools
import os
import re

import databases
import pytest
from mysql_store import Mysql
from postgres_store import Postgres, prepare_server
from programs import Program, Scenario
from schedules import search
from sqlite_store import Sqlite
from store_base import fence_sql, planted

IS_LONG = bool(os.environ.get("PALISADE_LONG_SEARCH"))
STORES = {
    "postgres": (Postgres, "postgres.sql"),
    "mysql": (Mysql, "mysql.sql"),
    "sqlite-wal": (Sqlite, "sqlite.sql"),
    "sqlite-delete": (Sqlite, "sqlite.sql"),
}
STALE_WRITE, MISSED_WRITE = "has committed a write after", "hasn't seen the write of"
EITHER = f"{STALE_WRITE}|{MISSED_WRITE}"


def programs(kind, twist=""):
    return [Program(way, level, twist) for level in kind.LEVELS for way in kind.WAYS]


def two_holders(kind):
    for mark in ("admitted", "claimed", "missing"):
        for pair in itertools.product(programs(kind), repeat=2):
            yield Scenario(pair, mark)


def early_snapshots(kind):
    """The transaction of the next holder has begun before its claim has ended. The level of A matters only in the long run."""
    twists = ["reads another table first", "claims in its transaction", "reads and then claims in its transaction"]
    # In SQLite, the holder's own transaction would block such a claim.
    if kind is not Sqlite:
        twists.append("reads before it claims on another connection")
    # MySQL runs nothing at a commit, so there a claim counts only for the reads after its transaction.
    if kind is not Mysql:
        twists.append("reads the set in the transaction of its claim")
    earlier = programs(kind)[: None if IS_LONG else len(kind.WAYS)]
    for twist in twists:
        later = [program for program in programs(kind, twist) if IS_LONG or program.level in {"REPEATABLE READ", "DEFERRED"}]
        yield from map(Scenario, itertools.product(earlier, later))


def three_holders(kind):
    for level in kind.LEVELS:
        for ways in itertools.product(kind.WAYS, repeat=3):
            yield Scenario(tuple(Program(way, level, "writes right after its read") for way in ways))


def interruptions(kind):
    for twist in ("undoes its first try with a savepoint", "loses its connection"):
        for plain, twisted in itertools.product(programs(kind), programs(kind, twist)):
            if plain.level == twisted.level:
                yield from (Scenario((plain, twisted)), Scenario((twisted, plain)))


GROUPS = [two_holders, early_snapshots, *[three_holders, interruptions] * IS_LONG]
# For each file, a bug that each group must find. The first text is replaced by the second one.
COMMON_BUGS = {
    "postgres.sql": ("AND pg_advisory_xact_lock_shared(key) IS NOT NULL", ""),
    "mysql.sql": ("ON DUPLICATE KEY UPDATE calls = calls;", "ON DUPLICATE KEY UPDATE mark = token;"),
    "sqlite.sql": ("AND mark > NEW.token;", "AND FALSE;"),
}
# A bug can also be the SQL of a release.
BUGS = [(name, group, COMMON_BUGS[file], EITHER) for name, (_, file) in STORES.items() for group in GROUPS] + [
    ("postgres", two_holders, "1e0699e", MISSED_WRITE),
    ("postgres", two_holders, ("AND pg_catalog.pg_try_advisory_xact_lock_shared(numbers[3])", ""), STALE_WRITE),
    ("postgres", two_holders, ("'by_token', numbers[3])), known)", "'by_token', numbers[3])), 0)"), MISSED_WRITE),
    ("postgres", two_holders, ("WHEN 'by_id' THEN @_next_bound()", "WHEN 'by_id' THEN 1"), MISSED_WRITE),
    ("postgres", early_snapshots, ("(txid_snapshot_xmax(seen), bound)", "(1, 0)"), MISSED_WRITE),
    ("postgres", early_snapshots, ("WHERE oid >= 16384 AND NOT", "WHERE false AND NOT"), MISSED_WRITE),
    ("mysql", early_snapshots, "1e0699e", MISSED_WRITE),
    ("mysql", early_snapshots, ("find_in_set(seen, @palisade_behind) > 0", "FALSE"), MISSED_WRITE),
]


@pytest.fixture(scope="session")
def postgres():
    with databases.postgres() as folder:
        prepare_server(folder)
        yield folder


@pytest.fixture(scope="session")
def mysql():
    with databases.mysql() as socket:
        yield socket


def run_search(request, name, group, sql, **options):
    kind = STORES[name][0]
    place = name.removeprefix("sqlite-") if kind is Sqlite else request.getfixturevalue(name)
    scenarios = list(group(kind))
    with kind(place, sql) as store:
        report = search(store, scenarios, **options)
    print(report.failure or f"{len(scenarios)} scenarios, {report.schedules} schedules, {report.missed} not repeatable")
    return report


@pytest.mark.parametrize("group", GROUPS)
@pytest.mark.parametrize("name", STORES)
def test_both_guarantees_hold_in_every_order(request, name, group):
    report = run_search(request, name, group, fence_sql(STORES[name][1]))
    if report.failure:
        pytest.fail(report.failure, pytrace=False)
    assert report.missed * 100 <= report.schedules


@pytest.mark.parametrize(("name", "group", "bug", "fault"), BUGS)
def test_planted_bug_is_found(request, name, group, bug, fault):
    file = STORES[name][1]
    sql = fence_sql(file, bug) if isinstance(bug, str) else planted(fence_sql(file), *bug)
    assert re.search(fault, run_search(request, name, group, sql).failure)


@pytest.mark.skipif(not IS_LONG, reason="it repeats two whole searches")
@pytest.mark.parametrize("group", [two_holders, early_snapshots])
@pytest.mark.parametrize("name", ["postgres", "mysql"])
def test_what_was_right_with_the_last_release_is_not_refused(request, name, group):
    file = STORES[name][1]
    released = run_search(request, name, group, fence_sql(file, "1e0699e"), stops_at_fault=False)
    current = run_search(request, name, group, fence_sql(file))
    # A schedule with a refusal is shorter, because the refused holder takes no more steps.
    smooth = {(scenario, path[:length]) for scenario, path in released.smooth for length in range(len(path) + 1)}
    assert released.smooth & current.smooth
    assert not [story for schedule, story in current.refused.items() if schedule in smooth][:1]
