#!/bin/sh
# Verifies Palisade sequencers offline, with OpenSSL 3 and a shell.
#
#     verify.sh KEYS.json CLUSTER LOCK < sequencers
#
# KEYS.json is the document from https://NODE:7170/.well-known/jwks.json, and CLUSTER is the cluster ID. For each sequencer, the
# program prints the token, or "rejected" and the reason. Compare the token with your high-water mark when you write.
#
# A shell can't parse JSON, so the script expects the exact format that the cluster writes. It doesn't support lock names with
# quotes, backslashes or control characters.
set -eu
export LC_ALL=C

keys=$1 cluster=$2 lock=$3
case $lock in *[\"\\]*) echo "this script does not support the lock name" >&2; exit 2 ;; esac

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Decodes base64url without padding.
decode() {
    padded=$(printf %s "$1" | tr -- '-_' '+/')
    while [ $((${#padded} % 4)) -ne 0 ]; do padded=$padded=; done
    printf '%s\n' "$padded" | openssl base64 -d -A
}

encode() { openssl base64 -A | tr -d = | tr -- '+/' '-_'; }

# Matches weak Ed25519 public keys, written in hex. They are points of small order, so anybody can forge signatures for them.
weak='^(0[01]0{60}|e[cde]f{60}|26e8958fc2b227b0|c7176a703d4dd84f)'

# Writes the public key with this ID to a file in DER format: a fixed prefix and 32 bytes.
public_key() {
    x=$(tr -d ' \n' < "$keys" | tr '{}' '\n\n' | grep -F "\"kid\":\"$1\"" | sed -n 's/.*"x":"\([A-Za-z0-9_-]\{43\}\)".*/\1/p')
    [ -n "$x" ] || return 1
    if decode "$x" | od -An -v -tx1 | tr -d ' \n' | grep -Eq "$weak"; then return 1; fi
    { printf '\060\052\060\005\006\003\053\145\160\003\041\000'; decode "$x"; } > "$work/key.der"
}

rejected() { echo "rejected: $1"; }

check() {
    header=${1%%.*} rest=${1#*.}
    claims=${rest%%.*} signature=${rest#*.}
    case $1 in *[!A-Za-z0-9_.-]*) rejected "not a sequencer"; return ;; esac
    # Most decoders ignore some bits of the last character. Reject such variants, so that each sequencer has one text.
    decode "$signature" > "$work/signature" 2> /dev/null || { rejected "not base64"; return; }
    [ "$(encode < "$work/signature")" = "$signature" ] || { rejected "the encoding is not canonical"; return; }

    head=$(decode "$header" 2> /dev/null | tr -d '\0') || { rejected "not base64"; return; }
    kid=${head#'{"alg":"EdDSA","typ":"palisade-sequencer+jwt","kid":"'}
    [ "$kid" != "$head" ] || { rejected "not a sequencer"; return; }
    kid=${kid%'"}'}
    case $kid in *[!A-Za-z0-9_-]*) rejected "not a sequencer"; return ;; esac
    public_key "$kid" || { rejected "unknown key: fetch the keys again, but limit how often"; return; }

    printf %s "$header.$claims" > "$work/input"
    openssl pkeyutl -verify -pubin -keyform DER -inkey "$work/key.der" -rawin -in "$work/input" \
        -sigfile "$work/signature" > /dev/null 2>&1 || { rejected "the signature is invalid"; return; }

    # The claims begin with: iss (cluster), inc (its incarnation), sub (lock), slot, mode ("x" is exclusive), token.
    body=$(decode "$claims")
    rest=${body#"{\"iss\":\"palisade:$cluster\",\"inc\":\""}
    [ "$rest" != "$body" ] || { rejected "the sequencer is from another cluster"; return; }
    rest=${rest#*\"}
    token=${rest#",\"sub\":\"$lock\",\"slot\":0,\"mode\":\"x\",\"token\":"}
    [ "$token" != "$rest" ] || { rejected "the sequencer is for another lock, slot or mode"; return; }
    echo "${token%%,*}"
}

while IFS= read -r line; do check "$line"; done
