"""Stand-ins for the services that issue keys, and for stores and proxies that only note who has asked. All are on loopback."""

import contextlib
import datetime
import json
import re
import sys
import time
from urllib.parse import parse_qsl, urlsplit

from store import Relay, refusal

SERVERS = ("store", "other", "sts", "container", "instance", "proxy", "proxy2")
# `keys NAME [SECONDS]` is a credential_process.
PROCESS = f"""#!{sys.executable} -S
import json, sys, time
end = int(time.time()) + int([*sys.argv, 3600][2])
keys = dict(AccessKeyId=sys.argv[1].replace("END", str(end)), SecretAccessKey="secret", SessionToken="session")
print(json.dumps(dict(keys, Version=1, Expiration=time.strftime("%Y-%m-%dT%H:%M:%S+00:00", time.gmtime(end)))))
"""


def key_id(request):
    found = re.search("Credential=([^/]+)/", request.headers.get("Authorization", ""))
    return found and found[1]


class Cloud(contextlib.ExitStack):
    """Each issued key has a name that says how it was obtained. In that name, `END` becomes the time at which it expires."""

    def __init__(self, home, seconds=3600):
        super().__init__()
        self.home, self.seconds, self.asked = home, seconds, set()
        self.urls = {name: self.enter_context(Relay(self.handler(name))).url for name in SERVERS}
        self.write({"bin/keys": PROCESS, "token": "proof"})
        (home / "bin/keys").chmod(0o755)

    def fill(self, text):
        """Replaces `@store` by the URL of that server, and `#store` by its port."""
        for name in sorted(SERVERS, key=len, reverse=True):
            text = text.replace(f"@{name}", self.urls[name]).replace(f"#{name}", str(urlsplit(self.urls[name]).port))
        return text

    def write(self, files):
        for name, text in files.items():
            (self.home / name).parent.mkdir(exist_ok=True)
            (self.home / name).write_text(self.fill(text))

    def variables(self, text):
        """Returns the variables in `NAME=VALUE NAME=VALUE`."""
        return dict(word.split("=", 1) for word in self.fill(text).split())

    def handler(self, server):
        def handle(request):
            path = urlsplit(request.path).path
            if request.command == "POST":
                return self.assume_role(server, request)
            if path == "/keys":
                return self.json_keys(f"{server}.{request.headers['Authorization']}")
            if path.startswith("/latest/"):
                return self.metadata(server, request, path)
            region = re.search(r"/\d{8}/([^/]+)/", request.headers["Authorization"])[1]
            token = request.headers["x-amz-security-token"]
            self.asked.add(f"{server} {request.headers['Host']}{path} {key_id(request)} {token} {region}")
            return refusal(404, "NoSuchKey")

        return handle

    def keys(self, name):
        end = int(time.time()) + self.seconds
        expiration = datetime.datetime.fromtimestamp(end, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        return {"AccessKeyId": name.replace("END", str(end)), "SecretAccessKey": "secret", "Expiration": expiration}

    def json_keys(self, name):
        return 200, {}, json.dumps(self.keys(name) | {"Token": "session", "Code": "Success"}).encode()

    def assume_role(self, server, request):
        form = dict(parse_qsl(request.body.decode()))
        role = form["RoleArn"].rpartition("/")[2]
        if role == "denied":
            return 403, {}, b"<ErrorResponse><Error><Code>AccessDenied</Code><Message>no</Message></Error></ErrorResponse>"
        words = [server, role, form.get("WebIdentityToken") or key_id(request), form.get("ExternalId")]
        keys = self.keys(".".join(filter(None, words))) | {"SessionToken": "session"}
        fields, action = "".join(f"<{name}>{value}</{name}>" for name, value in keys.items()), form["Action"]
        result = f"<{action}Result><Credentials>{fields}</Credentials></{action}Result>"
        return 200, {}, f"<{action}Response>{result}</{action}Response>".encode()

    def metadata(self, server, request, path):
        if path == "/latest/api/token" and server == "container":
            # Behind a bridge, this response gets lost.
            request.rfile.read()
            return None
        if path == "/latest/api/token":
            return (404, {}, b"") if server == "other" else (200, {}, b"v2")
        if path.endswith("/security-credentials/"):
            return 200, {}, b"role"
        return self.json_keys(f"{server}.END" if self.seconds < 60 else f"{server}.{request.headers['x-aws-ec2-metadata-token']}")
