"""Checks that each library still has the public names and signatures of each release."""

import functools
import os
import re
import subprocess
import tempfile
from pathlib import Path

import griffe
import pytest
import rust_api
from cluster import REPOSITORY, TARGET
from releases import RELEASES, assert_kept, recorded, source

pytestmark = pytest.mark.parametrize("release", RELEASES)
# These tools run for seconds, so the optimizing compiler of the JVM would only cost CPU time.
SHORT_JVM = ["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC"]


def output(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def test_rust(release):
    # The step `clippy` has checked the dependencies in this folder.
    current = rust_api.public_names(REPOSITORY, TARGET.resolve())
    assert_kept(recorded(release, "rust.json"), current, "Rust items")


def test_python(release):
    old, new = (
        griffe.load("palisade_locks", search_paths=[checkout / "clients/python"], allow_inspection=False, resolve_aliases=True)
        for checkout in (source(release), REPOSITORY)
    )
    # The value of an attribute is the code that assigns it.
    changes = [change for change in griffe.find_breaking_changes(old, new) if change.kind.name != "ATTRIBUTE_CHANGED_VALUE"]
    assert [change.explain() for change in changes] == []


@functools.cache
def go_names(checkout):
    """Returns the public names of each module: the client, and the wrappers for pgx."""
    environment = os.environ | {"GOCACHE": str(TARGET.resolve() / "tmp/go-cache"), "GOFLAGS": "-buildvcs=false"}
    client, names = checkout / "clients/go", []
    for manifest in [client / "go.mod", *client.glob("*/go.mod")]:
        module = re.search(r"^module (.*)", manifest.read_text(), re.MULTILINE)[1]
        listing = output("go", "run", "go_api.go", manifest.parent, cwd=Path(__file__).parent, env=environment)
        names += [f"{module}: {line}" for line in listing.splitlines()]
    return names


def test_go(release):
    assert_kept(go_names(source(release)), go_names(REPOSITORY), "Go names")


@functools.cache
def java_listing(checkout):
    with tempfile.TemporaryDirectory() as classes:
        output("javac", *SHORT_JVM, "-encoding", "UTF-8", "-d", classes, *checkout.glob("clients/java/src/main/**/*.java"))
        return output("javap", *SHORT_JVM, "-protected", *Path(classes).rglob("*.class"))


def java_members(checkout):
    for head, body in re.findall(r"^(public .*) \{\n((?:  .*\n)*)\}", java_listing(checkout), re.MULTILINE):
        kind, _, interfaces = head.partition(" implements ")
        # A class may gain a superclass, but not lose one.
        kind, _, parent = kind.partition(" extends ")
        yield from (f"{kind}: {line.strip()}" for line in ["", parent, *interfaces.split(","), *body.splitlines()])


def test_java(release):
    assert_kept(list(java_members(source(release))), java_members(REPOSITORY), "Java members")


def test_node(release, tmp_path):
    old, new = (checkout / "clients/node" for checkout in (source(release), REPOSITORY))
    # The declarations can promise a method that the code has lost.
    script = """for (const [name, value] of Object.entries(await import(process.argv[1]))) {
        const members = [value, value.prototype ?? {}].flatMap(Object.getOwnPropertyNames);
        console.log(name, ...members.map((member) => `${name}.${member}`));
    }"""
    exports = [output("node", "--input-type=module", "-e", script, folder / "index.js").split() for folder in (old, new)]
    assert_kept(*exports, "Node.js exports")

    # TypeScript decides whether the new declarations can stand in for the old ones.
    lines = [f'import type * as {name} from "{folder}/index.d.ts";' for name, folder in (("Old", old), ("New", new))]
    lines += ["type Fits<Wanted, Found extends Wanted> = Found;", "export type Values = Fits<typeof Old, typeof New>;"]
    for name in re.findall(r"^export (?:interface|class|type) (\w+)", (old / "index.d.ts").read_text(), re.MULTILINE):
        # Programs create options, and get all other types from the library.
        wanted, found = ("New", "Old") if name.endswith("Options") else ("Old", "New")
        lines.append(f"export type {name} = [Fits<{wanted}.{name}, {found}.{name}>, Fits<keyof New.{name}, keyof Old.{name}>];")
    (tmp_path / "fits.ts").write_text("\n".join(lines))
    output("deno", "check", "--no-lock", "--no-config", "fits.ts", cwd=tmp_path)
