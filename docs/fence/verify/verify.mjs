#!/usr/bin/env node
// Verifies Palisade sequencers offline. Needs only Node.
//
//     node verify.mjs KEYS.json CLUSTER LOCK < sequencers
//
// KEYS.json is the document from https://NODE:7170/.well-known/jwks.json, and CLUSTER is the cluster ID. For each sequencer, the
// program prints the token, or "rejected" and the reason. Compare the token with your high-water mark when you write.

import { createPublicKey, verify } from "node:crypto";
import { readFileSync } from "node:fs";

// The hex digits of weak keys begin like this. Anybody can sign for such a key, because it is a point of small order.
const WEAK = /^(0[01]0{60}|e[cde]f{60}|26e8958fc2b227b0|c7176a703d4dd84f)/;

function isUsable({ kty, crv, x }) {
  return kty === "OKP" && crv === "Ed25519" && /^[\w-]{43}$/.test(x) && !WEAK.test(Buffer.from(x, "base64url").toString("hex"));
}

// Hides the errors of JSON.parse, because they quote the input. With a line break in the input, an attacker could otherwise add
// a line to the output that looks like an accepted token.
function parse(bytes) {
  try {
    return JSON.parse(bytes);
  } catch {
    throw new Error("not a sequencer");
  }
}

export class Verifier {
  constructor(jwks, cluster) {
    const usable = jwks.keys.filter(isUsable);
    this.keys = new Map(usable.map((jwk) => [jwk.kid, createPublicKey({ key: jwk, format: "jwk" })]));
    this.issuer = `palisade:${cluster}`;
  }

  /** Returns the token of a valid sequencer for an exclusive hold of this lock, slot 0. Throws an error for anything else. */
  token(text, lock) {
    const parts = text.split(".");
    if (parts.length !== 3) throw new Error("the text does not have three parts");
    // Most decoders ignore some bits of the last character. Reject such variants, so that only one spelling is valid.
    const [header, claims, signature] = parts.map((part) => {
      const bytes = Buffer.from(part, "base64url");
      if (bytes.toString("base64url") !== part) throw new Error("the encoding is not canonical");
      return bytes;
    });
    const { alg, typ, kid } = parse(header);
    if (alg !== "EdDSA" || typ !== "palisade-sequencer+jwt") throw new Error("not a sequencer");
    const key = this.keys.get(kid);
    if (!key) throw new Error("unknown key: fetch the keys again, but limit how often");
    if (!verify(null, Buffer.from(`${parts[0]}.${parts[1]}`), key, signature)) throw new Error("the signature is invalid");
    const { iss, sub, slot, mode, token } = parse(claims);
    if (iss !== this.issuer) throw new Error("the sequencer is from another cluster");
    if (sub !== lock) throw new Error("the sequencer is for another lock");
    if (slot !== 0 || mode !== "x") throw new Error("the holder is not exclusive, or has another slot");
    if (!Number.isSafeInteger(token) || token < 1) throw new Error("not a token");
    return token;
  }
}

const [path, cluster, lock] = process.argv.slice(2);
const verifier = new Verifier(JSON.parse(readFileSync(path, "utf8")), cluster);
for (const line of readFileSync(0, "utf8").split("\n").filter((line) => line !== "")) {
  try {
    console.log(verifier.token(line, lock));
  } catch (error) {
    console.log(`rejected: ${error.message}`);
  }
}
