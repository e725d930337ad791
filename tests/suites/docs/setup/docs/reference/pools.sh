# shellcheck shell=bash
# Provides the reader's database, table and role for docs/reference/pools.md.
start_dev_cluster
start_postgres
export PGDATABASE=shop
createdb --username postgres shop
psql --username postgres --quiet --command 'CREATE ROLE biller; CREATE TABLE orders ()'
