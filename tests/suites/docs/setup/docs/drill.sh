# Prepares the test that runs the commands of docs/drill.md.

# The first command of the page needs a cluster, a service and a job.
start_dev_cluster
start_example_service
write_drill_job

# Then the page builds the programs and starts everything itself. So its `cargo build` first removes what this script started.
run_servers_in_background
cargo() {
    stop_example_service
    stop_dev_cluster
    remove_programs_from_path
    command cargo "$@"
}
