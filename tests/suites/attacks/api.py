"""Everything that depends on the shape of Palisade's client API.

When it changes, change this file and not the attacks. Each call over HTTP has one row in `CALLS`, and each request on a
gRPC stream has one method of `Stream`.
"""

import functools
import hashlib
import http.client
import json
import queue
import secrets
import socket
import ssl
import struct
from contextlib import closing, suppress
from urllib.parse import quote, urlencode

import lab

if lab.INSIDE:  # only the inner process that `lab` starts has these packages
    import grpc
    from palisade.v1 import admin_pb2, lock_pb2, lock_service_pb2, lock_service_pb2_grpc, session_pb2


class Call:
    """One call of the HTTP API.

    Attacks use their own field names, so that they don't depend on the API. `to_api` converts their keyword arguments to
    the fields of the request. `from_api` converts the fields of a successful response to those that the attacks read.
    """

    def __init__(self, target, to_api=dict, from_api=dict):
        self.method, self.path = target.split()
        self.to_api, self.from_api = to_api, from_api


def with_key(session=None, secret=None, **fields):
    """Returns the fields with the session key `secret`, or a random one. Drops the session ID, which HTTP calls don't need."""
    return {"key": secrets.token_hex(32) if secret is None else secret, **fields}


def acquire(lock=None, parts=None, lock_delay_ms=None, sequencer=True, **fields):
    locks = parts or [{"lock": lock}]
    if lock_delay_ms is not None:
        locks = [{**part, "lock_delay_ms": lock_delay_ms} for part in locks]
    return with_key(locks=locks, want_sequencer=sequencer, **fields)


CALLS = {
    "open": Call("POST /v1/open_session", with_key),
    "keepalive": Call("POST /v1/keep_alive", with_key),
    "sessions": Call("GET /v1/list_sessions"),
    "acquire": Call("POST /v1/acquire", acquire, lambda grant: {**grant, "sequencer": grant["parts"][0]["sequencer"]}),
    "release": Call("POST /v1/release", with_key),
    "who": Call("GET /v1/get_lock", lambda name: {"lock": name}, lambda answer: answer["lock"]),
    "locks": Call("GET /v1/list_locks"),
    "check_sequencer": Call(
        "POST /v1/check",
        lambda sequencer: {"items": [{"sequencer": sequencer}]},
        lambda answer: {"current": answer["results"][0]["state"] == "current"},
    ),
    "set": Call("POST /v1/set_settings", lambda **settings: {"settings": settings}),
    "status": Call("GET /v1/get_status"),
    "keys": Call("GET /.well-known/jwks.json"),
    "ready": Call("GET /readyz"),
    "live": Call("GET /livez"),
    "metrics": Call("GET /metrics"),
}
CLUSTER = "palisade"
# gRPC methods, for attacks that write HTTP/2 frames themselves.
SHORT_REQUEST = "/palisade.v1.LockService/GetStatus"
LONG_REQUEST = "/palisade.v1.LockService/Acquire"
STREAM = "/palisade.v1.LockService/Stream"
WATCH = "/v1/watch?prefix=orders/"  # server-sent events
UNKNOWN_KEYS_METRIC = "palisade_unknown_session_keys_total"
MESSAGE_BYTES_MAX = 1 << 20  # the longest message that a node accepts


# --- clients, over HTTP


class Answer(dict):
    """The JSON fields of a response.

    `code` is the HTTP status, and `title` the name of the error. If no response arrived, `code` is None and `title`
    describes the network error.
    """

    def __init__(self, code, text="", problem=None, from_api=dict):
        try:
            fields = json.loads(text)
        except ValueError:
            fields = None
        fields = fields if isinstance(fields, dict) else {}
        super().__init__(from_api(fields) if code == 200 and fields else fields)
        self.code, self.text = code, text
        self.title = self.get("title") or problem

    def __repr__(self):
        return f"{self.code} {self.title or dict(self)}"


class Port:
    """The client port of a node, as one caller uses it. If `authority` (the CA certificate) is None, TLS is off."""

    def __init__(self, address, authority, access_token, source="127.0.0.1"):
        self.address, self.authority, self.source = address, authority, source
        self.is_stranger = not access_token
        self.headers = {"authorization": f"Bearer {access_token}"} if access_token else {}
        self.metadata = tuple(self.headers.items())


@functools.cache
def tls(authority, protocol):
    context = ssl.create_default_context(cadata=authority)
    context.set_alpn_protocols([protocol])
    return context


def connect(port, timeout=10):
    """Returns an HTTP connection, which connects at its first request."""
    options = {"timeout": timeout, "source_address": (port.source, 0)}
    if not port.authority:
        return http.client.HTTPConnection(port.address, **options)
    return http.client.HTTPSConnection(port.address, context=tls(port.authority, "http/1.1"), **options)


def connect_tcp(address, timeout=5):
    host, number = address.split(":")
    connection = socket.create_connection((host, int(number)), timeout)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def connect_socket(port, protocol="h2", timeout=5):
    """Opens a TLS connection, for attacks that write the bytes themselves."""
    return tls(port.authority, protocol).wrap_socket(connect_tcp(port.address, timeout), server_hostname="127.0.0.1")


def exchange(connection, method, path, body=None, headers=None, from_api=dict):
    """Sends one request as it is, and reads the answer."""
    try:
        if not connection.sock:
            connection.connect()
        with suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):  # a node may answer and close early
            connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return Answer(response.status, response.read().decode(errors="replace"), from_api=from_api)
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return Answer(None, problem=f"{type(error).__name__}: {error}")


def encode_request(port, call, **fields):
    """Returns a valid request for a row of `CALLS`: method, path with query, body and headers."""
    call = CALLS[call]
    fields = call.to_api(**fields)
    if call.method == "GET":
        return call.method, f"{call.path}?{urlencode(fields, quote_via=quote)}", None, port.headers
    return call.method, call.path, json.dumps(fields), {"Content-Type": "application/json", **port.headers}


def request(port, call, timeout=10, headers=None, **fields):
    """Makes one call on a new connection. `headers` are added to those of the caller."""
    method, path, body, own_headers = encode_request(port, call, **fields)
    with closing(connect(port, timeout)) as connection:
        return exchange(connection, method, path, body, {**own_headers, **(headers or {})}, CALLS[call].from_api)


def watch(port):
    """Begins to watch locks, and reads no events. Returns the response, which has a `status`."""
    connection = connect(port)
    connection.request("GET", WATCH, headers=port.headers)
    return connection.getresponse()


def serve(name, members, address, peer_address, data_dir, options):
    """Returns the CLI arguments that run one node. `members` has the peer address of each name."""
    listed = ",".join(f"{member}={peer}" for member, peer in members.items())
    own = ["--listen", address, "--peer-listen", peer_address, "--data-dir", str(data_dir)]
    flags = [f"--{option.replace('_', '-')}={value}".removesuffix("=True") for option, value in options.items()]
    return ["serve", "--name", name, "--members", listed, *own, "--audit", *flags]


def lock(name, *command):
    """Returns the CLI arguments that run a command while holding a lock."""
    return ["lock", name, "--", *command]


def show(lock):
    """Returns the CLI arguments of the commands that print names and metadata."""
    commands = [["who", lock], ["why", lock], ["locks"], ["sessions"], ["elect", lock, "--observe", "--count", "1"]]
    return commands + [["-o", "json", *command] for command in commands]


def revoke_and_renew(name):
    """Returns the CLI arguments of two commands: one revokes the access token, and the other prints a new context."""
    return ["access", "revoke", name], ["access", "renew", name]


def hash_of(secret):
    """Returns the SHA-256 of a session's secret. Nodes store a hash instead of the secret."""
    return hashlib.sha256(secret.encode()).digest()


# --- clients, over gRPC


def attempt(call, *arguments, **options):
    """Returns the answer of a gRPC call, or its error as text, so that an attack can continue after a refusal."""
    try:
        return call(*arguments, **options)
    except grpc.RpcError as error:
        return f"refused: {error.code().name} {(error.details() or '')[:90]}"


def channel(port):
    """Opens a separate gRPC connection to a client port."""
    size = ("grpc.max_send_message_length", 8 << 20), ("grpc.max_receive_message_length", 64 << 20)
    credentials = grpc.ssl_channel_credentials(port.authority.encode())
    return grpc.secure_channel(port.address, credentials, options=[("grpc.use_local_subchannel_pool", 1), *size])


def send_raw(port, method, message, timeout=30):
    """Sends the bytes of one message to a gRPC method, and reads all answers."""
    with channel(port) as connection:
        call = connection.stream_stream(method, request_serializer=bytes, response_deserializer=bytes)
        return attempt(lambda: list(call(iter([message]), timeout=timeout, metadata=port.metadata)))


def messages_of_empty_items(size):
    """Returns one message of about `size` bytes for each of three gRPC methods. Each is a list of empty 2-byte items."""
    return {
        STREAM: b"\x0a\x00" * (size // 2),  # ClientFrame.requests
        "/palisade.v1.LockService/Check": b"\x0a\x00" * (size // 2),  # CheckRequest.items
        LONG_REQUEST: b"\x22\x00" * (size // 2),  # AcquireRequest.locks
    }


class Stream:
    """A gRPC stream to a node, without the client library. It sends requests in large batches.

    The node announces two numbers. `generation` identifies the current leader, and the client repeats it in each frame.
    `window` is the node's limit for open requests. `tag` is the number of the last request; each response has the tag of its
    request.
    """

    def __init__(self, port):
        self.channel = channel(port)
        self.frames = queue.Queue()
        frames = iter(self.frames.get, None)
        self.answers = lock_service_pb2_grpc.LockServiceStub(self.channel).Stream(frames, metadata=port.metadata)
        self.generation = self.window = self.tag = 0
        while not (self.generation and self.window):
            self.read()

    def close(self):
        self.frames.put(None)
        self.channel.close()

    def read(self):
        frame = next(self.answers)
        self.window = frame.window or self.window
        if frame.HasField("leader"):
            if self.generation:
                raise lab.Disturbed("the leader changed during a stream")
            self.generation = frame.leader.generation
        return frame

    def ask(self, requests):
        """Sends requests in one frame. Returns the answers in their order."""
        requests = [
            lock_service_pb2.Request(tag=self.tag + number, **fields) for number, fields in enumerate(requests, 1)
        ]
        self.tag += len(requests)
        self.frames.put(lock_service_pb2.ClientFrame(generation=self.generation, requests=requests))
        answers = {}
        while len(answers) < len(requests):
            answers |= {item.response.tag: item.response for item in self.read().items if item.HasField("response")}
        return [answers[request.tag] for request in requests]

    def open_sessions(self, count, ttl_ms=86400000):
        """Opens sessions with their own secrets. Returns their IDs and the errors."""
        return self.open([secrets.token_hex(32) for _ in range(count)], ttl_ms)

    def open_with_hashes(self, secret_hashes):
        """Tries to take over sessions: sends the hash of each secret, as nodes store it, in place of the secret."""
        return self.open([hash_.hex() for hash_ in secret_hashes], 60000)

    def open(self, keys, ttl_ms):
        opens = [session_pb2.OpenSessionRequest(key=key, ttl_ms=ttl_ms, client="attack") for key in keys]
        answers = self.ask([{"open_session": open_} for open_ in opens])
        errors = [answer.error.name for answer in answers if answer.HasField("error")]
        opened = [answer.open_session.session for answer in answers if answer.HasField("open_session")]
        return opened, set(errors)

    def acquire(self, session, locks, metadata_size):
        """Acquires locks by their names, each with metadata of this size. Returns the errors."""
        acquires, metadata = [], secrets.token_hex(metadata_size // 2)
        for lock in locks:
            number = self.tag + len(acquires) + 1
            common = {"number": number, "first_incomplete": number, "metadata": metadata}
            acquires.append(lock_pb2.AcquireRequest(locks=[lock_pb2.LockPart(lock=lock)], **common))
        answers = self.ask([{"session": session, "acquire": acquire} for acquire in acquires])
        return [answer.error.name for answer in answers if answer.HasField("error")]

    def release(self, session, number, lock, token):
        release = lock_pb2.ReleaseRequest(number=number, lock=lock, token=token)
        answer = self.ask([{"session": session, "release": release}])[0]
        return answer.error.name if answer.HasField("error") else "released"

    def renew(self, sessions):
        renew = lock_service_pb2.RenewSessions(number=1, sessions=sessions)
        self.frames.put(lock_service_pb2.ClientFrame(generation=self.generation, renew=renew))
        while not self.read().HasField("renewed"):
            pass


def wait_for_lock(port, connection, session, number, lock):
    """Starts a unary call that waits for a lock. Returns its future."""
    locks = [lock_pb2.LockPart(lock=lock)]
    request = lock_pb2.AcquireRequest(key=session["secret"], number=number, wait=True, locks=locks)
    stub = lock_service_pb2_grpc.LockServiceStub(connection)
    return stub.Acquire.future(request, timeout=60, metadata=port.metadata)


def frame_of_lists(count):
    """Returns an encoded frame for a stream, with `count` requests for the list of all locks."""
    list_ = lock_pb2.ListLocksRequest(prefix="orders/")
    requests = [lock_service_pb2.Request(tag=tag + 1, list_locks=list_) for tag in range(count)]
    return with_prefix(lock_service_pb2.ClientFrame(requests=requests))


def page_sizes(port):
    """Lists all locks. Returns the bytes and the number of locks of each page."""
    with channel(port) as connection:
        pages, stub = [], lock_service_pb2_grpc.LockServiceStub(connection)
        while not pages or pages[-1].more:
            request = lock_pb2.ListLocksRequest(prefix="orders/", after=pages[-1].locks[-1].name if pages else "")
            pages.append(stub.ListLocks(request, metadata=port.metadata, timeout=30))
        return [(page.ByteSize(), len(page.locks)) for page in pages]


def with_prefix(message):
    """Encodes a message as gRPC sends it: after a byte that means uncompressed, and the length."""
    return b"\0" + struct.pack(">I", message.ByteSize()) + message.SerializeToString()


def admin_calls(lock, token):
    """Yields the path and the message of two gRPC calls: one breaks a lock, and one limits the cluster to one session."""
    messages = {
        "BreakLock": admin_pb2.BreakLockRequest(lock=lock, token=token, lock_delay_ms=0),
        "SetSettings": admin_pb2.SetSettingsRequest(settings=admin_pb2.Settings(sessions_max=1)),
    }
    for name, message in messages.items():
        yield f"/palisade.v1.LockService/{name}", with_prefix(message)


def frame_that_breaks(lock, token):
    """Returns a frame of a stream with a request that breaks a lock."""
    request = admin_pb2.BreakLockRequest(lock=lock, token=token, lock_delay_ms=0)
    return lock_service_pb2.ClientFrame(requests=[lock_service_pb2.Request(tag=1, break_lock=request)])
