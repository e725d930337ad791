"""Checks that a client reads contexts as people save them, with the cases of ../inputs.json.

In the `text` of a case, $NODE is the address of a node, $UNUSED one where nothing listens, and $TLS the other fields of a valid
context. With `error`, the client must fail with BAD_CONTEXT and this text. Otherwise it must get a lock. With `works_in_rust`,
the Rust client must get the lock instead of the error.
"""

import itertools
import json
import re
from pathlib import Path
from string import Template

from cluster import free_port
from scenario import scenario
from security import use_client_certificates

CASES = json.loads((Path(__file__).parents[1] / "inputs.json").read_text())
IDENTITY = {"certificate_file": "worker.crt", "key_file": "worker.key"}
PRIVATE_KEY = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"


@scenario
def contexts_are_read_as_people_save_them(test):
    root, path = test.cluster.root, test.cluster.folder / "saved.json"
    tls = json.dumps({name: value for name, value in root.items() if name != "endpoints"})[1:-1]
    values = {"NODE": test.cluster.endpoints[0], "UNUSED": f"127.0.0.1:{free_port()}", "TLS": tls}
    is_rust = test.actor().uses_grpc()
    for number, case in enumerate(CASES):
        text = Template(case["text"]).substitute(values) * case.get("repeat", 1)
        path.write_bytes(text.encode(case.get("encoding", "utf-8")))
        actor = test.actor(path)
        call = actor.lock(f"{test.name}/{number}")
        try:
            if "error" in case and not (case.get("works_in_rust") and is_rust):
                message = call.fails_with("BAD_CONTEXT")
                assert case["error"] in message and root["token"] not in message, message
            else:
                call.result()
        except AssertionError as failure:
            raise AssertionError(case["name"]) from failure
        actor.kill()


@scenario
def files_of_a_context_are_read_as_people_save_them(test):
    folder = use_client_certificates(test)
    cluster, authority = test.cluster, folder / "ca.crt"

    (folder / "token").write_text(cluster.root["token"] + "\r\n", "utf-8-sig")
    with_extras = f"# Zürich\n{PRIVATE_KEY}{authority.read_text()}".replace("\n", "\r\n")
    test.actor(cluster.write_context(token=None, token_file=str(folder / "token"), authority=with_extras)).hold("token")

    for number, (encoding, newline) in enumerate(itertools.product(["utf-8", "utf-8-sig"], ["\n", "\r\n"])):
        files = {field: save_as(folder / name, encoding, newline) for field, name in IDENTITY.items()}
        test.actor(cluster.write_context(token=None, **files)).hold(f"certificate/{number}")


@scenario
def file_of_a_context_in_utf_16_is_named(test):
    is_rust, folder = test.actor().uses_grpc(), use_client_certificates(test)
    (folder / "token").write_text(test.cluster.root["token"])
    identity = {field: str(folder / name) for field, name in IDENTITY.items()}
    for field, name in (IDENTITY | {"token_file": "token"}).items():
        saved = save_as(folder / name, "utf-16", "\r\n")
        others = identity if field in identity else {}
        actor = test.actor(test.cluster.write_context(token=None, **others | {field: saved}))
        if is_rust:
            actor.hold(field)
        else:
            message = actor.lock(field).fails_with("BAD_CONTEXT")
            assert f"{saved} is not UTF-8" in message and "UTF-16" in message, message


def save_as(file, encoding, newline):
    """Copies a text file, and returns the path of the copy."""
    copy = file.with_name(f"{encoding}-{len(newline)}-{file.name}")
    copy.touch(0o600)
    copy.write_text(file.read_text(), encoding, newline=newline)
    return str(copy)


@scenario
def huge_file_is_refused_in_little_memory(test):
    huge = test.cluster.folder / "huge"
    with huge.open("wb") as file:
        file.truncate(3 << 30)
    small = str(test.cluster.context)
    named = [{"token_file": str(huge)}, {"certificate_file": str(huge), "key_file": small}]
    named += [{"certificate_file": small, "key_file": str(huge)}]
    for context in [huge, *(test.cluster.write_context(token=None, **fields) for fields in named)]:
        actor = test.actor(context)
        message = actor.lock(test.name).fails_with("BAD_CONTEXT")
        assert "larger than 4 MiB" in message, message
        peak_kib = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{actor.process.pid}/status").read_text())[1]
        assert int(peak_kib) < 500_000
