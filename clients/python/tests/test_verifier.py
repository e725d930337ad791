"""Checks the verification of sequencers. test_pages.py runs `palisade conform` against whole services."""

import asyncio
import base64
import json
import math

import flask
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from support import ended_hold

from palisade_locks import _keys
from palisade_locks.fence import Fence, FenceError
from palisade_locks.web import HEADER, Verifier

OTHER_KEY = Ed25519PrivateKey.from_private_bytes(bytes(range(32)))


@pytest.fixture
def verifier(client, name):
    return Verifier(client, Fence(name, cluster=client.cluster_id()))


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def signed_with_other_key(text, **changes):
    header = {"alg": "EdDSA", "typ": "palisade-sequencer+jwt", "kid": "other"} | changes
    signed = f"{encode(json.dumps(header).encode())}.{text.split('.')[1]}"
    return f"{signed}.{encode(OTHER_KEY.sign(signed.encode()))}"


def test_each_invalid_text_has_its_error(verifier, client, name):
    held, other = ended_hold(client, name), ended_hold(client, f"{name}/other").sequencer
    text = held.sequencer
    assert asyncio.run(verifier.verify_async(text)) == held
    not_canonical = text[:-1] + chr(ord(text[-1]) + 1)
    cases = {
        "SEQUENCER_REQUIRED": [None],
        "MALFORMED": ["", "é.é.é", f"{text},{text}", f"{text}==", not_canonical, f"{encode(b'[' * 2000)}..", text * 20],
        # The last 86 characters are the signature.
        "INVALID_SIGNATURE": [text[:-86] + other[-86:]],
        "UNKNOWN_KEY": [signed_with_other_key(text)],
        "WRONG_LOCK": [other],
    }
    for error, texts in cases.items():
        for invalid in texts:
            with pytest.raises(FenceError, match=error):
                verifier.verify(invalid)


@pytest.mark.parametrize("header", [{"typ": "palisade-floor+jwt"}, {"alg": "none"}])
def test_text_for_another_purpose_is_rejected(client, name, header):
    text = signed_with_other_key(ended_hold(client, name).sequencer, **header)
    with pytest.raises(FenceError, match="WRONG_PURPOSE"):
        _keys.Unverified.parse(text).verify({"other": OTHER_KEY.public_key()})


def test_weak_and_malformed_keys_are_skipped():
    keys = {"weak": b"\1" + bytes(31), "short": b"123", "good": OTHER_KEY.public_key().public_bytes_raw()}
    jwks = [{"kty": "OKP", "crv": "Ed25519", "kid": kid, "x": encode(key)} for kid, key in keys.items()]
    assert list(_keys.usable_keys({"keys": [{}, *jwks]})) == ["good"]


@pytest.mark.parametrize("cause", ["unknown key", "age"])
def test_keys_are_fetched_again_only_after_the_pause(verifier, client, name, monkeypatch, cause):
    monkeypatch.setattr(_keys, "FETCH_PAUSE_SECONDS", 1000)
    current = ended_hold(client, name).sequencer
    retired = signed_with_other_key(current)
    verifier.verify(current)
    # This is the state of a service that fetched its keys before a rotation.
    verifier._keys.by_id = {"other": OTHER_KEY.public_key()}
    verifier.verify(retired)
    with pytest.raises(FenceError, match="UNKNOWN_KEY"):
        verifier.verify(current)
    # End the pause between fetches. An unknown key or the age of the keys then causes a fetch, which removes the retired key.
    verifier._keys._tried_at = -math.inf
    if cause == "age":
        verifier._keys._fetched_at -= _keys.AGE_SECONDS_MAX
    else:
        verifier.verify(current)
    with pytest.raises(FenceError, match="UNKNOWN_KEY"):
        verifier.verify(retired)


@pytest.mark.logs("CANNOT_DECIDE: an internal path")
def test_async_view_responds_with_problem_documents(verifier, client, name):
    app, text = flask.Flask(__name__), ended_hold(client, name).sequencer

    @app.post("/")
    @verifier.flask
    async def write(held):
        raise FenceError("CANNOT_DECIDE", "an internal path")

    response = app.test_client().post("/", headers={HEADER: text})
    assert (response.status_code, response.json["type"]) == (500, "urn:palisade:cannot-decide")
    assert "internal path" not in response.text
    response = app.test_client().post("/", headers={HEADER: signed_with_other_key(text)})
    assert (response.status_code, response.content_type) == (401, "application/problem+json")
    assert response.headers["WWW-Authenticate"] == HEADER
