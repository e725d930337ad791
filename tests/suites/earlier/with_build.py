"""The tests that need a build of the release 6f68d71. With PALISADE_WRITE_FIXTURES=1, they add the missing recordings."""

import functools
import json
import os
import shutil
import subprocess
from pathlib import Path

import commands
import pytest
import rust_api
import scenario
import script
import stored
from cluster import PROGRAM, REPOSITORY, TARGET
from nodes import RECORDED, RELEASE, get, new_folder, open_session, post, run, running
from releases import build, recorded, run_in, source

# The changes to its examples that crates/migrate/README.md asks for.
CHANGES = [
    ("Client::new(", "Client::with_host("),
    ("address.as_bytes()", "address"),
    ("refused.mark", "refused.lowest_accepted"),
    ("rejection.mark", "rejection.lowest_accepted"),
    ("presented, mark })", "presented, lowest_accepted: mark })"),
    ("scheduler.name.as_bytes()", "&scheduler.name"),
    ("String::from_utf8_lossy(&leader.value)", "leader.value"),
]
WRITER = Path(__file__).with_name("writer.rs")
MANIFEST = """
[package]
name = "earlier-examples"
edition = "2024"

[workspace]

[dependencies]
{dependencies}
palisade-fence = {{ path = "{root}/crates/fence", features = ["tower", "examples"] }}
anyhow = "1"
axum = {{ version = "0.8", default-features = false, features = ["json", "query", "tokio", "http1"] }}
clap = {{ version = "4", features = ["derive", "env"] }}
http-body-util = "0.1"
hyper = {{ version = "1", features = ["client", "http1"] }}
hyper-util = {{ version = "0.1", features = ["tokio"] }}
object_store = {{ version = "0.14", default-features = false, features = ["fs"] }}
rustix = {{ version = "1", features = ["process"] }}
serde = {{ version = "1", features = ["derive"] }}
tokio = {{ version = "1", features = ["rt-multi-thread", "macros", "signal", "net", "time", "io-util"] }}
tokio-postgres = {{ version = "0.7", default-features = false, features = ["runtime"] }}
tonic = {{ version = "0.14", default-features = false, features = ["codegen", "transport", "router"] }}
{others}

[profile.dev]
debug = false
"""


@functools.cache
def old_program():
    return build(RELEASE)


def is_missing(name):
    return os.environ.get("PALISADE_WRITE_FIXTURES") and not (RECORDED / name).exists()


def record(name, make):
    """Never replaces a file."""
    if is_missing(name):
        (RECORDED / name).write_text(json.dumps(make(), indent=1, ensure_ascii=False) + "\n")


@functools.cache
def compiled_examples():
    """Compiles the examples of the release against today's crates, and returns the folder with the programs."""
    project = TARGET.resolve() / "tmp/earlier-examples"
    shutil.rmtree(project / "examples", ignore_errors=True)
    shutil.copytree(source(RELEASE) / "examples", project / "examples")
    shutil.copy(WRITER, project / "examples")
    for path in project.glob("examples/**/*.rs"):
        path.write_text(functools.reduce(lambda text, change: text.replace(*change), CHANGES, path.read_text()))
    ours = [f'palisade-{name} = {{ path = "{REPOSITORY}/crates/{name}" }}' for name in ("client", "core", "host", "proto")]
    others = [
        f'{name} = "*"'
        for name in (
            "async-trait",
            "bytes",
            "futures-util",
            "http",
            "parking_lot",
            "prost",
            "serde_json",
            "sha2",
            "tonic-prost",
            "tower",
        )
    ]
    (project / "Cargo.toml").write_text(MANIFEST.format(root=REPOSITORY, dependencies="\n".join(ours), others="\n".join(others)))
    shutil.copy(REPOSITORY / "Cargo.lock", project)
    subprocess.run(
        ["cargo", "build", "--examples", "--keep-going", "--quiet", "--target-dir", project / "target"], cwd=project, check=True
    )
    return project / "target/debug/examples"


def test_the_recordings_are_those_of_the_release(tmp_path):
    program = old_program()
    record("commands.json", lambda: commands.command_lines(program))
    record("rust.json", lambda: rust_api.public_names(source(RELEASE), source(RELEASE) / "target"))
    with running(program, tmp_path):
        record("metrics.json", script.metric_names)
        answers = script.Script(program).play("json")
    record("answers.json", lambda: answers)
    assert answers == recorded(RELEASE, "answers.json")


@pytest.mark.parametrize("engine", stored.ENGINES)
def test_nodes_that_are_killed_under_load_migrate(engine, tmp_path):
    (tmp_path / "old").mkdir()
    scenario.write(old_program(), engine, tmp_path / "old")
    scenario.check(tmp_path / "old", tmp_path / "new")
    if is_missing(f"killed-{engine}.tar.xz"):
        stored.pack(tmp_path / "old", RECORDED / f"killed-{engine}.tar.xz")


def test_the_command_of_the_upgrade_page_migrates(tmp_path):
    """An optimized build would only take longer."""
    stored.unpack(RECORDED / "data.tar.xz", tmp_path / "old")
    paths = {"NEW_FOLDER": tmp_path / "new"} | {f"DATA_DIR_{node}": tmp_path / f"old/segments/n{node}" for node in (1, 2, 3)}
    page = (REPOSITORY / "crates/migrate/README.md").read_text()
    (command,) = (line.split() for line in page.splitlines() if "palisade-migrate --" in line)
    subprocess.run([paths.get(word, word) for word in command if word != "--release"], cwd=REPOSITORY, check=True)
    with running(PROGRAM, tmp_path / "new"):
        assert get("locks/who", name="tail/held")["held"]


def test_its_examples_compile_and_run(tmp_path):
    examples = compiled_examples()
    names = {path.stem for path in (source(RELEASE) / "examples").iterdir()} - {"held"}
    assert names <= {path.name for path in examples.iterdir()}
    with running(PROGRAM, new_folder(tmp_path)):
        assert "line after 0 bytes" in run(examples / "fenced_file", tmp_path / "orders", "new").stdout
        assert "the first holder again: stale" in run(examples / "offline_check").stdout
        assert run(examples / "semaphore").stdout.count("has slot") == 6


def test_a_fenced_file_rejects_the_holder_from_before_the_migration(tmp_path):
    shutil.copy(WRITER, source(RELEASE) / "examples")
    run_in(RELEASE, "cargo", "build", "--locked", "--workspace", "--example", "writer")
    old_writer, file = source(RELEASE) / "target/debug/examples/writer", tmp_path / "orders"

    def write(program, grant):
        return run(program, file, get("status")["cluster_id"], script.fetch("/.well-known/jwks.json")[1], grant["sequencer"])

    (tmp_path / "old").mkdir()
    with running(old_program(), tmp_path / "old"):
        old = post("locks/acquire", open_session("old"), number=1, lock="orders")
        assert write(old_writer, old).returncode == 0
    scenario.migrate(tmp_path / "old", tmp_path / "new")
    new_writer = compiled_examples() / "writer"
    with running(PROGRAM, tmp_path / "new"):
        assert write(new_writer, old).returncode == 0, "the holder from before still has the lock"
        post("operators/break", lock="orders", token=old["token"], closed_ms=0)
        new = post("locks/acquire", open_session("new"), number=1, lock="orders")
        assert write(new_writer, new).returncode == 0
        for program in (new_writer, old_writer):
            late = write(program, old)
            assert (late.returncode, "Stale" in late.stderr) == (1, True), late.stderr
    assert file.read_text().split() == [old["token"], old["token"], new["token"]]


def test_its_program_learns_that_the_grpc_services_are_gone(tmp_path):
    with running(PROGRAM, tmp_path):
        for words in (["status"], ["lock", "a", "--", "true"]):
            result = run(old_program(), "--timeout", "3s", *words)
            assert (result.returncode != 0, "palisade.v1.LockService" in result.stderr) == (True, True), result.stderr
