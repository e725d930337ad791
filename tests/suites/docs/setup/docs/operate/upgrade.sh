# Creates a cluster with this release, and restarts it as the next release (see crates/raft/src/version.rs).
start_dev_cluster --data-dir data
stop_dev_cluster
PALISADE_TEST_NEXT_VERSION=1 start_dev_cluster --data-dir data
wait_until sh -c 'palisade status | grep "Cluster version 8 becomes 9"'
