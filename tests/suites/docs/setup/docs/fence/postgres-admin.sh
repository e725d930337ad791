# shellcheck shell=bash
# Provides a protected database in which a job has run.
start_dev_cluster
start_postgres
export PGUSER=postgres PGDATABASE=shop
createdb shop
psql --quiet --command 'CREATE TABLE orders AS SELECT false AS paid'
palisade fence protect orders --lock billing
palisade lock billing --fence postgres -- true
