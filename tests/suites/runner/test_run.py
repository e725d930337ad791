"""Checks which steps each command line of .ci/run selects, at which size, and how `--all` continues."""

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[3]
# A step notes its name and its size. A file in the folder `target` makes it fail, hang or edit the source.
STEP = """echo "$1${PALISADE_FULL_SCALE:+:long}${PALISADE_OPTIMIZED_SEEDS:+:seeds}" >> target/ran
[ ! -e "target/$1-hangs" ] || { echo hanging; sleep 600; }
[ ! -e "target/$1-edits" ] || echo more >> source
[ ! -e "target/$1-fails" ]
"""
STEPS = """
NAMES=()
build() { :; }
step unit alone '' '' '' 'sh step unit'
step random extra-alone '' '' '' 'sh step random'
step upgrade extra-build '' '' '' 'sh step upgrade'
"""
ALL = ["unit", "random", "upgrade"]


class Checkout:
    def __init__(self, folder):
        self.folder, self.target = folder, folder / "target"
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(("PALISADE_", "CI", "GIT_"))}
        self.environment["CARGO_TARGET_DIR"] = str(self.target)
        shutil.copytree(REPOSITORY / ".ci", folder / ".ci")
        with (folder / ".ci/steps").open("a") as steps:
            steps.write(STEPS)
        for name, text in {"step": STEP, "source": "", ".gitignore": "target\n"}.items():
            (folder / name).write_text(text)
        self.target.mkdir()
        commit = "git init -q && git add . && git -c user.name=test -c user.email=test@test -c commit.gpgsign=false commit -qm test"
        subprocess.run(commit, shell=True, cwd=folder, env=self.environment, check=True)

    def start(self, *arguments, **variables):
        (self.target / "ran").write_text("")
        command = [self.folder / ".ci/run", *arguments]
        return subprocess.Popen(command, env=self.environment | variables, stdout=subprocess.PIPE, text=True)

    def run(self, *arguments, code=0, **variables):
        """Returns the steps that ran."""
        process = self.start(*arguments, **variables)
        self.output = process.communicate(timeout=120)[0]
        assert process.returncode == code, self.output
        return (self.target / "ran").read_text().split()

    def fail_once(self, step):
        marker = self.target / f"{step}-fails"
        marker.touch()
        assert self.run("--all", code=1) == ALL
        marker.unlink()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


@pytest.mark.parametrize(
    ("line", "ran"),
    [
        ("", ["unit"]),
        ("--all", ALL),
        ("--all --without=random", ["unit", "upgrade"]),
        ("--long upgrade", ["upgrade:long:seeds"]),
        ("--nightly", [f"{name}:long:seeds" for name in ALL]),
        ("--nightly --without=simulation random", ["random:long"]),
        ("simulation", ["random:seeds"]),
    ],
)
def test_a_command_line_selects_steps_and_sizes(checkout, line, ran):
    assert checkout.run(*line.split()) == ran
    assert ("did not run" in checkout.output) == (len(ran) < len(ALL))


@pytest.mark.parametrize("line", ["nothing", "unit --without=unit", "--everything"])
def test_a_command_line_without_a_step_fails(checkout, line):
    assert checkout.run(*line.split(), code=2) == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_all_continues_after_an_interruption(checkout, number):
    (checkout.target / "random-hangs").touch()
    with checkout.start("--all", "--serial") as process:
        assert "hanging\n" in process.stdout
        process.send_signal(number)
        process.communicate(timeout=120)
    assert process.returncode == 130
    (checkout.target / "random-hangs").unlink()
    assert checkout.run("--all") == ["random", "upgrade"]
    assert re.search(r"^unit +passed .* in an earlier part$", checkout.output, re.MULTILINE)


def test_all_repeats_only_failures_until_it_has_passed(checkout):
    checkout.fail_once("random")
    assert checkout.run("--all") == ["random"]
    assert checkout.run("--all") == ALL


@pytest.mark.parametrize("file", ["source", "untracked"])
def test_a_result_does_not_count_for_other_files(checkout, file):
    checkout.fail_once("random")
    (checkout.folder / file).write_text("changed")
    assert checkout.run("--all") == ALL


def test_a_result_does_not_count_for_another_size(checkout):
    checkout.fail_once("random")
    assert checkout.run("--all", PALISADE_CHAOS_RUNS="2") == ALL
    assert len(checkout.run("--all", "--long")) == len(ALL)


def test_a_result_does_not_count_if_a_file_changed_meanwhile(checkout):
    (checkout.target / "random-edits").touch()
    checkout.fail_once("upgrade")
    (checkout.target / "random-edits").unlink()
    (checkout.folder / "source").write_text("")
    assert checkout.run("--all") == ["random", "upgrade"]


def test_no_workflow_has_its_own_list_of_steps():
    workflows = {path.name: path.read_text() for path in (REPOSITORY / ".github/workflows").iterdir()}
    lines = [line for text in workflows.values() for line in re.findall(r"run: \.ci/run(.*)", text)]
    # With --tools, a job only installs what it needs to build a package.
    assert {line for line in lines if "--tools" not in line} == {"", ' --all ${SIZE:+"$SIZE"} "$STEP"'}
    assert "checks:\n    uses: ./.github/workflows/all.yml" in workflows["release.yml"]
    assert re.search(r"publish:\n +needs: .*\bchecks\b", workflows["release.yml"])


def test_upgrade_installs_the_tools_of_each_client():
    listed = subprocess.run([REPOSITORY / ".ci/run", "--list"], check=True, capture_output=True, text=True).stdout
    tools = {name: set(words.split()) for name, words in re.findall(r"^(\S+) .*\n((?: .*\n)*)", listed, re.MULTILINE)}
    clients = [name for name in tools if name.startswith("clients-")]
    assert clients
    for name in clients:
        assert tools[name] - tools["upgrade"] == set(), name
