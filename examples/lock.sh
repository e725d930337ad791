#!/usr/bin/env bash
# Runs a command under the lock "nightly", and passes it the fencing token as $TOKEN. Usage: lock.sh COMMAND...
# The script never renews its lease of 10 minutes. Instead, it kills the command after safe_ms, the time for which the response
# guarantees the lock (docs/use/http.md). If the script gets SIGKILL, the lock stays locked for ttl_ms and its lock-delay.
# Needs curl 7.82, jq, openssl and timeout.
# It uses the first node of the context file in PALISADE_CONTEXT, or of the selected context.
context() { jq -r "$1" "${PALISADE_CONTEXT:-${XDG_CONFIG_HOME:-$HOME/.config}/palisade/current.json}"; }
URL=https://$(context '.endpoints[0]') || exit 1
AUTHORITY=$(mktemp) RESPONSE=$(mktemp) KEY=$(openssl rand -hex 16) SECONDS=0
context .authority >"$AUTHORITY"
# The access token and the secret session key reach curl through pipes, because other users can read the arguments of a process.
# The response goes to a file, which curl empties before each attempt. Its stdout would also have those of the failed attempts.
call() {
    curl -sS --fail-with-body --retry 5 --retry-connrefused --cacert "$AUTHORITY" -o "$RESPONSE" \
        -H @<(context '"Authorization: Bearer " + .token') --json @- "$URL/v1/$1" <<<"$2"
}
trap 'call unlock "{\"key\":\"$KEY\"}"; rm "$AUTHORITY" "$RESPONSE"' EXIT
# With this trap, bash waits for the command before it exits. Otherwise a signal would release the lock while the command runs.
trap 'exit 143' TERM HUP
call lock "{\"key\":\"$KEY\",\"lock\":\"nightly\",\"wait_ms\":60000,\"ttl_ms\":600000}" || { cat "$RESPONSE" >&2; exit 1; }
TOKEN=$(jq -e .token "$RESPONSE") || exit 1
# safe_ms counts from when the request was sent, so subtract the time since then. Bash's SECONDS is rounded, so subtract 1 s more.
SAFE=$(jq ".safe_ms / 1000 - $SECONDS - 1 | floor" "$RESPONSE")
# For `timeout`, 0 would mean no limit.
[ "$SAFE" -gt 0 ] || exit 1
TOKEN=$TOKEN timeout -s KILL "$SAFE" "$@"
