start_dev_cluster
write_script my-job.sh 'test -n "$PALISADE_TOKEN"'
