# shellcheck shell=bash
# Starts a three-node cluster on one Linux machine, for practicing the procedures in this manual. Read it into Bash with `source`.
#
# The shell moves to a new temporary directory, which holds cluster.key, the admin's context, and each node's data and log. Node nN
# listens on 127.0.7.N. When you are done, stop all nodes with `kill $(jobs -p)`.

cd "$(mktemp -d)" || return
MEMBERS=n1=127.0.7.1:7171,n2=127.0.7.2:7171,n3=127.0.7.3:7171
ENDPOINTS=127.0.7.1:7170,127.0.7.2:7170,127.0.7.3:7170
export PALISADE_CONTEXT=$PWD/admin.json

# start_node NAME OPTION...
start_node() {
    local address=127.0.7.${1#n}
    palisade serve --name "$1" --listen "$address:7170" --peer-listen "$address:7171" \
        --data-dir "$1" --key cluster.key "${@:2}" &> "$1.log" &
    echo $! > "$1.pid"
}

# stop_nodes NAME...
stop_nodes() {
    local name
    for name in "$@"; do
        kill "$(< "$name.pid")"
        wait "$(< "$name.pid")"
    done
}

# start_nodes NAME...
start_nodes() {
    local name
    for name in "$@"; do
        start_node "$name" --members "$MEMBERS"
    done
}

# Starts n1, n2 and n3 with empty directories, creates the cluster, and waits until it is healthy.
start_cluster() {
    start_nodes n1 n2 n3
    palisade init > /dev/null
    palisade status --wait-ready --timeout 1m > /dev/null
}

palisade key new cluster.key
palisade context new "$PALISADE_CONTEXT" --key cluster.key --endpoints "$ENDPOINTS"
start_cluster
