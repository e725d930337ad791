#!/usr/bin/env bash
# Builds a static program, which runs on each Linux and in each image, and prints its path.
#
#   scripts/build-static.sh [PROFILE [RUSTC_FLAG...]]      [default: release]
#
# CARGO_BUILD_TARGET selects another processor.
#
# Needs: cargo, a C compiler, and the static library of glibc 2.34 or newer.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
profile=${1:-release}
target=${CARGO_BUILD_TARGET:-$(rustc --print host-tuple)}

# The variable replaces the flags of .cargo/config.toml. With --target, build scripts and macros don't get it.
read -ra flags <<< "--cfg tokio_unstable -Ctarget-feature=+crt-static ${RUSTFLAGS:-}"
flags+=("${@:2}")
CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") cargo build --locked --profile "$profile" --target "$target" -p palisade
realpath -e "${CARGO_TARGET_DIR:-target}/$target/${profile/#dev/debug}/palisade"
