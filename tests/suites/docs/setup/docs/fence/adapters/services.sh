# Prepares the test of docs/fence/adapters/services.md. The first command of that page sends an order to a running service.
start_dev_cluster
start_example_service orders/shard-7
