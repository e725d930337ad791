"""Checks the format in which a release records only what differs from its predecessor."""

import copy
import json

import difference
import pytest
from releases import FORMATS, RELEASES, predecessor

KEPT = [{"name": "a", "result": ["x"]}, {"name": "b", "result": []}]
OLD = {"steps": [*KEPT, {"name": "c", "result": ["x", "y"]}, {"name": "gone"}], "audit": ["z"]}
NEW = {"steps": [{"name": "new"}, *KEPT, {"name": "c", "result": ["w", "x"]}], "audit": ["z"]}
PIECES = [{"value": {"name": "new"}}, {"copy": [0, 2]}, {"from": 2, "fields": {"result": {"add": ["w"], "remove": ["y"]}}}]


def test_the_format_is_unchanged():
    stored = {"fields": {"steps": {"items": PIECES}}}
    assert difference.between(OLD, NEW) == stored
    assert difference.apply(OLD, stored) == NEW


def test_any_value_is_rebuilt_from_any_other():
    twice = [{"name": "a", "run": 1}, {"name": "a", "run": 2}]
    values = [OLD, NEW, KEPT, KEPT[::-1], twice, [], ["a", "b"], ["b", "a"], ["a", "a"], [1], {}, {"value": 1}, None, "a"]
    for old in values:
        for new in values:
            base = copy.deepcopy(old)
            assert difference.apply(base, difference.between(base, new)) == new
            assert base == old


@pytest.mark.parametrize("name", ["calls.json", "commands.json", "rust.json"])
def test_later_releases_store_only_a_difference(name):
    for release in sorted(set(RELEASES) - {"54ec172", "b73de67", "4b18279", "1e0699e"}):
        assert json.loads((FORMATS / release / name).read_text())["base"] == predecessor(release)
    assert predecessor("4360c38") == "1e0699e"
