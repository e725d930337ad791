# Two commands take the place of the controller's replicas: one leads, and one waits.
start_dev_cluster
for pod in orders-0 orders-1; do
    palisade lock --quiet --client-name $pod controllers/orders -- sleep 1h &
done
wait_until sh -c 'palisade status | grep "1 waiter"'
