# Prepares the scripts of this client. Go then stays offline, and writes only to the target folder and to $work.
here=$(dirname "$(realpath "$0")")
root=$(realpath "$here/../..")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
GOCACHE=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}/tmp/go-cache")
export GOCACHE GOPATH=$work/gopath GOMODCACHE=$work/modules GOFLAGS='-buildvcs=false -modcacherw'
export GOPROXY=off GOSUMDB=off GOTOOLCHAIN=local GOWORK=off GOENV=off PYTHONDONTWRITEBYTECODE=1
