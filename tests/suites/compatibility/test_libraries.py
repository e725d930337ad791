"""Checks that each library still has the public names and signatures of each release."""

import functools
import json
import os
import re
import subprocess
import tempfile
import tomllib
from pathlib import Path

import griffe
import pytest
import rust_api
from cluster import REPOSITORY, TARGET
from releases import RELEASES, assert_kept, recorded, source

pytestmark = pytest.mark.parametrize("release", RELEASES)
# These tools run for seconds, so the optimizing compiler of the JVM would only cost CPU time.
SHORT_JVM = ["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC"]
# These types are private, but programs get them from `wrap` and `attach`, and call their methods. Most are optional for the
# compiler, such as the `Close` of a connector. If you rename one, translate its released name, as `test_go` does.
PYTHON_WRAPPERS = ["Attached", "FencedConnection", "FencedCursor"]
GO_WRAPPERS = ["connector", "borrower", "fencedConn", "fencedStmt", "fencedRows", "tx", "rows", "row", "batchResults"]
JAVA_WRAPPERS = ["FencedDataSource", "FencedStream"]


def output(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def test_rust(release):
    # The step `clippy` has checked the dependencies in this folder.
    current = rust_api.public_names(REPOSITORY, TARGET.resolve())
    released = recorded(release, "rust.json")
    grown = rust_api.grown_types(released, current)
    assert not grown, "\n".join(["these released Rust types must not grow (see CONTRIBUTING.md); add a new type instead:", *grown])
    assert_kept(released, current, "Rust items")


@functools.cache
def python_package(checkout):
    return griffe.load("palisade_locks", search_paths=[checkout / "clients/python"], allow_inspection=False, resolve_aliases=True)


def python_wrapper_methods(module):
    for inner in module.modules.values():
        yield from () if inner.is_alias else python_wrapper_methods(inner)
    for name, wrapper in module.classes.items():
        if name in PYTHON_WRAPPERS and not wrapper.is_alias:
            yield from (f"{name}.{member}" for member in wrapper.all_members if re.fullmatch(r"[a-z]\w*|__\w+__", member))


def python_entry_points(checkout):
    groups = tomllib.loads((checkout / "clients/python/pyproject.toml").read_text())["project"].get("entry-points", {})
    return [f"{group}: {name}" for group, entries in groups.items() for name in entries]


def python_names(checkout):
    """Returns the names that programs use without importing them."""
    return ["palisade_locks", *python_entry_points(checkout), *python_wrapper_methods(python_package(checkout))]


def test_python(release):
    old, new = python_package(source(release)), python_package(REPOSITORY)
    # The value of an attribute is the code that assigns it.
    changes = [change for change in griffe.find_breaking_changes(old, new) if change.kind.name != "ATTRIBUTE_CHANGED_VALUE"]
    assert not changes, "\n".join(change.explain() for change in changes)
    assert_kept(python_names(source(release)), python_names(REPOSITORY), "Python names")


@functools.cache
def go_lister():
    program = TARGET.resolve() / "tmp/go_api"
    environment = os.environ | {"GOCACHE": str(TARGET.resolve() / "tmp/go-cache"), "GOFLAGS": "-buildvcs=false"}
    output("go", "build", "-o", program, "go_api.go", cwd=Path(__file__).parent, env=environment)
    return program


@functools.cache
def go_names(checkout):
    """Returns the import path of each module, and the public names of each package: the client, and the wrappers for pgx."""
    client = checkout / "clients/go"
    manifests = [path.read_text() for path in client.glob("**/go.mod") if is_public(path, client)]
    names = re.findall(r"^module .*", "\n".join(manifests), re.MULTILINE)
    for package in {path.parent for path in client.glob("**/*.go") if is_public(path, client)}:
        names += [f"{package.relative_to(client)}: {line}" for line in output(go_lister(), package, *GO_WRAPPERS).splitlines()]
    return names


def is_public(path, client):
    return {"internal", "examples", "testdata"}.isdisjoint(path.relative_to(client).parts)


def test_go(release):
    released = go_names(source(release))
    if release == "4b18279":
        released = [name.replace("method connector ", "method borrower ") for name in released]
    assert_kept(released, go_names(REPOSITORY), "Go names")


@functools.cache
def java_listing(checkout):
    with tempfile.TemporaryDirectory() as classes:
        output("javac", *SHORT_JVM, "-encoding", "UTF-8", "-d", classes, *checkout.glob("clients/java/src/main/**/*.java"))
        return output("javap", *SHORT_JVM, "-protected", *Path(classes).rglob("*.class"))


def java_members(checkout):
    start = rf"public |final class palisade\.(?:{'|'.join(JAVA_WRAPPERS)})(?= )"
    for head, body in re.findall(rf"^((?:{start}).*) \{{\n((?:  .*\n)*)\}}", java_listing(checkout), re.MULTILINE):
        # Programs call a wrapper through its interfaces, which decide what it may throw.
        body = body if head.startswith("public ") else re.sub(r" throws .*;", ";", body)
        kind, _, interfaces = head.partition(" implements ")
        # A class may gain a superclass, but not lose one.
        kind, _, parent = kind.partition(" extends ")
        yield from (f"{kind}: {line.strip()}" for line in ["", parent, *interfaces.split(","), *body.splitlines()])


def test_java(release):
    assert_kept(list(java_members(source(release))), java_members(REPOSITORY), "Java members")


@functools.cache
def node_names(client):
    """Returns the entry points and what the code really exports, because the declarations can promise a method that it has lost."""
    script = """for (const [name, value] of Object.entries(await import(process.argv[1]))) {
        const members = [value, value.prototype ?? {}].flatMap(Object.getOwnPropertyNames);
        console.log(name, ...members.map((member) => `${name}.${member}`));
    }"""
    exports = output("node", "--input-type=module", "-e", script, client / "index.js").split()
    wrappers = output("node", Path(__file__).with_name("node_wrappers.mjs"), client / "index.js").split()
    return [*json.loads((client / "package.json").read_text())["exports"], *exports, *wrappers]


def test_node(release, tmp_path):
    old, new = (checkout / "clients/node" for checkout in (source(release), REPOSITORY))
    assert_kept(node_names(old), node_names(new), "Node.js exports")

    # TypeScript decides whether the new declarations can stand in for the old ones.
    lines = [f'import type * as {name} from "{folder}/index.d.ts";' for name, folder in (("Old", old), ("New", new))]
    lines += ["type Fits<Wanted, Found extends Wanted> = Found;", "export type Values = Fits<typeof Old, typeof New>;"]
    for name in re.findall(r"^export (?:interface|class|type) (\w+)", (old / "index.d.ts").read_text(), re.MULTILINE):
        # Programs create options, and get all other types from the library.
        wanted, found = ("New", "Old") if name.endswith("Options") else ("Old", "New")
        lines.append(f"export type {name} = [Fits<{wanted}.{name}, {found}.{name}>, Fits<keyof New.{name}, keyof Old.{name}>];")
    (tmp_path / "fits.ts").write_text("\n".join(lines))
    output("deno", "check", "--no-lock", "--no-config", "fits.ts", cwd=tmp_path)
