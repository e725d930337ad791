"""Checks the classification of statements with the cases that all languages share."""

import json

from support import ROOT

from palisade_locks.fence._statements import classify

OWN_CASES = [
    {"stores": ["postgres"], "sql": "SELECT 'a\\', E'b'\n'\\''; COMMIT; SELECT 'c'", "kind": "refused"},
    {"stores": ["mysql"], "sql": "SET `autocommit` = 1", "kind": "refused"},
    {"stores": ["mysql"], "sql": "SET sql_mode = 'ANSI', time_zone = 'UTC'", "kind": "setting"},
    {"stores": ["sqlite"], "sql": 'PRAGMA main."user_version" = 3', "kind": "work"},
]


def test_each_statement_has_its_kind():
    cases = json.loads((ROOT / "../statements.json").read_text()) + OWN_CASES
    results = [(store, case["sql"], case["kind"], classify(case["sql"], store)) for case in cases for store in case["stores"]]
    assert [result for result in results if result[2] != result[3]] == []
