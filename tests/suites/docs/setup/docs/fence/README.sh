# The commands in docs/fence/README.md need a cluster, a service and a job. machine.sh defines these functions.
start_dev_cluster
start_example_service
write_drill_job
