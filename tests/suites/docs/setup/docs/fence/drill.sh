# Prepares the test that runs the commands of docs/fence/drill.md.

# The first command of the page needs a cluster, a service and a job.
start_dev_cluster
start_example_service
write_drill_job

# Then the page runs `cargo build`, and starts its own cluster and service. So `cargo` is redefined here: it first stops the
# cluster and the service from above, and removes the prebuilt programs from PATH.
run_servers_in_background
cargo() {
    stop_example_service
    stop_dev_cluster
    remove_programs_from_path
    command cargo "$@"
}
