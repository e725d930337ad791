# Creates a cluster with this release, and restarts it as the next release (see crates/raft/src/version.rs).
start_dev_cluster --data-dir data
stop_dev_cluster
PALISADE_TEST_NEXT_VERSION=1 start_dev_cluster --data-dir data
wait_until sh -c 'palisade status | grep "Cluster version 5 becomes 6"'

# The page calls the next release 0.3.0.
palisade() {
    command palisade "$@" | sed 's/[0-9.]*+next/0.3.0/'
}
