# Shared setup for the scripts `build-actor`, `check` and `package`. It sets $here (clients/go), $root (the repository) and $work
# (a temporary folder). It also keeps Go offline, and makes it write only to Cargo's target folder and to $work.
here=$(dirname "$(realpath "$0")")
root=$(realpath "$here/../..")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
GOCACHE=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}/tmp/go-cache")
export GOCACHE GOPATH=$work/gopath GOMODCACHE=$work/modules GOFLAGS='-buildvcs=false -modcacherw'
export GOPROXY=off GOSUMDB=off GOTOOLCHAIN=local GOWORK=off GOENV=off PYTHONDONTWRITEBYTECODE=1
