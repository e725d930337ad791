"""Checks the classification of statements with the cases that all languages share."""

import json

from support import ROOT

from palisade_locks.fence._statements import classify


def test_each_statement_has_its_kind():
    cases = json.loads((ROOT / "../statements.json").read_text())
    results = [(store, case["sql"], case["kind"], classify(case["sql"], store)) for case in cases for store in case["stores"]]
    assert [result for result in results if result[2] != result[3]] == []
