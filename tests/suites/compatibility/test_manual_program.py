"""Checks that the program has the protos, commands, flags, variables, metrics and routes in the manual of the last release."""

import contextlib
import fnmatch
import functools
import itertools
import json
import re
import subprocess
from pathlib import Path

import manual
import pytest
from cluster import PROGRAM, REPOSITORY, Cluster
from releases import LAST, assert_kept, source

PROTO_EXCEPTIONS = Path(__file__).with_name("proto_exceptions.txt")
# A call of the program, up to the command that it wraps or to the next command of the shell.
CALL = re.compile(r"(?:^|\$ |[(|;&] *|(?:sudo|exec|then|do) )palisade ((?:(?! -- | #)[^|;&)<>\n])+)", re.MULTILINE)
FLAG = re.compile(r"--[a-z][a-z0-9-]*|-[a-zA-Z]")
# The source code of each part that reads or sets variables.
PRODUCTS = {
    "Rust": ["crates/cli/**/*.rs", "crates/server/src/**/*.rs", "crates/client/src/**/*.rs", "crates/fence/src/**/*.rs"],
    "Python": ["clients/python/palisade_locks/**/*.py"],
    "Go": ["clients/go/*.go"],
    "Java": ["clients/java/src/main/**/*.java"],
    "Node.js": ["clients/node/lib/**/*.js"],
}


def test_protos_break_only_where_an_upgrade_step_says_so():
    command = ["buf", "breaking", REPOSITORY / "proto", "--against", source(LAST) / "proto", "--error-format=json"]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    findings = [json.loads(line)["message"] for line in done.stdout.splitlines()]
    assert done.returncode == (100 if findings else 0)
    changelog, excused = " ".join((REPOSITORY / "CHANGELOG.md").read_text().split()), set()
    for name, step in re.findall(r"^([^#\s]\S*) +\| (.+)", PROTO_EXCEPTIONS.read_text(), re.MULTILINE):
        assert step in changelog, f"CHANGELOG.md has no upgrade step for {name}"
        assert (matching := fnmatch.filter(findings, f'*"{name}"*')), f"{name} needs no exception"
        excused.update(matching)
    assert [finding for finding in findings if finding not in excused] == []


@functools.cache
def ask_for_help(*words):
    return subprocess.run([PROGRAM, *words, "--help"], capture_output=True, text=True, env={}, timeout=60, check=False)


def is_command(*words):
    return re.search(rf"^Usage: palisade {re.escape(' '.join(words))}\s", ask_for_help(*words).stdout, re.MULTILINE)


def is_accepted(command, flag):
    """Also asks the parser, because the help leaves out some documented spellings."""
    if re.search(rf"^ {{2,6}}(-\w, )?{flag}\b(?!-)", ask_for_help(*command).stdout, re.MULTILINE):
        return True
    result = ask_for_help(*command, flag)
    return result.returncode == 0 or "a value is required" in result.stderr or "invalid value '--help'" in result.stderr


def documented_calls():
    for text in manual.pages():
        code = [*manual.blocks(text, "sh", "console", "text", "ini"), *(" ".join(span.split()) for span in manual.spans(text))]
        for arguments in CALL.findall("\n".join(code).replace("\\\n", "")):
            yield re.sub(r"""'[^']*('|$)|"[^"]*("|$)""", "TEXT", arguments).split()


def rejected_parts(words):
    """Returns the commands and flags of one call that the program doesn't accept."""
    rest = list(itertools.dropwhile(lambda word: word.startswith("-") or word == "json", words))
    names = list(itertools.takewhile(re.compile(r"[a-z][a-z-]*").fullmatch, rest))[:2]
    if names[:1] == ["help"]:
        is_known = subprocess.run([PROGRAM, "help", *names[1:]], capture_output=True, check=False).returncode == 0
        return [] if is_known else [" ".join(names)]
    if ask_for_help(*names).returncode != 0:
        return [" ".join(names)]
    command = names if is_command(*names) else names[:1]
    # The flags after a wrapped command belong to that command.
    own = itertools.takewhile(lambda word: word not in ("--", "sh", "bash"), words)
    flags = filter(FLAG.fullmatch, (word.partition("=")[0] for word in own))
    return [" ".join([*command, flag]) for flag in flags if not is_accepted(command, flag)]


def test_documented_calls_are_accepted():
    calls = list(documented_calls())
    assert len(calls) > 300
    assert {part for words in calls for part in rejected_parts(words)} == set()


@pytest.mark.parametrize("call", ["nothing", "admin nothing", "lock a --nothing 1 true", "-Z status", "fence protect t --nothing"])
def test_an_unknown_command_or_flag_is_noticed(call):
    assert rejected_parts(call.split())


def commands(*command):
    yield command
    listing = ask_for_help(*command).stdout.partition("Usage:")[2].partition("Options:")[0]
    for name in re.findall(r"^  ([a-z][a-z-]*)  ", listing, re.MULTILINE):
        if name != "help" and is_command(*command, name):
            yield from commands(*command, name)


def code_of(checkout, patterns):
    """Returns source code without its tests and comments."""
    paths = (path for pattern in patterns for path in checkout.glob(pattern))
    files = (path.read_text() for path in paths if not re.search(r"(\b|_)tests?\b", str(path.relative_to(checkout))))
    code = "\n".join(text.partition("#[cfg(test)]\nmod tests {")[0] for text in files)
    return re.sub(r"^\s*(//|/?\* |# ).*", "", code, flags=re.MULTILINE)


def test_flags_that_pages_name_without_a_command_are_accepted():
    """Pages also name the flags of other programs, so this takes only those that the release's source declares."""
    code = code_of(source(LAST), PRODUCTS["Rust"])
    declared = re.findall(r"#\[arg\([^;{}]*?\)\]\s+(?:pub\S* )?(\w+):", code) + re.findall(r'(?:long|alias) = "([\w-]+)"', code)
    spans = [span for text in manual.pages() for span in manual.spans(text) if span.startswith("-")]
    flags = {flag for span in spans for flag in FLAG.findall(span)} & {f"--{name.replace('_', '-')}" for name in declared}
    assert len(flags) > 80
    listed = set(
        FLAG.findall("".join(re.findall(r"^ {2,6}-.*\n", "".join(ask_for_help(*each).stdout for each in commands()), re.M)))
    )
    assert {flag for flag in flags - listed if not any(is_accepted(command, flag) for command in commands())} == set()


def test_serve_has_each_flag_and_variable_of_its_reference():
    options = [manual.spans(row[0]) for row in manual.rows("docs/reference/server.md") if "`PALISADE_" in row[0]]
    current = re.findall(r"^ {2,6}(--[\w-]+).*\n(?:(?: {7}.*)?\n)*? +\[env: (\w+)", ask_for_help("serve").stdout, re.MULTILINE)
    assert_kept([" ".join(option) for option in options], map(" ".join, current), "options of `serve`")


@pytest.mark.parametrize("product", PRODUCTS)
def test_documented_variables_are_still_in_the_code(product):
    documented = set(re.findall(r"PALISADE_\w+", "".join(manual.pages())))
    released, current = (
        re.findall(r"""(?<=["'.])PALISADE_\w+""", code_of(checkout, PRODUCTS[product])) for checkout in (source(LAST), REPOSITORY)
    )
    assert_kept(documented.intersection(released), current, "variables")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(size=1) as cluster:
        yield cluster


def fetch(cluster, path, **headers):
    with contextlib.closing(cluster.connect(0)) as connection:
        connection.request("GET", path, headers=cluster.headers() | headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_documented_metrics_are_served_in_both_formats(cluster):
    documented = [(name.strip("`"), kind) for name, kind, *_ in manual.rows("docs/reference/metrics.md")]
    of_nodes = [(name, kind) for name, kind in documented if not name.startswith("palisade_fence_")]
    open_metrics = re.findall(r"^# TYPE (.*)", fetch(cluster, "/metrics")[1], re.MULTILINE)
    assert_kept([f"{re.sub('_(total|info)$', '', name)} {kind}" for name, kind in of_nodes], open_metrics, "metrics")
    classic = re.findall(r"^# TYPE (\w+)", fetch(cluster, "/metrics", Accept="text/plain")[1], re.MULTILINE)
    assert_kept([name for name, _ in of_nodes], classic, "metrics in the classic format")
    of_fences = re.findall(r"palisade_fence_\w+", code_of(REPOSITORY, ["crates/fence/src/**/*.rs"]))
    assert_kept([name for name, _ in set(documented) - set(of_nodes)], of_fences, "metrics of fences")


def test_documented_routes_are_served(cluster):
    cells = [row[0] for row in manual.rows("docs/reference/server.md") if row[0].startswith("`/")]
    paths = [path for cell in cells for path in manual.spans(cell) if "…" not in path]
    assert_kept(paths, (path for path in paths if fetch(cluster, path)[0] == 200), "routes")


def test_documented_operations_are_served(cluster):
    # A request that isn't an object reaches its operation, but changes nothing. `buf` covers the streams.
    operations = {manual.spans(row[0])[0] for row in manual.rows("docs/reference/api.md") if "[request](" in row[-1]}
    operations -= {"stream", "watch", "watch_floors"}
    assert len(operations) > 45
    served = (name for name in operations if cluster.request(0, f"/v1/{name}", "text")[1]["title"] == "BAD_ARGUMENT")
    assert_kept(operations, served, "operations")
    with contextlib.closing(cluster.connect(0)) as connection:
        connection.request("GET", "/v1/watch?prefix=a/", headers=cluster.headers())
        assert connection.getresponse().headers["Content-Type"] == "text/event-stream"
