"""Starts SeaweedFS or MinIO, and a relay that can change, delay or drop its requests."""

import contextlib
import http.client
import json
import os
import random
import subprocess
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import boto3
import botocore.config
import botocore.exceptions
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cluster import memory_folder, wait_until

NAME = os.environ.get("PALISADE_STORE", "weed")
# The tests have a network of their own. But SeaweedFS names sockets in /tmp after its ports, so two servers need different ones.
PORT = random.randrange(2_000, 7_000, 4)
ADDRESS = f"127.0.0.1:{PORT}"
KEY, SECRET, BUCKET = "test-key", "test-secret-text", "lake"
VARIABLES = {
    "AWS_ENDPOINT_URL": f"http://{ADDRESS}",
    "AWS_ACCESS_KEY_ID": KEY,
    "AWS_SECRET_ACCESS_KEY": SECRET,
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
}
# `s3 put URL` writes its input, and `s3 get URL` prints an object. It starts much faster than other clients.
S3_SCRIPT = f"""#!/bin/sh
[ "$1" != put ] || upload='-X PUT --data-binary @-'
exec curl -sSf $upload --aws-sigv4 aws:amz:us-east-1:s3 --user {KEY}:{SECRET} \\
    -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -H 'Content-Type: text/plain' "ENDPOINT/${{2#s3://}}"
"""


def is_about_network(variable):
    return variable.startswith("AWS_") or variable.lower().endswith("_proxy")


def environment(inherited, home, endpoint=f"http://{ADDRESS}"):
    """Returns the variables of a program that uses only this store. It finds the command `s3` in the folder `bin` of its home."""
    script = home / "bin/s3"
    script.parent.mkdir(exist_ok=True)
    script.write_text(S3_SCRIPT.replace("ENDPOINT", endpoint))
    script.chmod(0o755)
    kept = {name: value for name, value in inherited.items() if not is_about_network(name)}
    return kept | VARIABLES | {"AWS_ENDPOINT_URL": endpoint, "PATH": f"{script.parent}:{inherited['PATH']}", "HOME": str(home)}


def server_commands(folder):
    if NAME == "minio":
        keys = [f"MINIO_ROOT_USER={KEY}", f"MINIO_ROOT_PASSWORD={SECRET}", "MINIO_UPDATE=off", "MINIO_BROWSER=off"]
        return [["env", *keys, "minio", "server", "--address", ADDRESS, folder / "data"]]
    identity = {"name": "test", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (folder / "users.json").write_text(json.dumps({"identities": [identity]}))
    sizes = ["-master.volumeSizeLimitMB", "64", "-volume.max", "32"]
    master, volume, filer = PORT + 1, PORT + 2, PORT + 3
    storage = ["-dir", folder, *sizes, "-master.peers=none", f"-master.port={master}", f"-volume.port={volume}"]
    gateway = ["-defaultStoreDir", folder, f"-port={filer}", "-s3", "-s3.config", folder / "users.json", f"-s3.port={PORT}"]
    # The filer of `weed server` knows the master without its gRPC port, so it is redirected and connects a second time. On a busy
    # machine the two connections overlap, and SeaweedFS 4.18 then keeps a whole core busy until it ends.
    return [
        ["weed", "server", "-ip", "127.0.0.1", *storage],
        ["weed", "filer", "-ip", "127.0.0.1", f"-master=127.0.0.1:{master}.{master + 10_000}", *gateway],
    ]


@contextlib.contextmanager
def running_store(folder):
    """Yields a client of the store."""
    config = botocore.config.Config(retries={"total_max_attempts": 1})
    keys = {"aws_access_key_id": KEY, "aws_secret_access_key": SECRET}
    s3 = boto3.client("s3", "us-east-1", endpoint_url=f"http://{ADDRESS}", config=config, **keys)

    def is_ready():
        with contextlib.suppress(botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError):
            if not s3.list_buckets().get("Buckets"):
                s3.create_bucket(Bucket=BUCKET)
            # SeaweedFS delays its first conditional write for up to 20 s.
            return s3.put_object(Bucket=BUCKET, Key=f"ready-{random.random()}", Body=b"yes", IfNoneMatch="*")

    with (folder / "log").open("w") as log, contextlib.ExitStack() as servers:
        for command in server_commands(folder):
            servers.callback(servers.enter_context(subprocess.Popen(command, stdout=log, stderr=log)).kill)
        wait_until(is_ready, f"the store responds; see {folder}/log", 120)
        yield s3


@contextlib.contextmanager
def temporary_store():
    with tempfile.TemporaryDirectory(dir=memory_folder()) as folder, running_store(Path(folder)) as s3:
        yield s3


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def forward(self):
        """Sends the request to the store, and returns the status, the headers and the body of its response."""
        with contextlib.closing(http.client.HTTPConnection(ADDRESS, timeout=60)) as connection:
            connection.request(self.command, self.path, self.body, dict(self.headers))
            response = connection.getresponse()
            return response.status, dict(response.headers), response.read()

    def is_write_of_pointer(self):
        return self.command == "PUT" and self.path.endswith("/current")

    def serve(self):
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(f"{self.command} {self.path}")
        response = self.server.handle(self)
        self.close_connection = True
        if response:
            self.respond(*response)

    def respond(self, status, headers, body):
        self.send_response_only(status)
        for name, value in headers.items():
            if name.lower() not in {"content-length", "transfer-encoding", "connection"}:
                self.send_header(name, value)
        self.send_header("Content-Length", len(body))
        self.send_header("Connection", "close")
        with contextlib.suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(body)

    do_CONNECT = do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve


class Relay(ThreadingHTTPServer):
    """`handle` gets each request, and returns its response, or `None` to close the connection."""

    def __init__(self, handle=Request.forward, tls=None):
        super().__init__(("127.0.0.1", 0), Request)
        self.handle, self.requests = handle, []
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.socket.close()


def without_conditions(request):
    del request.headers["If-Match"], request.headers["If-None-Match"]
    return signed_again(request)


def signed_again(request):
    """Forwards a request whose signature no longer fits."""
    kept = {name: value for name, value in request.headers.items() if name.lower().startswith(("if-", "content-md5"))}
    signed = AWSRequest(request.command, f"http://{ADDRESS}{request.path}", kept, request.body)
    S3SigV4Auth(Credentials(KEY, SECRET), "s3", "us-east-1").add_auth(signed)
    request.headers = signed.headers
    return request.forward()


def send(method, key, text=""):
    """Returns the text of the response, or `None` after an error. With SeaweedFS, boto3 needs ten times as long."""
    request = AWSRequest(method, f"http://{ADDRESS}/{BUCKET}/{key}", data=text.encode())
    S3SigV4Auth(Credentials(KEY, SECRET), "s3", "us-east-1").add_auth(request)
    with contextlib.closing(http.client.HTTPConnection(ADDRESS, timeout=60)) as connection:
        connection.request(method, f"/{BUCKET}/{key}", request.data, dict(request.headers))
        response = connection.getresponse()
        return response.read().decode() if response.status < 300 else None


def refusal(status, code, more=""):
    return status, {}, f"<Error><Code>{code}</Code><Message>no</Message>{more}</Error>".encode()
