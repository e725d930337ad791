# shellcheck shell=bash
# Provides the service that docs/fence/test-a-service.md tests.
start_dev_cluster
start_example_service orders
