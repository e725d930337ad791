redis-server --save '' &> redis.log &
wait_until redis-cli ping
# Without this option, an error of Redis would count as a success.
redis-cli() {
    command redis-cli -e "$@"
}
