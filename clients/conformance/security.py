"""Checks contexts, certificates, access tokens and rights."""

import json
import subprocess

from cluster import Cluster, wait_until
from scenario import MEDIUM_TTL, scenario


def token_of(context):
    return json.loads(context.read_text())["token"]


def replace_file(path, text):
    """Replaces a secret file in one step, so that no client reads half of it."""
    new = path.with_suffix(".new")
    new.touch(0o600)
    new.write_text(text)
    new.replace(path)


def create_authority(folder):
    folder.mkdir()
    create_certificate(folder, "ca", "-addext", "keyUsage=critical,keyCertSign")
    return folder / "ca.crt"


def issue_certificate(folder, name, alternative_name):
    extensions = ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={alternative_name}"]
    create_certificate(folder, name, "-CA", "ca.crt", "-CAkey", "ca.key", *extensions)


def create_certificate(folder, name, *options):
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", f"{name}.key"]
    command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.crt", *options]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)


@scenario
def certificate_of_another_authority_is_refused(test):
    authority = create_authority(test.cluster.folder / test.name).read_text()
    message = test.actor(test.cluster.write_context(authority=authority)).lock(test.name).fails_with("TLS_FAILED")
    assert "context" in message, message
    assert not test.state()["held"]


@scenario
def certificate_with_another_name_is_refused(test):
    test.actor(test.cluster.write_context(server_name="other.example.org")).lock(test.name).fails_with("TLS_FAILED")


@scenario
def context_without_tls_is_explained(test):
    context = test.cluster.write_context(authority=None, server_name=None, token=None)
    message = test.actor(context).lock(test.name).fails_with("TLS_FAILED")
    assert "TLS" in message, message


@scenario
def access_token_is_never_sent_without_tls(test):
    relay, _ = test.use_relay()
    context = test.cluster.write_context(endpoints=relay.endpoints, authority=None, server_name=None)
    message = test.actor(context).lock(test.name).fails_with()
    assert token_of(context) not in message
    assert not relay.connections


@scenario
def node_of_another_cluster_is_skipped(test):
    other = test.enter_context(Cluster())
    held = test.actor(test.cluster.write_context(endpoints=[other.endpoints[0], *test.cluster.endpoints])).hold(test.name)
    assert test.state()["token"] == held.token


@scenario
def missing_right_is_named(test):
    actor = test.actor(test.cluster.add_principal("orders-worker", "acquire orders/*"))
    actor.hold("orders/7")
    message = actor.lock("billing/run").fails_with("PERMISSION_DENIED")
    assert "orders-worker" in message and "billing/run" in message, message


@scenario
def revoked_access_token_loses_its_locks(test):
    context = test.cluster.add_principal("revoked", "acquire *")
    actor = test.actor(context, MEDIUM_TTL)
    held = actor.hold(test.name)
    test.cluster.run("access", "revoke", "revoked")
    wait_until(lambda: not any(test.cluster.accepted_by(token_of(context))), "all nodes reject the access token")
    message = test.actor(context).lock(f"{test.name}/other").fails_with("UNAUTHENTICATED")
    assert "token" in message and token_of(context) not in message, message
    held.lost_at()


@scenario
def replaced_token_file_keeps_the_lock(test):
    cluster = test.cluster
    token_file = cluster.folder / "replaced.token"
    old_token = token_of(cluster.add_principal("replaced", "acquire *"))
    replace_file(token_file, old_token + "\n")
    actor = test.actor(cluster.write_context(token=None, token_file=token_file.name), MEDIUM_TTL)
    held = actor.hold(test.name)
    replace_file(token_file, json.loads(cluster.run("access", "renew", "replaced", "--overlap", "0s"))["token"])
    wait_until(lambda: not any(cluster.accepted_by(old_token)), "all nodes reject the old access token")
    actor.assert_keeps(held, MEDIUM_TTL)


def use_client_certificates(test):
    """Starts a cluster with its own authority. Returns the folder with that, and with the certificate of a worker."""
    folder, principal = test.cluster.folder / test.name, "spiffe://example.org/worker"
    authority = create_authority(folder)
    issue_certificate(folder, "tls", "IP:127.0.0.1")
    issue_certificate(folder, "worker", f"URI:{principal}")
    test.use(Cluster("--tls", folder, authority=authority))
    test.cluster.run("access", "add", "--certificate", principal, "acquire *")
    return folder


@scenario
def client_certificate_replaces_the_access_token(test):
    folder = use_client_certificates(test)
    files = {"certificate_file": str(folder / "worker.crt"), "key_file": str(folder / "worker.key")}
    test.actor(test.cluster.write_context(token=None, **files)).hold(test.name)
