"""Checks backups, keys and saved contexts, `-` for a file, and the limits of files. clients/inputs.json has more contexts."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from cluster import PROGRAM, REPOSITORY

INPUTS = REPOSITORY / "tests/inputs"
SERVE = ["serve", "--name", "n1", "--members", "n1=127.0.0.1:1", "--data-dir", "data"]


@pytest.mark.parametrize("variant", ["crlf", "bom"])
def test_backup_from_an_editor_has_the_same_history(palisade, variant):
    clean, saved = (palisade("history", "import", "--backup", INPUTS / f"backup-{name}.jsonl").stdout for name in ["good", variant])
    assert saved == clean and len(clean.splitlines()) == 2


def test_changed_backup_is_refused_with_its_cause(palisade):
    good = (INPUTS / "backup-good.jsonl").read_text()
    for content, cause in [
        (good.encode("utf-16"), "UTF-16"),
        ((good + good).encode(), "one backup in each file"),
        (good.replace("import", "export").encode(), "checksum"),
        (good[: good.index('{"end"')].encode(), "incomplete"),
    ]:
        Path("changed").write_bytes(content)
        assert cause in palisade("history", "import", "--backup", "changed", code=1).stderr


def test_backup_goes_through_pipes(palisade):
    palisade("lock", "piped", "true")
    backup = palisade("backup", "-")
    assert "items" in backup.stderr
    assert "released" in palisade("history", "piped", "--backup", "-", input=backup.stdout).stdout
    assert "RESTORED" in palisade("restore", "-", input=backup.stdout).stdout
    assert not os.listdir()


def test_backup_into_a_closed_pipe_fails(cluster):
    reader, writer = os.pipe()
    os.close(reader)
    result = subprocess.run([PROGRAM, "backup", "-"], env=cluster.environment, stdout=writer, stderr=subprocess.PIPE)
    os.close(writer)
    assert result.returncode == 1, result


def test_key_and_context_go_through_pipes(palisade, cluster):
    assert json.loads(palisade("key", "new", "-").stdout)
    endpoints = ",".join(cluster.endpoints)
    context = palisade("context", "new", "-", "--key", "-", "--endpoints", endpoints, input=cluster.key.read_text()).stdout
    assert "3 of 3" in palisade("--context", "-", "status", input=context).stdout
    assert "needs a file" in palisade(*SERVE, "--key", "-", code=2).stderr
    assert not os.listdir()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_key_from_an_editor_is_the_same_key(palisade, cluster, encoding):
    shutil.copy(cluster.key, "saved.key")
    Path("saved.key").write_text(cluster.key.read_text(), encoding, newline="\r\n")
    palisade("context", "new", "./new.json", "--key", "saved.key", "--endpoints", cluster.endpoints[0])
    palisade("--context", "./new.json", "status")


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-32", "latin-1"])
def test_key_in_another_encoding_is_refused(palisade, cluster, encoding):
    shutil.copy(cluster.key, "saved.key")
    Path("saved.key").write_text(cluster.key.read_text() + "\u00a0" * (encoding == "latin-1"), encoding)
    message = palisade("context", "new", "-", "--key", "saved.key", "--endpoints", cluster.endpoints[0], code=2).stderr
    assert "saved.key" in message and "UTF-8" in message and "UTF-16" in message


@pytest.mark.parametrize("file", ["authority-with-key.pem", "authority-bom.pem"])
def test_context_gets_only_certificates(palisade, cluster, file):
    result = palisade("context", "new", "-", "--key", cluster.key, "--authority", INPUTS / file, "--endpoints", "127.0.0.1:1")
    assert json.loads(result.stdout)["authority"].startswith("-----BEGIN CERTIFICATE-----")
    assert "PRIVATE" not in result.stdout
    assert ("has a private key" in result.stderr) == ("with-key" in file)


def test_repeated_add_keeps_the_saved_context(palisade):
    saved = Path("saved.json")
    assert palisade("access", "add", "saved", "acquire *", "--save", saved).stdout == ""
    first = saved.read_text()
    palisade("access", "add", "saved", "acquire *", "--save", saved, code=1)
    assert "choose another name" in palisade("access", "add", "other", "acquire *", "--save", saved, code=2).stderr
    palisade("access", "renew", "saved", "--overlap", "0", "--save", "missing/saved.json", code=2)
    assert saved.read_text() == first
    palisade("--context", saved, "lock", "saved", "true")
    palisade("access", "renew", "saved", "--save", saved)
    assert saved.read_text() != first and saved.stat().st_mode & 0o777 == 0o600
    palisade("--context", saved, "lock", "saved", "true")


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        ("--context ./huge status", 2),
        ("context new - --key huge --endpoints 127.0.0.1:1", 2),
        ("context new - --key cluster.key --authority huge --endpoints 127.0.0.1:1", 2),
        (" ".join([*SERVE, "--key huge"]), 2),
        (" ".join([*SERVE, "--key cluster.key --tls tls"]), 2),
        ("restore huge", 1),
        ("restore /dev/zero", 1),
        ("history x --backup huge", 1),
        ("incidents --backup huge", 1),
    ],
)
def test_huge_file_is_refused_in_little_memory(palisade, cluster, arguments, code):
    shutil.copy(cluster.key, "cluster.key")
    Path("huge").touch(0o600)
    os.truncate("huge", 3 << 30)
    os.mkdir("tls")
    for name in ["tls.crt", "tls.key", "ca.crt"]:
        os.link("huge", f"tls/{name}")
    message = palisade(*arguments.split(), code=code, prefix=["prlimit", "--as=500000000"]).stderr
    assert "larger than 4 MiB" in message or "not a backup" in message
