# Prepares the test that runs the commands of README.md. That page starts its own cluster.
add_three_machines
run_servers_in_background
