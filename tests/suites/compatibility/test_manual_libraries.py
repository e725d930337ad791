"""Runs the README examples of the last release with the current libraries, and that release's libraries with the current nodes."""

import re
import subprocess
import sys

import griffe
import manual
import pytest
import released_clients
from cluster import REPOSITORY, TARGET, Cluster
from releases import LAST, assert_kept, source

CLIENTS = REPOSITORY / "clients"
# These programs run for seconds, so the optimizing compiler of the JVM would only cost CPU time.
SHORT_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
GO_PROGRAM = """package main
import ("context"; "errors"; "fmt"; "time"; "palisade.example/palisade")
func save(ctx context.Context, token int64) error { return ctx.Err() }
func must(err error) { if err != nil { panic(err) } }
func main() {
    client, err := palisade.Connect(palisade.Config{})
    must(err)
    STATEMENTS
}
func withDatabase(ctx context.Context, url string) error {
    DATABASE
    return err
}"""
JAVA_PROGRAM = """import java.time.*; import java.time.temporal.*; import java.util.*; import javax.sql.*; import palisade.*;
public class Readme {
    static Palisade palisade = Palisade.connect();
    static void save(String page, long token) {}
    public static void main(String[] arguments) throws Exception { STATEMENTS new Readme().send(); }
    static void withDatabase(DataSource pool) throws Exception { DATABASE }
    JOB
}"""
NODE_STAND_INS = """function save({ token }) { if (!Number.isSafeInteger(token)) throw new TypeError(); }
const cron = { schedule: (pattern, task) => task({ date: new Date() }) };
"""


@pytest.fixture(scope="module")
def cluster():
    with Cluster(size=1) as cluster:
        yield cluster


@pytest.fixture
def run(cluster, tmp_path):
    def run(*command, cwd=tmp_path, **variables):
        environment = cluster.environment | variables
        return subprocess.check_output(command, cwd=cwd, env=environment, text=True, timeout=300)

    return run


def examples(client, language):
    return manual.blocks(manual.page(f"clients/{client}/README.md"), language)


def test_python_examples_run(run):
    code = "\n".join([*examples("python", "python"), "send_invoices()"])
    output = run(sys.executable, "-c", code, PYTHONPATH=str(CLIENTS / "python"))
    for text in ("verified token", "leads at 10.0.0.7:8080", "shard 3 under", "wrote 1 under token", "sending invoices"):
        assert text in output


def python_names(module, words, owner=""):
    """Yields the public names and parameters below a module or class that consist of documented words."""
    for name, member in module.all_members.items():
        is_foreign = member.is_alias and not member.target_path.startswith("palisade_locks.")
        if is_foreign or not (name == "__init__" or (name in words and member.is_public)):
            continue
        path = f"{owner}.{name}"
        if name != "__init__":
            yield path
        if member.is_function:
            yield from (f"{path}({parameter.name}=)" for parameter in member.parameters if parameter.name in words)
        elif member.is_class or (member.is_module and not member.is_alias):
            yield from python_names(member, words, path)


def test_documented_python_names_and_arguments_exist():
    code = [code for text in manual.pages() for code in [*manual.blocks(text, "python"), *manual.spans(text)]]
    # Programs get these classes from the library, so the pages needn't name them.
    words = {*re.findall(r"\w+", " ".join(code)), "Client", "AsyncClient", "Lock", "AsyncLock", "Held", "AsyncHeld"}
    released, current = (
        set(python_names(griffe.load("palisade_locks", search_paths=[checkout / "clients/python"], allow_inspection=False), words))
        for checkout in (source(LAST), REPOSITORY)
    )
    assert {".Client.lock(hold_max=)", ".connect(ttl=)", ".fence.PostgresFence.__init__(cluster=)"} <= released
    assert_kept(released, current, "Python names and arguments")


def test_go_examples_run(run, tmp_path):
    first, *others = examples("go", "go")
    (database,) = (block for block in others if "PostgresFence" in block)
    # The scheduler is another library, and its block makes the same call as the one before it.
    statements = [block for block in others if block != database and "scheduler." not in block]
    calls = "\n".join(f"must(func(ctx context.Context) error {{\n{block}}}(context.Background()))" for block in statements)
    (tmp_path / "first.go").write_text(first)
    (tmp_path / "others.go").write_text(GO_PROGRAM.replace("STATEMENTS", calls).replace("DATABASE", database))
    variables = {"GOCACHE": str(TARGET.resolve() / "tmp/go-cache"), "GOFLAGS": "-buildvcs=false", "GOPROXY": "off"}
    for file, text in [("first.go", "fencing token: "), ("others.go", "the leader is at 10.0.0.5:8080")]:
        assert text in run("go", "run", tmp_path / file, cwd=CLIENTS / "go", **variables)


def test_java_examples_run(run, tmp_path):
    first, *statements, job, database = examples("java", "java")
    program = JAVA_PROGRAM.replace("STATEMENTS", "".join(f"{{{block}}}" for block in statements)).replace("DATABASE", database)
    (tmp_path / "FirstLock.java").write_text(first)
    (tmp_path / "Readme.java").write_text(program.replace("JOB", re.sub(r"^ *@.*", "", job, flags=re.MULTILINE)))
    files = [*CLIENTS.glob("java/src/main/**/*.java"), "FirstLock.java", "Readme.java"]
    run("javac", *(f"-J{option}" for option in SHORT_JVM), "-encoding", "UTF-8", "-d", "classes", *files)
    assert "holding examples/first" in run("java", *SHORT_JVM, "-cp", "classes", "FirstLock")
    output = run("java", *SHORT_JVM, "-cp", "classes", "Readme")
    assert "verified token" in output and "sending " in output


def test_node_examples_run(run):
    def run_module(*blocks):
        return run("node", "--input-type=module", "--eval", "\n".join([NODE_STAND_INS, *blocks]), cwd=CLIENTS / "node")

    first, *others, job, _database = examples("node", "js")
    assert "fencing token: " in run_module(first)
    assert "the leader is at 10.0.0.5:8080" in run_module(*others)
    assert "saved" in run_module(
        job.replace('import cron from "node-cron";', "").replace("});\n  });", "}); console.log('saved');\n});")
    )


# The Rust client would need a build of the release, so only the step `upgrade` runs it.
@pytest.mark.parametrize("language", [language for language in released_clients.LANGUAGES if language != "rust"])
def test_released_client_works_with_current_nodes(language, tmp_path):
    released_clients.play(released_clients.build_actor(language, tmp_path), released_clients.SHORT)
