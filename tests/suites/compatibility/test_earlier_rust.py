"""Checks the public Rust items of the release 6f68d71. `earlier_rust.txt` lists the exceptions."""

import re
from pathlib import Path

import rust_api
from cluster import REPOSITORY, TARGET
from releases import recorded

EXCEPTIONS = Path(__file__).with_name("earlier_rust.txt")


def path_of(line):
    return re.split(r": | = | has only| requires only", line)[0]


def with_aliases(lines):
    """Adds the members of each type below the names of its aliases. Returns the lines, and the types that each alias stands for."""
    # A trait's alias is a re-export, and `Guard` gets the other methods of `Fence` through `Deref`.
    by_owner, names, added = {}, {"Holding": "HeldLock"}, []
    lines = [*lines, *(line.replace("::fence::Fence::", "::guard::Guard::") for line in lines if "::fence::Fence::" in line)]
    for line in lines:
        for owner in re.finditer(r"::([A-Z]\w*)", path_of(line)):
            by_owner.setdefault(owner[1], []).append(line[owner.end() :])
    for line in lines:
        if alias := re.match(r"([\w:]+::(\w+)) = (\w+)", line):
            names[alias[2]] = alias[3]
            added += [alias[1] + member for member in by_owner.get(alias[3], [])]
    return [*lines, *added], names


def lost_items(released, current):
    """Returns the paths of the items that are gone or have another signature, without the members of those that are gone."""
    current, names = with_aliases(current)

    def resolved(line):
        path = path_of(line)
        details = re.sub(r"^ has only .*|(?<=\S) for .*", "", line[len(path) :])
        return path + re.sub(r"\w+", lambda word: names.get(word[0], word[0]), details)

    known, paths = set(map(resolved, current)), set(map(path_of, current))
    lost = {path_of(line) for line in released if resolved(line) not in known}
    return sorted(f"{'changed' if path in paths else 'gone'} {path}" for path in lost if path.rpartition("::")[0] in paths)


def test_rust_items_of_6f68d71():
    current = rust_api.public_names(REPOSITORY, TARGET.resolve())
    listed = [line for line in EXCEPTIONS.read_text().splitlines() if not line.startswith("#")]
    assert lost_items(recorded("6f68d71", "rust.json"), current) == listed
