"""Migrates data directories that a real build of the release 6f68d71 has written."""

import base64
import hashlib
import json
import re
import shutil
import subprocess

import first_release
import pytest
import stored
from cluster import NODES, PROGRAM, REPOSITORY
from first_release import ENDPOINTS, MIGRATE, PEERS, RECORDED, MigratedCluster, key_of, migrate, run, state_of

each_engine = pytest.mark.parametrize("engine", stored.ENGINES)


@pytest.fixture
def data(tmp_path):
    """A folder with the directories of one cluster for each engine."""
    stored.unpack(RECORDED / "data.tar.xz", tmp_path / "old")
    return tmp_path / "old"


def facts_of(folder):
    return json.loads((folder / "facts.json").read_text())


def contents(folder):
    return {path: hashlib.sha256(path.read_bytes()).digest() if path.is_file() else None for path in folder.rglob("*")}


def directories(folder):
    return [folder / f"n{node + 1}" for node in NODES]


@each_engine
def test_nodes_that_were_killed_under_load_migrate(engine, tmp_path):
    stored.unpack(RECORDED / f"killed-{engine}.tar.xz", tmp_path / "old")
    before = contents(tmp_path / "old")
    first_release.check(tmp_path / "old", tmp_path / "new")
    assert contents(tmp_path / "old") == before
    assert (tmp_path / "new/n1/log/db").exists() == (engine == "sled")


@each_engine
def test_a_node_prints_the_command_for_its_old_directory(engine, data):
    folder = data / engine
    # sled writes to this file whenever it opens it.
    before = {path: content for path, content in contents(folder).items() if content and path.name != "db"}
    backup = [PROGRAM, "backup", data / "backup.jsonl", "--data-dir", folder / "n1"]
    members = ",".join(f"n{node + 1}={PEERS[node]}" for node in NODES)
    serve = [PROGRAM, "serve", "--insecure", "--name", "n1", "--members", members, "--data-dir", folder / "n1"]
    for command, code in [([*serve, "--listen", ENDPOINTS[0], "--peer-listen", PEERS[0]], 2), (backup, 1)]:
        result = run(*command)
        assert result.returncode == code, result.stderr
        assert "damaged" not in result.stderr
        for text in ("first release", facts_of(folder)["cluster_id"], "Keep the data directory", "palisade-migrate -- --out"):
            assert text in result.stderr
    assert before.items() <= contents(folder).items()


@each_engine
def test_a_migrated_cluster_serves_todays_api_with_tls(engine, data, tmp_path):
    facts = facts_of(data / engine)
    migrate(data / engine, tmp_path / "new")
    with MigratedCluster(tmp_path / "new") as cluster:
        for read, fields, was in facts["reads"]:
            found = cluster.call(read, **fields)
            # The facts leave out the rule that made the log long enough for a snapshot.
            if "delay_rules" in found:
                found["delay_rules"] = [rule for rule in found["delay_rules"] if rule["prefix"] != "filler/"]
            assert not (lost := stored.differences(was, found, read)), "\n".join(lost)
        worker = json.loads(cluster.add_principal("worker", "acquire *").read_text())["token"]
        for part in ("snapshot", "tail"):
            holder = facts[part]
            key = key_of(holder)
            assert cluster.request(1, "/v1/keep_alive", {"key": key}, worker)[0] == 401, "the session belongs to root"
            cluster.call("keep_alive", key=key)
            assert state_of(cluster, holder["sequencer"]) == "current"
            cluster.call("release", key=key, number=1, token=holder["token"])
            assert cluster.lock(f"{part}/held")["token"] > facts["last_token"]
        cluster.run("backup", tmp_path / "backup.jsonl")
    assert (tmp_path / "backup.jsonl").read_text().count("row 7") == 2


def test_old_public_keys_verify_until_a_rotation_ends(data, tmp_path):
    sequencer = facts_of(data / "segments")["tail"]["sequencer"]
    old_id = json.loads(base64.urlsafe_b64decode(sequencer.split(".")[0] + "=="))["kid"]
    migrate(data / "segments", tmp_path / "new")
    for is_known in (True, False):
        with MigratedCluster(tmp_path / "new") as cluster:
            assert (old_id in [key["kid"] for key in cluster.request(0, "/.well-known/jwks.json")[1]["keys"]]) == is_known
            assert state_of(cluster, sequencer) == ("current" if is_known else "unknown_key")
        for _ in range(3):
            result = run(PROGRAM, "key", "rotate", tmp_path / "new/cluster.key", "--force")
            assert result.returncode == 0, result.stderr


def test_a_majority_is_enough_and_the_lost_node_gets_a_directory(data, tmp_path):
    migrate(data / "segments", tmp_path / "new", nodes=[1, 2])
    with MigratedCluster(tmp_path / "new", absent=[2]) as cluster:
        assert cluster.lock("tail/held")["token"] == facts_of(data / "segments")["tail"]["token"]


@pytest.mark.parametrize("names", [("lagging-n1", "n2"), ("n2", "lagging-n1")])
def test_the_newest_log_wins_over_one_that_lags(names, tmp_path):
    old = tmp_path / "old"
    stored.unpack(RECORDED / "killed-segments.tar.xz", old)
    result = run(MIGRATE, "--out", tmp_path / "new", *(old / name for name in names))
    assert result.returncode == 0, result.stderr
    with MigratedCluster(tmp_path / "new") as cluster:
        assert cluster.lock("log/held")["token"] == int(facts_of(old)["holders"]["log"]["held"]["token"])


def test_mistakes_get_a_clear_error_and_leave_nothing(data, tmp_path):
    (n1, n2, n3), out = directories(data / "segments"), tmp_path / "new"
    migrate(data / "segments", tmp_path / "migrated")
    damaged = shutil.copytree(n3, data / "damaged")
    (snapshot,) = (damaged / "snapshots").iterdir()
    snapshot.write_bytes(snapshot.read_bytes()[:-100])
    before = contents(tmp_path)
    for arguments, text in [
        ([out, n1], "without a majority"),
        ([out, n1, n1], "two of the directories belong to the node n1"),
        ([out, n1, n2, data / "sled/n3"], "different clusters"),
        ([out, n1, n2, data], "is not a data directory"),
        ([out, n1, n2, damaged], f"could not read {damaged}"),
        ([out, *directories(tmp_path / "migrated")], "as data of the release 6f68d71"),
        ([tmp_path / "migrated", n1, n2, n3], "exists already"),
        ([n1 / "new", n1, n2, n3], "is inside"),
    ]:
        result = run(MIGRATE, "--out", *arguments)
        assert (result.returncode, text in result.stderr) == (1, True), result.stderr
        assert contents(tmp_path) == before


@each_engine
def test_a_running_node_is_refused(engine, data, tmp_path):
    migrate(data / engine, tmp_path / "new")
    with MigratedCluster(tmp_path / "new"):
        result = run(MIGRATE, "--out", tmp_path / "again", *directories(tmp_path / "new"))
    assert "is in use; stop all nodes" in result.stderr


def test_an_interrupted_run_leaves_no_result_and_can_be_repeated(data, tmp_path):
    old, before = data / "segments", contents(data)
    for step in ("reading", "applying", "writing the directory"):
        with subprocess.Popen(
            [MIGRATE, "--out", tmp_path / "new", *directories(old)], stderr=subprocess.PIPE, text=True
        ) as process:
            next(line for line in process.stderr if line.startswith(step))
            process.kill()
        assert not (tmp_path / "new").exists()
        assert contents(data) == before
    migrate(old, tmp_path / "new")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["new", "old"]
    with MigratedCluster(tmp_path / "new") as cluster:
        assert cluster.lock("tail/held")["held"]


def test_a_node_joins_a_migrated_cluster_after_it_has_lost_its_disk(data, tmp_path):
    new = tmp_path / "new"
    migrate(data / "segments", new)
    shutil.rmtree(new / "n3")
    with MigratedCluster(new, absent=[2]) as cluster:
        cluster.absent = []
        cluster.start(2)
        cluster.run("status", "--wait-ready", "--timeout", "60s")
        cluster.wait_ready()
        local = cluster.request(2, "/v1/get_status?local=true")[1]
        assert local["slots_held"] == cluster.call("get_status")["slots_held"] != 0


def test_the_command_of_the_migration_page_migrates(data, tmp_path):
    """Runs the arguments of the page with the debug build, which Cargo would only compile again with optimization."""
    paths = {"NEW_FOLDER": tmp_path / "new"} | {f"DATA_DIR_{node}": data / f"segments/n{node}" for node in (1, 2, 3)}
    page = (REPOSITORY / "crates/migrate/README.md").read_text()
    (arguments,) = re.findall(r"cargo run --release --package palisade-migrate -- (.*)", page)
    subprocess.run([MIGRATE, *(paths.get(word, word) for word in arguments.split())], check=True)
    with MigratedCluster(tmp_path / "new") as cluster:
        assert cluster.lock("tail/held")["held"]
