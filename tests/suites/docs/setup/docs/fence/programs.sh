# shellcheck shell=bash
# Provides the reader's database.
start_dev_cluster
start_postgres
export PGUSER=postgres PGDATABASE=shop
createdb shop
psql --quiet --command 'CREATE ROLE biller; CREATE TABLE orders AS SELECT false AS paid; CREATE TABLE invoices ()'
psql --quiet --command 'CREATE TABLE customers AS SELECT false AS active'
