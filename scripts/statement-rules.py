#!/usr/bin/env python3
"""Writes clients/statement-rules.txt into the source of each client. With --check, it only compares them."""

import json
import sys
from collections.abc import Iterator
from pathlib import Path

CLIENTS = Path(__file__).resolve().parent.parent / "clients"
NOTE = "Code generated from clients/statement-rules.txt by scripts/statement-rules.py. DO NOT EDIT."
# For each file: its start, the form of one rule, and its end.
FILES = {
    "python/palisade_locks/fence/_statement_rules.py": (
        f'"""{NOTE}"""\n\n# ruff: noqa: E501\n# fmt: off\nRULES: list[tuple[str, str, str]] = [',
        "    (%s),",
        "]",
    ),
    "node/lib/fence/statement-rules.js": (
        f"// @ts-check\n// deno-fmt-ignore-file\n// {NOTE}\n\nexport const RULES = [",
        "  [%s],",
        "];",
    ),
    "go/statement_rules.go": (f"// {NOTE}\n\npackage palisade\n\nvar statementRules = []statementRule{{", "\tnewRule(%s),", "}"),
    "java/src/main/java/palisade/SqlRules.java": (
        f"package palisade;\n\n/** {NOTE} */\nfinal class SqlRules {{\n    static final SqlRule[] ALL = {{",
        "        new SqlRule(%s),",
        "    };\n\n    private SqlRules() {}\n}",
    ),
}


def rules() -> Iterator[str]:
    """Yields each rule as three string literals, which are valid in all four languages."""
    for line in (CLIENTS / "statement-rules.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            stores, name, pattern = line.split(maxsplit=2)
            whole_words = pattern if pattern.endswith("$") else f"{pattern} "
            yield ", ".join(map(json.dumps, [stores.replace("all", "postgres,mysql,sqlite"), name, f"^{whole_words}"]))


def main() -> None:
    for name, (start, form, end) in FILES.items():
        text = "\n".join([start, *(form % rule for rule in rules()), end, ""])
        if sys.argv[1:] != ["--check"]:
            (CLIENTS / name).write_text(text)
        elif (CLIENTS / name).read_text() != text:
            sys.exit(f"clients/{name} differs from its source; run scripts/statement-rules.py")


if __name__ == "__main__":
    main()
