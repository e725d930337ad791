#!/usr/bin/env bash
# Prints how long rustls takes to build with each of its two cryptography providers, ring and aws-lc-rs.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
unset CARGO_TARGET_DIR

for provider in ring aws_lc_rs; do
    cargo new --quiet --lib --vcs none "$folder/with_$provider"
    cd "$folder/with_$provider"
    cargo add --quiet rustls@0.23 --no-default-features --features "std,$provider"
    cargo fetch --quiet
    TIMEFORMAT="$provider: %0R s, with %0U s of user and %0S s of system CPU time"
    time cargo build --quiet
done
