# shellcheck shell=bash
# Provides the reader's worker for docs/use/shards.md.
start_dev_cluster
write_script worker.sh 'exec sleep 1h'
