#!/usr/bin/env bash
# Copies the version in Cargo.toml to the manifests of the clients, the manual and the files for deployment. A package manager reads
# only the folder of its client, so each needs a copy.
#
#   scripts/copy-version.sh [--check]      with --check, it changes nothing, and fails if a copy differs
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
number='[0-9]+\.[0-9]+\.[0-9]+(-rc\.[0-9]+)?'
mode=${1:-} status=0

# copy PATTERN FILE...: replaces each version that follows the pattern.
copy() {
    local script="s#($1)$number#\\1$version#g" file
    for file in "${@:2}"; do
        if [[ $mode != --check ]]; then
            sed -Ei "$script" "$file"
        elif ! sed -E "$script" "$file" | cmp --silent - "$file"; then
            echo "$file has another version than $version; run scripts/copy-version.sh" >&2
            status=1
        fi
    done
}

copy '^palisade-.*version = "=' Cargo.toml
copy '^version = "' clients/python/pyproject.toml
copy '^  "version": "' clients/node/package.json
copy '^  <version>' clients/java/pom.xml
copy '"palisade-locks": "\^' clients/node/examples/shop/{package.json,adopt.diff}
copy 'palisade(-locks-|-locks:|-go-|@v|:)' docs/install.md docs/operate/kubernetes.md clients/{go,java}/README.md deploy/kubernetes/palisade.yaml
exit "$status"
