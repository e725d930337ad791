# shellcheck shell=bash
# Provides the reader's database for docs/tutorial.md. The page starts its own cluster.
start_postgres
export PGUSER=postgres
run_servers_in_background
