start_dev_cluster
etcd --data-dir etcd &> etcd.log &
wait_until etcdctl endpoint health
write_script report.sh 'test -n "$PALISADE_TOKEN" -a -n "$ETCD_LOCK_REV"'
