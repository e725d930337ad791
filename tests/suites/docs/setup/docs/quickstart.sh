# shellcheck shell=bash
# Prepares the test of docs/quickstart.md, which starts its own cluster.
run_servers_in_background
