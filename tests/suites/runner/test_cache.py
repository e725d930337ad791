"""Checks that .ci/run reuses builds and tools across clones, and that each change still reaches the tests."""

import itertools
import subprocess
import zipfile

import pytest
from sample_project import REPOSITORY, Checkout

# The program prints a word from its Rust source, and the SQL that it includes, as `palisade` does.
PROGRAM = {
    "Cargo.toml": '[package]\nname = "sample"\nversion = "0.1.0"\nedition = "2024"\n[workspace]\n',
    "src/main.rs": 'fn main() { println!("rust-1 {}", include_str!("fence.sql")); }',
    "src/fence.sql": "sql-1",
}
RUN_PROGRAM = """cargo run --offline >> "$NOTES/ran" """


@pytest.fixture
def clone(tmp_path):
    """Returns a function that makes a new checkout with one step, which runs a command."""
    numbers = itertools.count()
    steps = "step unit alone '' '' '' 'sh -e step'"
    return lambda command, files: Checkout(tmp_path / f"clone{next(numbers)}", steps, files | {"step": command})


def test_a_new_clone_runs_its_tests_but_compiles_nothing(clone, tmp_path):
    first, second = clone(RUN_PROGRAM, PROGRAM), clone(RUN_PROGRAM, PROGRAM)
    assert first.run() == ["rust-1", "sql-1"]
    # A build server restores the cache from an archive.
    subprocess.run("mv cache saved && cp -a saved cache", shell=True, cwd=tmp_path, check=True)
    assert second.run(CI="true") == ["rust-1", "sql-1"]
    assert "Compiling sample" in first.output
    assert "Compiling sample" not in second.output
    assert second.run("--all", "--empty-cache") == ["rust-1", "sql-1"]
    assert "Compiling sample" in second.output


@pytest.mark.parametrize(("file", "printed"), [("src/main.rs", ["rust-2", "sql-1"]), ("src/fence.sql", ["rust-1", "sql-2"])])
def test_changed_rust_and_sql_reach_the_tests(clone, file, printed):
    first = clone(RUN_PROGRAM, PROGRAM)
    assert first.run() == ["rust-1", "sql-1"]
    assert clone(RUN_PROGRAM, PROGRAM | {file: PROGRAM[file].replace("-1", "-2")}).run() == printed
    assert first.run() == ["rust-1", "sql-1"]


def write_wheel(folder, version):
    with zipfile.ZipFile(folder / f"sample-{version}-py3-none-any.whl", "w") as wheel:
        wheel.writestr("sample.py", f"print('python-{version}')")
        wheel.writestr(f"sample-{version}.dist-info/METADATA", f"Metadata-Version: 2.1\nName: sample\nVersion: {version}\n")
        wheel.writestr(f"sample-{version}.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"sample-{version}.dist-info/RECORD", "")


def test_a_changed_python_dependency_reaches_the_tests(clone, tmp_path):
    def run_with(version):
        files = {"tests/support/with-python": (REPOSITORY / "tests/support/with-python").read_text()}
        files["tests/support/requirements.txt"] = f"sample=={version}\n"
        checkout = clone('tests/support/with-python python -m sample >> "$NOTES/ran"', files)
        return checkout.run(PIP_NO_INDEX="1", PIP_FIND_LINKS=str(tmp_path))

    write_wheel(tmp_path, 1)
    assert run_with(1) == ["python-1"]
    # Without the wheel, only the cache has this version.
    next(tmp_path.glob("*.whl")).unlink()
    assert run_with(1) == ["python-1"]
    write_wheel(tmp_path, 2)
    assert run_with(2) == ["python-2"]


def test_steps_see_the_commit_and_the_uncommitted_changes(clone):
    command = '{ git rev-parse HEAD; git status --short; cat edited; } >> "$NOTES/ran"'
    checkout = clone(command, {"edited": "old", "removed": ""})
    head = checkout.git("rev-parse", "HEAD")
    assert checkout.run() == [head, "old"]
    checkout.write("edited", "new")
    checkout.write("new file", "")
    (checkout.folder / "removed").unlink()
    assert checkout.run() == [head, "M", "edited", "D", "removed", "??", '"new', 'file"', "new"]


def test_nothing_stale_survives_a_run(clone):
    leave = f"{RUN_PROGRAM}; echo edited > kept; mkdir -p target/tmp/suite; touch output target/tmp/suite/output"
    clone(leave, PROGRAM | {"kept": "kept", "removed": ""}).run()
    look = """cat kept >> "$NOTES/ran"
    for path in removed output target/tmp/suite target/debug/sample; do [ ! -e $path ] || echo " $path" >> "$NOTES/ran"; done"""
    assert clone(look, {"kept": "kept"}).run() == ["kept"]


def test_a_second_run_waits_for_the_cache(clone):
    command = 'echo started; until [ -e "$NOTES/go" ]; do sleep 0.1; done; cat name >> "$NOTES/ran"'
    first, second = clone(command, {"name": "first\n"}), clone(command, {"name": "second\n"})
    with first.start() as holder:
        assert "started\n" in holder.stdout
        with second.start() as waiter:
            message = waiter.stdout.readline()
            (first.notes / "go").touch()
            for process in (holder, waiter):
                process.communicate(timeout=120)
    assert "waiting for another run" in message
    assert (first.notes / "ran").read_text().split() == ["first", "second"]


def test_in_place_uses_the_checkout(clone, tmp_path):
    checkout = clone('echo "$PWD $CARGO_TARGET_DIR" >> "$NOTES/ran"', {})
    assert checkout.run("--in-place") == [str(checkout.folder), str(checkout.folder / "target")]
    assert not (tmp_path / "cache").exists()
