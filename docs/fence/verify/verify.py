#!/usr/bin/env python3
"""Verifies Palisade sequencers offline, with PyJWT and cryptography.

    verify.py KEYS.json CLUSTER LOCK < sequencers

KEYS.json is the document from https://NODE:7170/.well-known/jwks.json, and CLUSTER is the cluster ID. For each sequencer, the
program prints the token, or "rejected" and the reason. Compare the token with your high-water mark when you write.
"""

import base64
import json
import re
import sys

import jwt

# The hex digits of weak keys begin like this. Anybody can sign for such a key, because it is a point of small order.
WEAK = re.compile("0[01]0{60}|e[cde]f{60}|26e8958fc2b227b0|c7176a703d4dd84f")


def is_usable(key):
    is_ed25519 = key.get("kty") == "OKP" and key.get("crv") == "Ed25519"
    if not (is_ed25519 and "kid" in key and re.fullmatch("[A-Za-z0-9_-]{43}", key.get("x", ""))):
        return False
    return not WEAK.match(base64.urlsafe_b64decode(key["x"] + "=").hex())


class Verifier:
    def __init__(self, jwks, cluster):
        self.keys = {key["kid"]: jwt.PyJWK(key, algorithm="EdDSA").key for key in jwks["keys"] if is_usable(key)}
        self.issuer = f"palisade:{cluster}"

    def token(self, text, lock):
        """Returns the token of a valid sequencer for an exclusive hold of this lock, slot 0. Otherwise raises an error."""
        # Most decoders ignore some bits of the last character. Reject such variants, so that only one spelling is valid.
        signature = text.rpartition(".")[2]
        decoded = base64.urlsafe_b64decode(signature + "=" * (-len(signature) % 4))
        if base64.urlsafe_b64encode(decoded).rstrip(b"=").decode() != signature:
            raise ValueError("the signature is not canonical")
        header = jwt.get_unverified_header(text)
        if header.get("typ") != "palisade-sequencer+jwt":
            raise ValueError("not a sequencer")
        key = self.keys.get(header.get("kid"))
        if key is None:
            raise ValueError("unknown key: fetch the keys again, but limit how often")
        # A sequencer has no exp, nbf, iat or aud. It never expires.
        claims = jwt.decode(text, key, algorithms=["EdDSA"], issuer=self.issuer)
        if claims["sub"] != lock:
            raise ValueError("the sequencer is for another lock")
        if claims["slot"] != 0 or claims["mode"] != "x":
            raise ValueError("the holder is not exclusive, or has another slot")
        token = claims["token"]
        if type(token) is not int or not 1 <= token <= 2**53 - 1:
            raise ValueError("not a token")
        return token


def main():
    path, cluster, lock = sys.argv[1:]
    with open(path, encoding="utf-8") as file:
        verifier = Verifier(json.load(file), cluster)
    for line in sys.stdin:
        try:
            print(verifier.token(line.rstrip("\n"), lock))
        except (ValueError, KeyError, jwt.PyJWTError) as error:
            # An error can quote the input. Remove line breaks, so that an attacker can't add a line that looks like a token.
            print("rejected:", *str(error).split())


if __name__ == "__main__":
    main()
