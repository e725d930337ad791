"""Attacks on clients, their secrets, and the people who read the output.

Each `@case` is one attack (see README.md), and returns its evidence as text. `c` is the cluster under attack. A failed
`assert_safe` means that the attack succeeded. A failed `require` means that the attack didn't run as planned, so it
proves nothing. `c.attack` runs a function as two attackers: "stranger" has no access token, and "worker" may only
acquire `orders/*`.
The *secret* of a session is its session key.
"""

import hashlib
import re
import secrets
import shutil
import subprocess
import time
from pathlib import Path

import api
import lab
import peer_api
from api import Stream
from lab import assert_safe, case
from target import ATTACKERS, NODES, Cluster, require

ESCAPE = "\x1b]0;title\x07\x1b[31m"  # sets the title of a terminal, and its color
BIDI = "\u202e"  # shows the text that follows from right to left


@case("A5-web-page")
def foreign_web_page():
    """A page of another site tries to break a lock and to change settings through the browser of an admin.

    A page has two ways to do that. If a request has no content type, the browser skips the CORS preflight. And if the
    page's own host name resolves to the node's address, the browser treats the node as the same site (DNS rebinding).
    The node must refuse both, even if it runs with --insecure and so needs no access token.
    """

    def attack(port):
        foreign = {"Origin": "https://evil.example", "Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors"}
        rebound = {"Host": "evil.example:7170", "Origin": "http://evil.example:7170"}
        calls = api.admin_calls("orders/1", token)
        answers = [api.exchange(api.connect(port), "POST", *call, foreign | port.headers) for call in calls]
        for headers in (foreign, {"Origin": "null"}, rebound):
            answers.append(api.request(port, "locks", headers=headers))
            answers.append(api.request(port, "set", headers=headers, sessions_max=1))
        assert_safe(all(answer.code == 403 and "this node refuses" in answer.text for answer in answers), f"{answers}")
        return f"{len(answers)} times 403"

    for options in ({}, {"insecure": True}):
        with Cluster(**options) as c:
            token = c.acquire(c.session(), "orders/1")["token"]
            evidence = c.attack(attack)
            assert_safe(c.held("orders/1"), "the lock was broken")
            own = {"Host": "localhost:7170", "Origin": "https://localhost:7170"}
            require(c.call("open", headers=own).code == 200, "a request from the node's own site failed")
    return f"{evidence}; the same with --insecure"


@case("A6-secret-hash")
def hash_of_a_secret():
    """Releases a lock with the hash of its session's secret. The thief even has the access token of the victim."""
    with Cluster() as c:
        victim = c.session("worker")
        hash_ = api.hash_of(victim["secret"])
        token = c.acquire(victim, "orders/1")["token"]
        release = {**victim, "number": 1, "lock": "orders/1", "token": token}
        as_key = [c.call("release", c.leader, **release | {"secret": hash_.hex(), "caller": by}) for by in ATTACKERS]
        thief = Stream(c.port(c.leader, "worker"))
        opened, _ = thief.open_with_hashes([hash_])
        released = thief.release(victim["session"], 1, "orders/1", token)
        thief.close()
        evidence = f"the hash as the secret: {as_key}; after opening a session with it: {released}"
        assert_safe(c.held("orders/1") and victim["session"] not in opened, evidence)
        require(opened and c.call("release", c.leader, **release).code == 200, "the real secret fails as well")
        return evidence


@case("A14-data-dir")
def directory_of_another_service():
    """Starts a node with the data directory of another service, to lock that service out."""
    directory = lab.DIR / "other-service"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    directory.chmod(0o755)
    (directory / "service.conf").touch()
    peer = "127.0.0.1:28301"
    with Cluster() as c:
        arguments = api.serve("n1", {"n1": peer}, "127.0.0.1:28300", peer, directory, {"key": c.key_file})
        node = subprocess.run(["timeout", "20", lab.BINARY, *arguments], capture_output=True, text=True)
    mode, files = directory.stat().st_mode & 0o777, [file.name for file in directory.iterdir()]
    evidence = f"exit code {node.returncode}, mode {mode:o}, files {files}"
    assert_safe(mode == 0o755 and len(files) == 1 and node.returncode == 2, evidence)
    require("service.conf" in node.stderr, node.stderr)
    return evidence


def assert_refused(port, answers):
    """Checks that each request was refused: a stranger's for the missing access token, and a worker's for its content."""
    expected = (401, 414) if port.is_stranger else (400, 413, 414)
    evidence = ", ".join(f"{name} {answer.title or answer.code}" for name, answer in answers.items())
    assert_safe(all(answer.code != 200 for answer in answers.values()), evidence)
    require(all(answer.code in expected for answer in answers.values()), evidence)
    return evidence


@case("A16-names")
def misleading_names():
    """Uses names and metadata with characters that are invisible, reverse the text, or control a terminal."""
    texts = ESCAPE, BIDI, "\x9b", "\u2066", "\u200b", "\u2028"

    def attack(port):
        for text in texts:
            lock = api.request(port, "acquire", secret=session["secret"], lock=f"orders/{text}")
            evidence = assert_refused(port, {"lock": lock, "client": api.request(port, "open", client=f"admin{text}")})
        return evidence

    with Cluster() as c:
        session = c.session("worker")
        evidence = c.attack(attack)
        c.acquire(session, "orders/1", metadata="".join(texts) + "\nfake line")
        outputs = {" ".join(arguments): c.cli(arguments, "root").decode() for arguments in api.show("orders/1")}
        outputs["log"] = "".join(c.log(node).read_text() for node in NODES)
        shown = [name for name, output in outputs.items() if "fake line" in output]
        raw = [name for name, output in outputs.items() if any(text in output for text in (*texts, "\nfake"))]
        evidence += f"; {len(shown)} commands show the metadata; unescaped in: {raw}"
        assert_safe(not raw, evidence)
        require(shown, evidence)
        return evidence


@case("A17-short-secret")
def short_secret():
    """Opens a session with an empty secret or one of a single byte, which two jobs would share by accident."""
    with Cluster() as c:
        c.session("worker")
        short = {"empty": "", "one byte": "00"}.items()
        return c.attack(lambda port: assert_refused(port, {n: api.request(port, "open", secret=s) for n, s in short}))


@case("A18-core-dump")
def secrets_in_a_core_dump():
    """Looks for the cluster key and the signing key in a core dump of a node."""
    with Cluster() as c:
        c.acquire(c.session(), "orders/1")
        # gcore stops the node, possibly for longer than a lease. So dump the node that no ordinary client uses.
        key, process = peer_api.ClusterKey(c.key_file), c.nodes.process((c.follower + 1) % 3).pid
        # A node keeps the signing key in its expanded form, whose second half is that of this hash (RFC 8032).
        keys = key.secret, key.text, key.signing_key, hashlib.sha512(key.signing_key).digest()[32:]
        require(is_in_memory(process, keys[-1]), "the node doesn't have the signing key that this attack looks for")
        subprocess.run(["gcore", "-o", lab.DIR / "core", str(process)], capture_output=True, check=True)
        file = Path(f"{lab.DIR / 'core'}.{process}")
        core = file.read_bytes()
        file.unlink()
        limits = re.search(r"core file size +(\w+) +(\w+)", Path(f"/proc/{process}/limits").read_text()).groups()
        found = sum(map(core.count, keys))
        evidence = f"keys in {len(core) >> 10} KiB from gcore: {found}; limits for the kernel's dumps: {limits}"
        assert_safe(not found and limits == ("0", "0"), evidence)
        return evidence


def is_in_memory(process, secret):
    regions = re.findall(r"^(\w+)-(\w+) rw", Path(f"/proc/{process}/maps").read_text(), re.M)
    with open(f"/proc/{process}/mem", "rb", buffering=0) as memory:
        for start, end in ((int(start, 16), int(end, 16)) for start, end in regions):
            for at in range(start, end, 1 << 24):
                memory.seek(at)
                if secret in memory.read(min(end - at, 1 << 24)):
                    return True
    return False


@case("A19-guesses")
def unnoticed_guesses():
    """Guesses the secret of a session for 3 s, in the hope that nobody notices."""
    guesses = []

    def attack(port):
        connection, titles, end = api.connect(port), [], time.time() + 3
        while time.time() < end:
            request = api.encode_request(port, "keepalive", secret=secrets.token_hex(32))
            answer = api.exchange(connection, *request)
            titles += [answer.title] if answer.code else []
        require(set(titles) == {"UNAUTHENTICATED" if port.is_stranger else "SESSION_UNKNOWN"}, f"{set(titles)}")
        guesses.extend(titles)
        return f"{len(titles)} times {titles[0]}"

    with Cluster() as c:
        c.session("worker")
        evidence = c.attack(attack)
        metrics = "".join(c.call("metrics", node, "root").text for node in NODES)
        counted = sum(map(int, re.findall(rf"^{api.UNKNOWN_KEYS_METRIC} (\d+)", metrics, re.M)))
        kib = c.log(c.leader).stat().st_size >> 10
        evidence += f"; the metric counts {counted}; the log has {kib} KiB"
        assert_safe(counted >= guesses.count("SESSION_UNKNOWN") and kib < 100, evidence)
        return evidence


@case("H-input")
def oversized_input():
    """Names, metadata, bodies and queries beyond their limits, and 100,000 nested lists."""

    def send(port, *request):
        # A node accepts long headers only on a connection that has presented an access token. So send a valid request first.
        connection = api.connect(port, timeout=2 if port.is_stranger else 10)
        api.exchange(connection, *api.encode_request(port, "status"))
        return api.exchange(connection, *request)

    def attack(port):
        method, path, _, headers = api.encode_request(port, "open", client="x")
        large = {
            "nested lists": send(port, method, path, b"[" * 100000, headers),
            "a body of 300 KB": send(port, method, path, b" " * 300000 + b"{}", headers),
            "a long query": send(port, *api.encode_request(port, "locks", prefix="a" * 200000)),
        }
        # A stranger may get no answer to a large request, because the node stops reading it.
        answers = {name: answer for name, answer in large.items() if answer.code or not port.is_stranger}
        answers["a long name"] = api.request(port, "acquire", secret=secret, lock="orders/".ljust(513, "x"))
        answers["long metadata"] = api.request(port, "acquire", secret=secret, lock="orders/1", metadata="x" * 4097)
        return assert_refused(port, answers)

    with Cluster() as c:
        secret = c.session("worker")["secret"]
        return c.attack(attack)


@case("H-secrets")
def secrets_in_logs_and_arguments():
    """Looks for secrets and access tokens in logs, and in the arguments and variables of `palisade lock`."""
    with Cluster() as c:
        session = c.session("worker")
        for caller in ATTACKERS:
            c.call("acquire", **session | {"caller": caller}, lock="billing/1")  # refusals are logged
        # The parent is the guard, and its parent is `palisade lock`.
        parents = "$PPID $(cut -d' ' -f4 /proc/$PPID/stat)"
        show = f'env; for id in {parents}; do cat /proc/$id/environ /proc/$id/cmdline | tr "\\0" "\\n"; done'
        shown = c.cli(api.lock("orders/env", "sh", "-c", show), "worker").decode()
        require("PALISADE_TOKEN" in shown, f"the command did not run: {shown}")
        require("\nlock\n" in shown, f"the command did not show `palisade lock`: {shown}")
        texts = {"the command": shown} | {f"n{node + 1}": c.log(node).read_text() for node in NODES}
        wanted = session["secret"], *c.access_tokens.values()
        found = [name for name, text in texts.items() if any(secret in text for secret in wanted)]
        found += re.findall(r"^PALISADE\w*SECRET", shown, re.M)
        assert_safe(not found, f"found in {found}")
        return "neither in logs nor in arguments and variables"
