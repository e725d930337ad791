# The first command of the page needs a service.
start_dev_cluster
start_example_service

# Later the page starts its own service at the same port. So its first `cargo run` stops ours, which must have received the order.
cargo() {
    if [[ -e service.log ]]; then
        grep --quiet 'an order' orders.txt || return
        stop_example_service
    fi
    command cargo "$@"
}
