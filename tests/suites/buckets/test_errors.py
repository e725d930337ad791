"""Checks how the program finds its store, and that a job doesn't start if anything is wrong with it."""

import contextlib
import json
import re
import socket
import ssl
import threading

import pytest
from store import ADDRESS, BUCKET, KEY, SECRET, VARIABLES, Relay, refusal, signed_again, without_conditions

NO_KEYS = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}


@pytest.mark.parametrize(
    ("variables", "cause"),
    [
        ({"AWS_SECRET_ACCESS_KEY": "wrong"}, "its secret is wrong"),
        ({"AWS_ACCESS_KEY_ID": "wrong"}, "InvalidAccessKeyId"),
        ({"AWS_SECRET_ACCESS_KEY": ""}, "set AWS_SECRET_ACCESS_KEY"),
        ({"AWS_SESSION_TOKEN": f"a\n{SECRET}"}, "invalid character"),
        (NO_KEYS, "found no AWS credentials"),
        ({"AWS_PROFILE": "missing"}, 'no AWS profile "missing"'),
        ({"AWS_ENDPOINT_URL": f"http://user:{SECRET}@127.0.0.1:1"}, "without a password"),
        ({"AWS_ENDPOINT_URL": ADDRESS}, "must look like"),
        ({"AWS_ENDPOINT_URL": f"https://{ADDRESS}"}, "doesn't speak TLS"),
        ({"AWS_ENDPOINT_URL_S3": "http://127.0.0.1:1"}, "127.0.0.1:1: Connection refused"),
        ({"AWS_REGION": "a/b"}, "is no region"),
    ],
)
def test_wrong_setting_is_named(lake, variables, cause):
    assert cause in lake.refused(**variables)


def test_missing_bucket_is_named(lake):
    assert "NoSuchBucket" in lake.run("palisade", "lock", lake.lock, "--publish", "s3://missing/a", "false", code=125)
    assert "NoSuchBucket" in lake.run("palisade", "bucket", "current", "s3://missing/a", code=5)


@pytest.mark.parametrize("options", [["--shared"], ["--capacity", "2"], ["other"], ["--foreground"]])
def test_only_one_exclusive_lock_can_publish(lake, options):
    assert "--publish" in lake.publish(lake.JOB, *options, code=125)
    assert not lake.keys()


def test_message_omits_the_request_that_the_store_repeats(lake):
    with Relay(lambda request: refusal(403, "SignatureDoesNotMatch", f"<Request>{request.headers}</Request>")) as relay:
        assert "SignatureDoesNotMatch" in lake.refused(AWS_ENDPOINT_URL=relay.url, AWS_SESSION_TOKEN=SECRET)


@pytest.mark.parametrize("is_new", [True, False])
def test_store_that_ignores_conditions_is_refused(lake, is_new):
    if is_new:
        lake.prefix += "-new"
    with Relay(without_conditions) as relay:
        assert "ignores the conditions" in lake.refused(AWS_ENDPOINT_URL=relay.url)


@pytest.mark.parametrize(
    ("damage", "cause"),
    [
        (lambda lake: lake.write("current", ""), "damaged"),
        (lambda lake: lake.write("current", lake.read("current")[:-9]), "damaged"),
        (lambda lake: lake.write("current", lake.read("current").replace("\nruns/", "\n../")), "damaged"),
        (lambda lake: lake.s3.delete_object(Bucket=BUCKET, Key=f"{lake.prefix}/current"), "missing, although there are runs"),
        (lambda lake: lake.s3.delete_object(Bucket=BUCKET, Key=f"{lake.prefix}/{lake.keys().pop()}"), "has no objects"),
        (lambda lake: setattr(lake, "lock", "another"), "belongs to the lock"),
        (lambda lake: lake.write("current", re.sub(r'(\n{"cluster":")..', r"\1xx", lake.read("current"))), "another cluster"),
    ],
)
def test_pointer_that_cannot_be_trusted_stops_jobs(lake, damage, cause):
    lake.publish()
    damage(lake)
    assert cause in lake.refused()


def test_repair_of_the_help_keeps_all_runs(lake):
    lake.publish()
    lake.publish()
    token, keys = lake.current(), lake.keys()
    repair = re.search(r"printf .*\n.*", lake.run("palisade", "help", "bucket"))[0]
    lake.run("sh", "-ec", repair.replace("TOKEN", str(token)).replace("s3://BUCKET/PREFIX", lake.url))
    lake.lock = "another"
    assert lake.publish(f's3 get "$PALISADE_INPUT/part"; {lake.JOB}') == str(token)
    assert lake.clean() == []
    assert lake.keys() > keys


def test_profile_has_the_keys_and_the_endpoint(lake):
    (lake.folder / ".aws").mkdir()
    (lake.folder / ".aws/credentials").write_text(f"[lake]\r\naws_access_key_id={KEY}\r\naws_secret_access_key = {SECRET}\r\n")
    endpoint = f"services = own\n[services own]\ns3 =\n  endpoint_url = {VARIABLES['AWS_ENDPOINT_URL']}\n"
    (lake.folder / ".aws/config").write_text(f"[profile sso]\nsso_session = a\n[profile lake]\n{endpoint}")
    assert "export-credentials" in lake.refused(AWS_PROFILE="sso", **NO_KEYS)
    lake.publish(AWS_PROFILE="lake", AWS_ENDPOINT_URL="", **NO_KEYS)
    assert lake.current()


def test_credentials_of_a_container_are_fetched(lake):
    keys = {"AccessKeyId": KEY, "SecretAccessKey": SECRET, "Token": "session", "Expiration": "2100-01-01T00:00:00Z"}

    def serve(request):
        if request.path == "/keys":
            return 200, {}, json.dumps(keys).encode()
        return signed_again(request) if request.headers["x-amz-security-token"] == "session" else refusal(403, "InvalidToken")

    (lake.folder / "token").write_text("pod")
    with Relay(serve) as relay:
        container = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{relay.url}/keys", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "token"}
        lake.publish(AWS_ENDPOINT_URL=relay.url, **container, **NO_KEYS)
    assert lake.current()


def test_bucket_in_another_region_is_found(lake):
    def redirect(request):
        is_right = "/eu-west-1/" in request.headers["Authorization"]
        return signed_again(request) if is_right else (301, {"x-amz-bucket-region": "eu-west-1"}, b"")

    with Relay(redirect) as relay:
        lake.publish(AWS_ENDPOINT_URL=relay.url)
    assert lake.current()


def copy(source, sink):
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)


def tunnel(request):
    with socket.create_connection(request.path.split(":")) as server:
        request.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        threading.Thread(target=copy, args=[server, request.connection], daemon=True).start()
        copy(request.connection, server)


def test_tls_with_own_authority_and_through_a_proxy(lake):
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    lake.run(*new, "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.crt")
    names = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    lake.run(*new, "-subj", "/CN=store", *names, "-CA", "ca.crt", "-CAkey", "ca.key", "-keyout", "tls.key", "-out", "tls.crt")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.maximum_version = ssl.TLSVersion.TLSv1_2
    tls.load_cert_chain(lake.folder / "tls.crt", lake.folder / "tls.key")
    with Relay(tls=tls) as relay, Relay(tunnel) as proxy:
        assert "AWS_CA_BUNDLE" in lake.refused(AWS_ENDPOINT_URL=relay.url)
        lake.publish(AWS_ENDPOINT_URL=relay.url, AWS_CA_BUNDLE="ca.crt", HTTPS_PROXY=proxy.url)
        assert lake.current() and len(proxy.requests) == len(relay.requests)
