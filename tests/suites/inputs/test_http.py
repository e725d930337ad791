"""Checks bodies as other programs write them, and the OpenAPI description."""

import contextlib
import json
import subprocess

import pytest
from cluster import REPOSITORY, Cluster

KEY = "c" * 32
PARAMETERS = """
[parameters]
lock = "held"
"body.lock" = "held"
"body.key" = "{key}"
"body.token" = {token}
"""


def post(cluster, name):
    return post_bytes(cluster, (REPOSITORY / f"tests/inputs/lock-{name}.json").read_bytes())


def post_bytes(cluster, body):
    with contextlib.closing(cluster.connect(0)) as connection:
        connection.request("POST", "/v1/lock", body, cluster.headers())
        response = connection.getresponse()
        return response.status, json.load(response)


@pytest.mark.parametrize("name", ["null", "float", "bom"])
def test_body_is_accepted(name):
    with Cluster() as cluster:
        status, grant = post(cluster, name)
        assert status == 200 and grant["token"] > 0, grant


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le"])
def test_body_in_utf_16_is_refused(cluster, encoding):
    status, problem = post_bytes(cluster, json.dumps({"key": "e" * 32, "lock": "utf-16"}).encode(encoding))
    assert status == 400 and "UTF-8" in problem["detail"], problem


def test_error_names_the_field(cluster):
    status, problem = cluster.request(0, "/v1/lock", {"key": "b" * 32, "lock": "x", "ttl_ms": "10s"})
    assert status == 400 and problem["detail"].startswith("ttl_ms: ")


def test_refusal_before_the_body_says_that_the_connection_ends(cluster):
    with contextlib.closing(cluster.connect(0)) as connection:
        for method, body in [("POST", "{}"), ("GET", None)]:
            connection.request(method, "/v1/get_status", body, cluster.headers())
            with connection.getresponse() as response:
                assert response.read() and not response.will_close
        connection.request("POST", "/v1/get_status", headers=cluster.headers("wrong") | {"Content-Length": "2"})
        response = connection.getresponse()
        assert response.status == 401 and response.will_close


def test_names_that_look_equal_are_listed_differently(cluster, palisade):
    assert [post(cluster, name)[0] for name in ["trailing-space", "nfc", "nfd"]] == [200] * 3
    listed = palisade("locks").stdout
    for shown in ["'nightly '", "caf\u00e9 ", r"$'cafe\u0301'"]:
        assert shown in listed


def test_nodes_keep_to_their_description(tmp_path):
    with Cluster() as cluster:
        status, description = cluster.request(1, "/openapi.json", token="none")
        assert status == 200 and {"/v1/lock", "/v1/acquire", "/v1/get_status"} < description["paths"].keys()
        (tmp_path / "authority.pem").write_text(cluster.root["authority"])
        # Random names and keys are refused early. With these, calls succeed, and their responses have content.
        grant = cluster.call("lock", key=KEY, lock="held", ttl_ms=3_600_000)
        cluster.call("lock", key="d" * 32, lock="ended")
        cluster.call("unlock", key="d" * 32)
        (tmp_path / "schemathesis.toml").write_text(PARAMETERS.format(key=KEY, token=grant["token"]))
        checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
        command = ["schemathesis", "run", f"https://{cluster.endpoints[0]}/openapi.json", "--tls-verify", "authority.pem"]
        command += ["--header", f"Authorization: Bearer {cluster.root['token']}", "--checks", checks]
        # A watch never ends.
        command += ["--exclude-path", "/v1/watch", "--phases", "coverage,fuzzing"]
        command += ["--max-examples", "10", "--generation-deterministic"]
        result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=900)
        assert result.returncode == 0, result.stdout + result.stderr + cluster.logs()
