"""Everything that depends on the protocol between Palisade's nodes, and on their files.

The Raft messages and the snapshot file are encoded by hand here, so this file must change when their formats do.
"""

import base64
import datetime
import json
import queue
import selectors
import socket
import ssl
import struct
import threading
import zlib
from contextlib import suppress

import api
import lab
from api import attempt

if lab.INSIDE:  # the Python packages are installed only there
    import grpc
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
    from palisade.raft.v1 import peer_pb2, peer_pb2_grpc, relay_pb2, relay_pb2_grpc

HUGE_INDEX = 1 << 40  # higher than every real log index
# The ways in which an intruder connects to a peer port. The last two present a certificate that is signed by the
# intruder's own CA, or by the cluster's CA for the client port. A fifth way, "member", presents a valid certificate.
INTRUDERS = "no TLS", "no certificate", "own authority", "client authority"


def pack_u64(*values):
    return struct.pack(f"<{len(values)}Q", *values)


class ClusterKey:
    """Reads `cluster.key`, and derives the same keys from it as a node does."""

    def __init__(self, file):
        document = json.loads(file.read_text())
        (key,) = document["keys"]
        self.cluster_id, self.id, self.text = document["cluster_id"], key["id"], key["secret"].encode()
        self.secret = base64.urlsafe_b64decode(self.text + b"=")
        self.signing_key = self.derive("sequencers")

    def derive(self, purpose):
        return HKDF(SHA256(), 32, bytes.fromhex(self.cluster_id), f"palisade 1 {purpose}".encode()).derive(self.secret)

    def authority(self, port):
        """Returns the name and the private key of the certificate authority for `port`, which is "peer" or "client"."""
        number = int.from_bytes(self.derive(f"{port} authority 0"), "big")
        return f"Palisade {port} authority {self.id}", ec.derive_private_key(number, ec.SECP256R1())

    def tls(self, way, member):
        """Returns TLS settings that trust every server, and claim to be `member`. `way` is in `INTRUDERS`, or "member"."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.set_alpn_protocols(["h2"])
        peer, own = self.authority("peer"), ec.generate_private_key(ec.SECP256R1())
        issuers = {"member": peer, "own authority": (peer[0], own), "client authority": self.authority("client")}
        if way in issuers:
            uri = x509.UniformResourceIdentifier(f"palisade://{self.cluster_id}/{member}")
            chain = certificate((member, own), issuers[way], x509.SubjectAlternativeName([uri]))
            file = lab.DIR / "peer.pem"
            file.write_bytes(own.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + chain)
            context.load_cert_chain(file)
        return context


def tunnel(address, context):
    """Returns an address that forwards one connection over TLS. gRPC itself would refuse the certificate of a peer."""
    listener = socket.create_server(("127.0.0.1", 0))

    def forward():
        with listener:
            plain, _ = listener.accept()
        with plain, suppress(OSError), context.wrap_socket(api.connect_tcp(address)) as secure:
            selector = selectors.PollSelector()
            selector.register(plain, selectors.EVENT_READ, secure)
            selector.register(secure, selectors.EVENT_READ, plain)
            while True:
                for ready, _ in selector.select():
                    if not (data := ready.fileobj.recv(65536)):
                        return
                    ready.data.sendall(data)

    threading.Thread(target=forward, daemon=True).start()
    return f"127.0.0.1:{listener.getsockname()[1]}"


def certificate(subject, issuer, extension):
    """Returns a certificate as PEM. Subject and issuer each consist of a name and a private key."""
    names = [x509.Name.from_rfc4514_string(f"CN={name}") for name, _ in (issuer, subject)]
    years = datetime.datetime(2000, 1, 1), datetime.datetime(9999, 1, 1)
    builder = x509.CertificateBuilder(*names, subject[1].public_key(), 1, *years).add_extension(extension, False)
    return builder.sign(issuer[1], SHA256()).public_bytes(Encoding.PEM)


class Peer:
    """Calls the peer port of a node, and poses as the next node (n2 for n1). Errors are returned as text.

    `way` says how it connects: as one of `INTRUDERS`, or as "member" with a valid certificate.
    """

    def __init__(self, cluster, node, way):
        other, address = (node + 1) % 3, cluster.peers[node]
        if way != "no TLS":
            address = tunnel(address, ClusterKey(cluster.key_file).tls(way, f"n{other + 1}"))
        self.channel = grpc.insecure_channel(address, [("grpc.use_local_subchannel_pool", 1)])
        self.stub, self.id = peer_pb2_grpc.PeerStub(self.channel), cluster.ids[other]
        ids = ("palisade-from", str(self.id)), ("palisade-to", str(cluster.ids[node]))
        metadata = ("palisade-cluster", api.CLUSTER), *ids, *cluster.port(node, "worker").metadata
        self.sender = {"metadata": metadata, "timeout": 10}

    def identify(self, cluster):
        return attempt(self.stub.Identify, peer_pb2.IdentifyRequest(cluster_name=cluster), **self.sender)

    def node_status(self):
        return attempt(relay_pb2_grpc.RelayStub(self.channel).NodeStatus, relay_pb2.NodeStatusRequest(), **self.sender)

    def vote(self, term):
        """Asks for a vote. Claims a very long log and a transfer of the leadership, so that a node has no reason to refuse."""
        last_entry = b"\x01" + pack_u64(HUGE_INDEX, HUGE_INDEX)
        body = b"\x01" + pack_u64(term) + b"\x01" + pack_u64(self.id) + b"\x00" + last_entry + b"\x01"
        return attempt(self.stub.Vote, peer_pb2.Body(body=body), **self.sender)

    def send_garbage(self, count):
        """Sends many messages that cannot be decoded. Returns the codes of the answers."""
        calls = [self.stub.Vote.future(peer_pb2.Body(body=b"\x01\x02"), **self.sender) for _ in range(count)]
        return {call.code().name for call in calls}

    def append(self, term, previous):
        """Appends an empty entry as the leader of a new term. `previous` is the term and index of the entry before it."""
        entry = pack_u64(term) + b"\x00"
        head = b"\x01" + pack_u64(term) + b"\x01" + pack_u64(self.id) + b"\x01"
        head += b"\x01" + pack_u64(*previous) + b"\x01" + pack_u64(term, previous[1] + 1) + struct.pack("<I", 1)
        body = b"\x01" + struct.pack("<I", len(head)) + head + struct.pack("<I", len(entry)) + entry
        return attempt(lambda: list(self.stub.Append(iter([peer_pb2.Body(body=body)]), **self.sender)))

    def install_snapshot(self, state, term, index):
        """Poses as the leader of a new term, and sends `state` (from `snapshot_state`) as the snapshot at this log index."""
        state = state[:6] + pack_u64(term, index) + state[22:]
        head = b"\x01" + pack_u64(term) + b"\x01" + pack_u64(self.id) + b"\x01" + pack_u64(len(state))
        chunks = [b"\x01\x01" + state[start : start + 262144] for start in range(0, len(state), 262144)]
        parts = [b"\x01\x00" + head, *chunks, b"\x01\x02" + struct.pack("<I", zlib.crc32(state))]
        return attempt(self.stub.Snapshot, iter([peer_pb2.Body(body=part) for part in parts]), **self.sender)

    def break_lock(self, lock, token):
        """Relays a request of root that breaks a lock."""
        waiting = queue.Queue()
        frame = api.frame_that_breaks(lock, token)
        waiting.put(relay_pb2.RelayFrame(stream=7, principal="root", generation=0, client=frame))
        answers = relay_pb2_grpc.RelayStub(self.channel).Link(iter(waiting.get, None), **self.sender)
        answer = attempt(lambda: [next(answers), next(answers)])
        waiting.put(None)
        return answer


def snapshot_state(data_dir):
    """Returns the state in the last snapshot of a node. The file has it in blocks of 64 KiB, each followed by a checksum."""
    data = max((data_dir / "snapshots").glob("snap-*")).read_bytes()
    size = struct.unpack("<Q", data[9:17])[0]
    state, start = b"", 21
    while len(state) < size:
        block = min(65536, size - len(state))
        state += data[start : start + block]
        start += block + 4
    return state
