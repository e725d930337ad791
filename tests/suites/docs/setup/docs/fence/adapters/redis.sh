# Starts Redis for the test that runs the commands of docs/fence/adapters/redis.md.
redis-server --save '' --appendonly yes &> redis.log &
wait_until redis-cli ping
# Without -e, redis-cli exits with 0 even if Redis returns an error.
redis-cli() {
    command redis-cli -e "$@"
}
