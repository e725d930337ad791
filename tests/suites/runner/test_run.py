"""Checks which steps each command line of .ci/run selects, at which size, and how `--all` continues."""

import re
import signal
import subprocess

import pytest
from sample_project import REPOSITORY, Checkout

# A step notes its name and its size. A file in the folder `$NOTES` makes it fail, hang or edit the source.
STEP = """echo "$1${PALISADE_FULL_SCALE:+:long}${PALISADE_OPTIMIZED_SEEDS:+:seeds}" >> "$NOTES/ran"
[ ! -e "$NOTES/$1-hangs" ] || { echo hanging; sleep 600; }
[ ! -e "$NOTES/$1-edits" ] || echo more >> source
[ ! -e "$NOTES/$1-fails" ]
"""
STEPS = """
step unit alone '' '' '' 'sh step unit'
step random extra-alone '' '' '' 'sh step random'
step upgrade extra-build '' '' '' 'sh step upgrade'
step mutants extra-named '' '' '' 'sh step mutants'
"""
ALL = ["unit", "random", "upgrade"]


def fail_once(checkout, step):
    marker = checkout.notes / f"{step}-fails"
    marker.touch()
    assert checkout.run("--all", code=1) == ALL
    marker.unlink()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path / "checkout", STEPS, {"step": STEP, "source": ""})


@pytest.mark.parametrize(
    ("line", "ran"),
    [
        ("", ["unit"]),
        ("--all", ALL),
        ("--all --without=random", ["unit", "upgrade"]),
        ("--long upgrade", ["upgrade:long:seeds"]),
        ("--all --long", [f"{name}:long:seeds" for name in ALL]),
        ("mutants", ["mutants"]),
    ],
)
def test_a_command_line_selects_steps_and_sizes(checkout, line, ran):
    assert checkout.run(*line.split()) == ran
    assert f"{len(ALL) + 1 - len(ran)} of the {len(ALL) + 1} steps did not run" in checkout.output


@pytest.mark.parametrize(
    ("line", "ran"),
    [("sql", ["sql"]), ("sql:minio", ["sql-minio-part"]), ("minio", ["files-minio", "sql-minio-part"])],
)
def test_a_suite_runs_with_another_server(tmp_path, line, ran):
    steps = """
SERVER_TOOLS[minio]=''
for name in files sql; do step $name alone '' '' '' "sh step $name"; done
with_server files minio
with_server sql minio part
"""
    step = 'echo "$1${PALISADE_STORE:+-$PALISADE_STORE}${2:+-$2}" >> "$NOTES/ran"'
    assert sorted(Checkout(tmp_path / "checkout", steps, {"step": step}).run(line)) == ran


@pytest.mark.parametrize("line", ["nothing", "unit --without=unit", "--everything", "--in-place --empty-cache"])
def test_a_command_line_without_a_step_fails(checkout, line):
    assert checkout.run(*line.split(), code=2) == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_all_continues_after_an_interruption(checkout, number):
    (checkout.notes / "random-hangs").touch()
    with checkout.start("--all", "--serial") as process:
        assert "hanging\n" in process.stdout
        process.send_signal(number)
        process.communicate(timeout=120)
    assert process.returncode == 130
    (checkout.notes / "random-hangs").unlink()
    assert checkout.run("--all") == ["random", "upgrade"]
    assert re.search(r"^unit +passed .* in an earlier part$", checkout.output, re.MULTILINE)


def test_all_repeats_only_failures_until_it_has_passed(checkout):
    fail_once(checkout, "random")
    assert checkout.run("--all") == ["random"]
    assert checkout.run("--all") == ALL


@pytest.mark.parametrize("file", ["source", "untracked"])
def test_a_result_does_not_count_for_other_files(checkout, file):
    fail_once(checkout, "random")
    (checkout.folder / file).write_text("changed")
    assert checkout.run("--all") == ALL


def test_a_result_does_not_count_for_another_size(checkout):
    fail_once(checkout, "random")
    assert checkout.run("--all", PALISADE_CHAOS_RUNS="2") == ALL
    assert len(checkout.run("--all", "--long")) == len(ALL)


def test_a_result_does_not_count_if_a_file_changed_meanwhile(checkout):
    (checkout.notes / "random-edits").touch()
    fail_once(checkout, "upgrade")
    (checkout.notes / "random-edits").unlink()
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
    clients = [name for name in tools if name.endswith("-conformance")]
    assert clients
    for name in clients:
        assert tools[name] - tools["upgrade"] == set(), name


def test_the_list_shows_each_step_once_under_a_heading():
    listed = subprocess.run([REPOSITORY / ".ci/run", "--list"], check=True, capture_output=True, text=True).stdout
    steps = (REPOSITORY / ".ci/steps").read_text()
    declared = re.findall(r"^(?:step|suite) (\S+)", steps, re.MULTILINE)
    declared += map(":".join, re.findall(r"^with_server (\S+) (\S+)", steps, re.MULTILINE))
    # The workflow all.yml reads the names in the same way.
    assert sorted(re.findall(r"^\S+", listed, re.MULTILINE)) == sorted(declared), "give each step one topic in .ci/steps"
    assert listed.split()[:4] == ["---", "Cluster", "---", "test"]


@pytest.mark.parametrize(("program", "is_usable"), [("echo protoc-gen-go v1.28.1", True), ("cat; exit 1", False)])
def test_protoc_gen_go_without_a_version_flag_counts_as_missing(program, is_usable, tmp_path):
    (tmp_path / "protoc-gen-go").write_text(f"#!/bin/sh\n{program}\n")
    (tmp_path / "protoc-gen-go").chmod(0o755)
    script = f"PATH={tmp_path}:$PATH; source .ci/tools; has protoc-gen-go"
    assert (subprocess.run(["bash", "-c", script], cwd=REPOSITORY, check=False).returncode == 0) == is_usable


@pytest.mark.parametrize(("folder", "path"), [(".", "benches/peers/compare"), ("benches/peers", "./compare")])
def test_the_benchmark_shows_its_help_from_any_folder(folder, path):
    assert "--backends" in subprocess.check_output([path, "--help"], cwd=REPOSITORY / folder, text=True)
