# Prepares the test that runs the commands of README.md. That page starts its own clusters, with the program that
# `cargo run` has built.
remove_programs_from_path
cargo build
run_servers_in_background
