"""The classifiers of all languages have the same rules, and give generated texts the same kind."""

import json
import os
import random
import re
import shutil
import subprocess
import sys

from actors import HERE
from cluster import REPOSITORY, TARGET

CLIENTS = REPOSITORY / "clients"
sys.path.append(str(CLIENTS / "python"))
CASES = [case["sql"] for case in json.loads((CLIENTS / "statements.json").read_text())]
WORDS = sorted(set(re.findall(r"[A-Z_]{2,}", (CLIENTS / "statement-rules.txt").read_text())))
SIGNS = [*"';\"`[]\\#(){=:,.@?$1e\n\r\t\x01\x7f\xa0\xe9\u2028\ufeff\U0001f512", "--", "/*", "*/", "/*!", "$$", "$a$", "E'", "''"]
TEXTS = int(os.environ.get("PALISADE_PROPERTY_CASES", "5000"))


def generate(chance):
    """Returns one or two of the shared cases, with a few pieces added or replaced."""
    pieces = re.findall(r"\w+|.", "; ".join(chance.sample(CASES, chance.choice([1, 1, 2]))), re.DOTALL)
    for _ in range(chance.randrange(4)):
        at = chance.randint(0, len(pieces))
        pieces[at : at + chance.randrange(2)] = [chance.choice(chance.choice([WORDS, SIGNS])), chance.choice(["", " "])]
    return "".join(pieces)


def build(folder):
    """Returns the command of each language."""
    sources = HERE / "classifiers"
    shutil.copy(sources / "classify.go", folder)
    for name in ("statements.go", "statement_rules.go"):
        (folder / name).write_text((CLIENTS / "go" / name).read_text().replace("package palisade", "package main"))
    environment = os.environ | {"GOCACHE": str(TARGET.resolve() / "tmp/go-cache")}
    subprocess.run(["go", "build", "-o", folder / "classify", *folder.glob("*.go")], env=environment, check=True)
    subprocess.run(["javac", "-d", folder, "-sourcepath", CLIENTS / "java/src/main/java", sources / "Classify.java"], check=True)
    return {
        "go": [folder / "classify"],
        "java": ["java", "-cp", folder, "palisade.Classify"],
        "node": ["node", sources / "classify.mjs"],
    }


def test_rules_have_one_source():
    assert subprocess.run([REPOSITORY / "scripts/statement-rules.py", "--check"], check=False).returncode == 0


def test_generated_texts_have_one_kind(tmp_path):
    from palisade_locks.fence._statements import classify

    chance = random.Random(0)
    texts = CASES + [generate(chance) for _ in range(TEXTS)]
    commands = build(tmp_path)
    for store in ("postgres", "mysql", "sqlite"):
        expected = [classify(text, store) for text in texts]
        assert len(set(expected)) == 9
        for language, command in commands.items():
            if (language, store) != ("node", "sqlite"):
                kinds = subprocess.check_output([*command, store], input="\0".join(texts).encode()).decode().split()
                differences = [each for each in zip(texts, expected, kinds, strict=True) if each[1] != each[2]]
                assert differences[:5] == [], (language, store)
