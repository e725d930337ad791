"""Checks contexts, connections and errors."""

import asyncio
import json
import pickle
import ssl

import pytest
from cluster import free_port

import palisade_locks
from palisade_locks import LockTimeout, PalisadeError
from palisade_locks._context import Context, find
from palisade_locks._http import Pool
from palisade_locks.fence import StaleToken


def test_contexts_are_found_in_the_documented_order(tmp_path, monkeypatch):
    folder = tmp_path / "palisade"
    folder.mkdir()
    for name in ("selected", "variable", "argument"):
        (folder / f"{name}.json").write_text(json.dumps({"endpoints": [f"{name}:1"]}))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("PALISADE_CONTEXT", raising=False)
    monkeypatch.delenv("PALISADE_ENDPOINTS", raising=False)
    assert find(None, None).endpoints == ("127.0.0.1:7170",)
    (folder / "current.json").symlink_to("selected.json")
    assert find(None, None).path == folder / "selected.json"
    monkeypatch.setenv("PALISADE_ENDPOINTS", "a:1, [::1]:2")
    assert find(None, None).endpoints == ("a:1", "[::1]:2")
    monkeypatch.setenv("PALISADE_CONTEXT", "variable")
    assert find(None, None).endpoints == ("variable:1",)
    assert find("argument", None).endpoints == ("argument:1",)
    assert find("argument", ["b:1"]).read_again() == Context(("b:1",), folder / "argument.json")


@pytest.mark.parametrize(
    "fields",
    [{"authority": None}, {"authority": ""}, {"authority": "x"}, {"token": "a\r\nb"}, {"tokn": "x"}, {"endpoints": ["x"]}],
)
def test_invalid_context_is_refused(cluster, fields):
    with pytest.raises(PalisadeError, match="BAD_CONTEXT") as caught:
        palisade_locks.connect(context=cluster.write_context(**fields))
    assert cluster.root["token"] not in repr(caught.value)


def test_content_instead_of_a_path_is_not_printed():
    with pytest.raises(PalisadeError, match="BAD_CONTEXT") as caught:
        palisade_locks.connect(context='{"token": "SECRET"}')
    assert "SECRET" not in str(caught.value)


def test_running_client_keeps_tls(cluster):
    """The context file loses its authority, which would turn TLS off. The client ignores this version of the file."""
    context = find(cluster.write_context(), None)
    context.path.write_text('{"endpoints": ["a:1"]}')
    assert context.read_again() == context


def test_representations_hide_secrets(cluster, client, name):
    with client.lock(name) as held:
        text = repr([vars(client), held])
    assert cluster.root["token"] not in text and held.sequencer not in text


def test_certificates_pass_the_strict_checks_of_python_3_13(cluster, monkeypatch):
    tls = find(None, None).tls()
    tls.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(cluster, "tls", tls)
    connection = cluster.connect(0)
    connection.connect()
    connection.close()


def test_missing_cluster_is_not_reported_as_a_busy_lock(cluster):
    with pytest.raises(PalisadeError, match="UNAVAILABLE.*palisade dev"):
        with palisade_locks.connect([f"127.0.0.1:{free_port()}"]).lock("x", timeout=3):
            pass


@pytest.mark.parametrize("error", [LockTimeout("A", "b", "c"), StaleToken("x", slot=0, presented=1, lowest_accepted=2)])
def test_errors_survive_pickling(error):
    restored = pickle.loads(pickle.dumps(error))
    assert (type(restored), str(restored), vars(restored)) == (type(error), str(error), vars(error))


async def receive(response):
    """Starts a fake server that sends `response`, as a proxy might. Returns the status and document that the client parses."""

    async def respond(reader, writer):
        await reader.readuntil(b"{}")
        writer.write(b"HTTP/1.1 " + response)
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        connection = await Pool().open(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", Context(()))
        try:
            return await connection.post("renew", b"{}")
        finally:
            connection.close()


def test_chunked_response_is_read():
    response = b'200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n{"a"\r\n3\r\n:1}\r\n0\r\n\r\n'
    assert asyncio.run(receive(response)) == (200, {"a": 1})


@pytest.mark.parametrize("response", [b"200 OK\r\nContent-Length: 999999999\r\n\r\n", b"302 Found\r\nLocation: /\r\n\r\n"])
def test_huge_response_and_redirect_are_refused(response):
    with pytest.raises(ValueError):
        asyncio.run(receive(response))
