# The page builds the programs and starts the cluster.
remove_programs_from_path
run_servers_in_background
