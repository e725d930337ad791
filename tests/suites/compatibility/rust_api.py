"""Lists the public names of the packaged Rust crates with their signatures, from the JSON output of rustdoc.

Programs match on enums and write struct literals, so an addition can break them too. Each type that allows this gets a line with
all its members, such as `v1::BackupRequest has only ['cursor', 'with_jobs']`. A type with `#[non_exhaustive]` or a private
field gets no such line, and may grow.
"""

import ast
import functools
import json
import os
import subprocess
import tempfile
from pathlib import Path

CRATES = ["palisade_client", "palisade_fence", "palisade_core", "palisade_host", "palisade_proto", "palisade_schema"]
# The compiler implements these traits, but no stable program can name them.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "UnsafeUnpin"}

# The JSON output is unstable. If Cargo itself got RUSTC_BOOTSTRAP, it would compile all dependencies again.
RUSTDOC = f"""#!/bin/sh
case "$*" in
    -vV | {" | ".join(f'*"--crate-name {crate} "*' for crate in CRATES)}) RUSTC_BOOTSTRAP=1 exec rustdoc "$@" ;;
esac
"""


@functools.cache
def public_names(checkout, target):
    with tempfile.TemporaryDirectory() as folder:
        rustdoc = Path(folder, "rustdoc")
        rustdoc.write_text(RUSTDOC)
        rustdoc.chmod(0o755)
        variables = {"RUSTDOC": str(rustdoc), "RUSTDOCFLAGS": "-Z unstable-options --output-format json"}
        environment = os.environ | variables | {"CARGO_TARGET_DIR": str(target)}
        command = ["cargo", "doc", "--quiet", "--locked", "--workspace", "--lib", "--no-deps", "--all-features"]
        subprocess.run(command, cwd=checkout, env=environment, check=True)
    # The first release had no crate for the schema.
    return read_names(target, CRATES if Path(checkout, "proto/Cargo.toml").exists() else CRATES[:-1])


def read_names(target, names):
    crates = {name: json.loads((target / f"doc/{name}.json").read_text()) for name in names}
    return sorted({line for name, crate in crates.items() for line in Crate(crates, name).lines(crate["root"], name)})


def exhaustive_types(lines: list[str]) -> dict[str, set[str]]:
    """Returns the members of each struct, enum and variant that a program can spell out in full."""
    parts = (line.partition(" has only ") for line in lines)
    return {path: set(ast.literal_eval(members)) for path, _, members in parts if members}


def grown_types(released: list[str], current: list[str]) -> list[str]:
    """Describes the types whose literals or exhaustive matches compile with the release, but now lack a member."""
    paths, exhaustive, found = set(current), exhaustive_types(current), []
    for path, members in exhaustive_types(released).items():
        if path in exhaustive and exhaustive[path] - members:
            found.append(f"{path} has gained {', '.join(sorted(exhaustive[path] - members))}")
        elif path in paths and path not in exhaustive:
            found.append(f"{path} has gained #[non_exhaustive] or a hidden member")
    return found


def show(node):
    """Returns a type or a bound as text. It leaves out modules and lifetimes, which a program doesn't depend on."""
    if isinstance(node, list):
        return ", ".join(filter(None, map(show, node)))
    if not isinstance(node, dict):
        return "" if node in (None, "none") else str(node)
    if "path" in node:
        arguments = show(node["args"])
        return node["path"].rpartition("::")[2] + (f"<{arguments}>" if arguments else "")
    if "borrowed_ref" in node:
        return ("&mut " if node["borrowed_ref"]["is_mutable"] else "&") + show(node["borrowed_ref"]["type"])
    for kind, form in {"tuple": "({})", "slice": "[{}]", "array": "[{}]", "impl_trait": "impl {}", "dyn_trait": "dyn {}"}.items():
        if kind in node:
            return form.format(show(node[kind]))
    return show([inner for name, inner in node.items() if name not in ("lifetime", "outlives", "use", "is_synthetic")])


def signature(function):
    inputs, output = show([kind for _, kind in function["sig"]["inputs"]]), show(function["sig"]["output"])
    parameters = [
        f"{parameter['name']}: {show(parameter['kind']['type']['bounds'])}"
        for parameter in function["generics"]["params"]
        if "type" in parameter["kind"] and not parameter["kind"]["type"]["is_synthetic"]
    ]
    bounds = show([*parameters, function["generics"]["where_predicates"]])
    text = f"{'async ' * function['header']['is_async']}fn({inputs})"
    return text + (f" -> {output}" if output else "") + (f" where {bounds}" if bounds else "")


class Crate:
    def __init__(self, crates, name):
        self.crates, self.index, self.paths = crates, crates[name]["index"], crates[name]["paths"]

    def item(self, number):
        """Returns an item, its kind, and the details of that kind."""
        item = self.index[str(number)]
        return item, *next(iter(item["inner"].items()))

    def lines(self, number, path):
        """Yields a line for the item that is known as `path`, and for each public item in it."""
        yield path
        if str(number) not in self.index:
            yield from self.lines_of_other_crate(number, path)
            return
        item, kind, inner = self.item(number)
        if kind == "module":
            yield from self.members(inner["items"], path)
        elif kind == "function":
            yield f"{path}: {signature(inner)}"
        elif kind == "struct_field":
            yield f"{path}: {show(inner)}"
        elif kind in ("constant", "assoc_const", "static"):
            # A list such as that of all errors may grow.
            array = inner["type"].get("array")
            yield f"{path}: {show({'slice': array['type']} if array else inner['type'])}"
        elif kind == "type_alias":
            yield f"{path} = {show(inner['type'])}"
        elif kind == "trait":
            yield from self.members(inner["items"], path)
            required = [name for name, _, details in map(self.item, inner["items"]) if not details.get("has_body")]
            yield f"{path} requires only {sorted(member['name'] for member in required)}"
        elif kind in ("struct", "enum", "variant"):
            yield from self.parts(item, inner, path)
            for implementation in inner.get("impls", []):
                yield from self.implementation(self.item(implementation)[2], path)

    def lines_of_other_crate(self, number, path):
        """Follows a re-export. For modules and for foreign items, the name is enough."""
        origin = self.paths.get(str(number))
        if origin and origin["path"][0] in self.crates and origin["kind"] != "module":
            other = Crate(self.crates, origin["path"][0])
            for found, entry in other.paths.items():
                if entry["crate_id"] == 0 and (entry["path"], entry["kind"]) == (origin["path"], origin["kind"]):
                    yield from other.lines(found, path)

    def members(self, numbers, path):
        for number in numbers:
            item, kind, inner = self.item(number)
            if kind != "use":
                yield from self.lines(number, f"{path}::{item['name']}")
            else:
                yield from self.lines(inner["id"], path if inner["is_glob"] else f"{path}::{inner['name']}")

    def parts(self, item, inner, path):
        """Yields the lines for the variants of an enum, or for the fields of a struct or variant."""
        layout = inner.get("kind", inner)
        layout = {} if isinstance(layout, str) else layout.get("plain") or layout.get("struct") or layout
        numbers = layout.get("variants") or layout.get("fields") or layout.get("tuple") or []
        yield from self.members([number for number in numbers if number is not None], path)
        has_hidden = None in numbers or layout.get("has_stripped_fields") or layout.get("has_stripped_variants")
        if not has_hidden and "non_exhaustive" not in item["attrs"]:
            yield f"{path} has only {sorted(self.item(number)[0]['name'] for number in numbers)}"

    def implementation(self, inner, path):
        if inner["trait"] is None:
            yield from self.members(inner["items"], path)
        elif not inner["blanket_impl"] and not inner["is_negative"] and show(inner["trait"]) not in UNSTABLE_TRAITS:
            yield f"{path}: impl {show(inner['trait'])} for {show(inner['for'])}"
