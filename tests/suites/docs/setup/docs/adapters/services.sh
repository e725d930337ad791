# The first command of the page needs a service.
start_dev_cluster
start_example_service
first_service=$!

# Later the page starts its own service at the same port. So its first `cargo run` stops ours, which must have received the order.
cargo() {
    if [[ ! -d first-service ]]; then
        grep --quiet 'an order' orders.txt || return
        kill $first_service
        wait_until test ! -e /proc/$first_service
        mkdir first-service && mv orders.txt* first-service
    fi
    command cargo "$@"
}
