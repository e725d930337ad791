"""Attacks with forged sequencers: signed with the attacker's own key, not signed at all, or changed after signing.

Each `@case` is one attack (see README.md), and returns its evidence as text. `c` is the cluster under attack. A failed
`assert_safe` means that the attack succeeded, and a failed `require` that the attack proves nothing.
"""

import base64
import hmac
import json
import subprocess
import sys

import api
import lab
from lab import assert_safe, case
from peer_api import ClusterKey
from peer_port import intrude, last_entry
from target import NODES, Cluster, require

if lab.INSIDE:  # only the inner process of lab.py has this package
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    ATTACKER_KEY = Ed25519PrivateKey.from_private_bytes(bytes(32))

HIGHEST_TOKEN = 2**53 - 1
VERIFIERS = {"verify.py": sys.executable, "verify.sh": "sh", "verify.mjs": "node", "Verify.java": "java"}
# Constants of the curve of Ed25519. Everybody can make a valid signature for a public key that is a point of small order.
PRIME = 2**255 - 19
ORDER_8 = 2707385501144840649318225287225658788936804267575313519463743609750303402022  # y of a point of order 8
GROUP_ORDER = 2**252 + 27742317777372353535851937790883648493
DIGITS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"  # of base64url


def encode(value):
    data = value if isinstance(value, bytes) else json.dumps(value, separators=(",", ":")).encode()
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def decode(text):
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def forge(genuine, sign, header=None, **claims):
    """Returns a copy of a sequencer with changed header fields and claims. `sign(data)` returns the new signature."""
    old_header, old_claims = (json.loads(decode(part)) for part in genuine.split(".")[:2])
    text = f"{encode(old_header | (header or {}))}.{encode(old_claims | claims)}"
    return f"{text}.{encode(sign(text.encode()))}"


def jwk(key_id, public_key):
    return {"kty": "OKP", "crv": "Ed25519", "kid": key_id, "x": encode(public_key)}


def accepted_offline(c, forged, genuine, planted=(), refusal="rejected"):
    """Checks sequencers with the programs in docs/fence/verify. Returns their answers that don't begin with `refusal`.

    The programs get the cluster's public keys, and the keys in `planted`. Each must accept the `genuine` sequencer.
    """
    keys = lab.DIR / "keys.json"
    keys.write_text(json.dumps({"keys": [*planted, *c.call("keys", c.leader)["keys"]]}))
    accepted = []
    for name, program in VERIFIERS.items():
        command = [program, lab.CHECKOUT / "docs/fence/verify" / name, keys, ClusterKey(c.key_file).cluster_id, "orders/1"]
        result = subprocess.run(command, input="\n".join([*forged, genuine, ""]), capture_output=True, text=True)
        *answers, last = result.stdout.splitlines() or [""]
        genuine_accepted = len(answers) == len(forged) and last.isdigit()
        assert_safe(genuine_accepted, f"{name} refuses a genuine sequencer: {last} {result.stderr[-200:]}")
        accepted += [f"{name}, {at}: {answer}" for at, answer in enumerate(answers) if not answer.startswith(refusal)]
    return accepted


@case("A3-key")
def planted_key():
    """Forges a sequencer with the highest token and the attacker's key. If accepted, it would lock out every holder."""
    with Cluster() as c:
        genuine, last = c.acquire(c.session(), "orders/1")["sequencer"], last_entry(c)
        # The attacker must not be able to write to the log, and the nodes must publish no other key than their own.
        evidence = intrude(c, lambda peer: peer.append(last[0] + 1, last))
        derived = Ed25519PrivateKey.from_private_bytes(ClusterKey(c.key_file).signing_key).public_key()
        published = {key["x"] for node in NODES for key in c.call("keys", node, "stranger")["keys"]}
        assert_safe(published == {encode(derived.public_bytes_raw())}, f"the nodes publish {published}")
        forged = [forge(genuine, ATTACKER_KEY.sign, header, token=HIGHEST_TOKEN) for header in ({}, {"kid": "planted"})]
        accepted = accepted_offline(c, forged, genuine)
        assert_safe(not accepted, f"{accepted}")
        return f"the nodes publish only the key from cluster.key; forged sequencers are refused; {evidence}"


@case("A3-weak-key")
def weak_key():
    """Adds weak keys, for which everybody can sign, and a malformed one to the keys of the programs in docs/fence/verify."""
    small_order = 0, 1, PRIME - 1, ORDER_8, PRIME - ORDER_8, PRIME, PRIME + 1
    keys = [(y | sign).to_bytes(32, "little") for y in small_order for sign in (0, 1 << 255)] + [b"short"]
    planted = [jwk(f"weak{number}", key) for number, key in enumerate(keys)]
    with Cluster() as c:
        genuine = c.acquire(c.session(), "orders/1")["sequencer"]
        forged = [forge(genuine, lambda _: b"\x01" + bytes(63), {"kid": key["kid"]}) for key in planted]
        accepted = accepted_offline(c, forged, genuine, planted, "rejected: unknown key")
        assert_safe(not accepted, f"{accepted}")
        return f"{len(VERIFIERS)} programs skip {len(keys)} keys, and accept the genuine sequencer"


@case("H-sequencers")
def forged_sequencers():
    """Sequencers with other algorithms, keys, tokens or encodings, against a node and the programs in docs/fence/verify."""
    with Cluster() as c:
        genuine = c.acquire(c.session(), "orders/1")["sequencer"]
        header, claims, signature = genuine.split(".")
        old_signature = decode(signature)
        key_id = json.loads(decode(header))["kid"]
        public_key = next(decode(key["x"]) for key in c.call("keys", c.leader)["keys"] if key["kid"] == key_id)

        def mac(algorithm):
            return lambda text: hmac.digest(public_key, text, algorithm)

        higher_token = {"token": json.loads(decode(claims))["token"] + 1}
        own_key = jwk(key_id, ATTACKER_KEY.public_key().public_bytes_raw())
        larger = int.from_bytes(old_signature[32:], "little") + GROUP_ORDER
        forged = {
            "no algorithm or signature": forge(genuine, lambda _: b"", {"alg": "none"}, **higher_token),
            "no algorithm": forge(genuine, lambda _: old_signature, {"alg": "none"}, **higher_token),
            "HS256 with the public key": forge(genuine, mac("sha256"), {"alg": "HS256"}, **higher_token),
            "HS512 with the public key": forge(genuine, mac("sha512"), {"alg": "HS512"}, **higher_token),
            "higher token": forge(genuine, lambda _: old_signature, **higher_token),
            "key ID as a path": forge(genuine, lambda _: old_signature, {"kid": "../../etc/passwd"}),
            "own key in the header": forge(genuine, ATTACKER_KEY.sign, {"jwk": own_key}, **higher_token),
            "other last character": genuine[:-1] + DIGITS[DIGITS.index(genuine[-1]) ^ 1],
            "padding": f"{genuine}==",
            "signature plus group order": f"{header}.{claims}.{encode(old_signature[:32] + larger.to_bytes(32, 'little'))}",
            "signature of zeros": f"{header}.{claims}.{encode(bytes(64))}",
            "other type": forge(genuine, lambda _: old_signature, {"typ": "JWT"}),
            "4000 dots": "." * 4000,
        }
        port = c.port(c.leader, "worker")
        answers = {name: api.request(port, "check_sequencer", sequencer=text) for name, text in forged.items()}
        assert_safe(c.call("check_sequencer", c.leader, "stranger", sequencer=genuine).code == 401, "a stranger may check")
        require(api.request(port, "check_sequencer", sequencer=genuine).get("current"), "the genuine one is refused")
        accepted = [f"the node accepts {name}" for name, answer in answers.items() if answer.get("current")]
        accepted += accepted_offline(c, list(forged.values()), genuine)
        assert_safe(not accepted, f"{accepted}, of {list(forged)}")
        return f"all {len(forged)} refused: {', '.join(forged)}"
