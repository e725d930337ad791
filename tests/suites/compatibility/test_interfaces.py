"""Checks that the program still has the protos, commands, flags, variables, routes, JSON fields and metrics of each release."""

import functools
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import commands
import pytest
from cluster import PROGRAM, REPOSITORY, Cluster
from playback import playback_of
from releases import RELEASES, assert_kept, recorded, source
from steps import STEPS

each_release = pytest.mark.parametrize("release", RELEASES)
# The source code of the program and of each library.
PRODUCTS = [
    "crates/cli/**/*.rs",
    "crates/server/src/**/*.rs",
    "crates/client/src/**/*.rs",
    "crates/fence/src/**/*.rs",
    "clients/python/palisade_locks/**/*.py",
    "clients/go/*.go",
    "clients/java/src/main/**/*.java",
    "clients/node/lib/**/*.js",
]
# Variables, the metrics of the fence library, and the keys of JSON literals.
LITERAL = re.compile(r'(?<=["\'.])PALISADE_[A-Z_]+\b|(?<=TYPE )palisade_\w+ \w+|"[a-z_0-9]+"(?=: )')


@each_release
def test_protos_have_no_breaking_change(release):
    subprocess.run(["buf", "breaking", REPOSITORY / "proto", "--against", source(release) / "proto"], check=True)


@each_release
def test_commands_and_flags_are_accepted(release):
    lines = recorded(release, "commands.json")
    with ThreadPoolExecutor(2) as pool:
        accepted = pool.map(lambda line: line if commands.is_accepted(PROGRAM, line) else None, lines)
    assert_kept(lines, accepted, "commands and flags")


# A command that took an unknown flag for one of its arguments would hide the removal of a flag.
UNKNOWN_FLAGS = [
    f"{command} --nothing{value}"
    for command in ("lock", "elect", "shards", "drill", "dev", "jobs", "fence protect")
    for value in ("", " VALUE")
]


@pytest.mark.parametrize("line", ["nothing", "admin nothing", "-o nothing", "bench no", *UNKNOWN_FLAGS])
def test_unknown_commands_and_flags_are_not_accepted(line):
    assert not commands.is_accepted(PROGRAM, line)


@each_release
@pytest.mark.usefixtures("s3")
def test_requests_and_commands_have_their_results(release):
    calls, playback = recorded(release, "calls.json"), playback_of(release)
    for at, step in enumerate(calls["steps"]):
        assert_kept(step["result"], playback.results[at], f"results of {step['name']!r}")
    assert_kept(calls["audit"], playback.audits[release], "fields of the audit log")


def test_the_next_release_will_record_each_command_and_route():
    played = {step["run"][2] for step in STEPS if "run" in step}
    played |= {step[method].partition("?")[0] for step in STEPS for method in ("get", "post") if method in step}
    # `Cluster` runs `serve`, and the other commands print nothing for programs.
    played |= {"serve", "dev", "completions", "man"}
    played |= {" ".join(step["run"][2:4]) for step in STEPS if "run" in step}
    # Each subcommand of these has its own kind of output.
    offered = {line for line in commands.command_lines(PROGRAM) if re.fullmatch(r"(bucket |fence )?[a-z]+", line)}
    with Cluster() as cluster:
        offered |= cluster.request(0, "/openapi.json")[1]["paths"].keys()
    assert not offered - played, "add these to steps.py"


def literals(checkout):
    for pattern in PRODUCTS:
        for path in checkout.glob(pattern):
            if not re.search(r"(^|_)tests?$", path.stem) and "tests" not in path.relative_to(checkout).parts:
                code = re.split(r"^#\[cfg\(test\)\]\nmod tests \{", path.read_text(), flags=re.MULTILINE)[0]
                code = re.sub(r"^\s*(//|/?\* ).*", "", code, flags=re.MULTILINE)
                # Only the program prints JSON from literals.
                found = (name for name in LITERAL.findall(code) if name[0] != '"' or pattern.startswith("crates/cli/"))
                yield from (f"{pattern}: {name}" for name in found)


@functools.cache
def current_literals():
    return set(literals(REPOSITORY))


@each_release
def test_variables_and_rare_fields_are_still_in_the_code(release):
    """Covers the names that no recorded call shows, such as a variable that a library reads."""
    assert_kept(list(literals(source(release))), current_literals(), "names")
