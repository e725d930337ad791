# Prepares the test of docs/fence/adapters/services.md. The first command of that page sends an order to a running service.
start_dev_cluster
start_example_service

# Later the page starts its own service at the same port, with `cargo run`. So before the first `cargo` command, this wrapper
# checks that the service above has received the order, and then stops it.
cargo() {
    if [[ -e service.log ]]; then
        grep --quiet 'an order' orders.txt || return
        stop_example_service
    fi
    command cargo "$@"
}
