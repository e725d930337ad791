# Prepares the test that runs the commands of docs/fence/drill.md.

# The first command of the page needs a cluster, a service and a job.
start_dev_cluster
start_example_service orders/shard-7
write_drill_job
