# Setup for testing the commands in docs/reference/console.md. The functions run the browsers without a window, and check that they load the
# console's script. That happens only if they trust the node's certificate.
start_dev_cluster

firefox() {
    HOME=$PWD MOZ_LOG=nsHttp:3 MOZ_LOG_FILE=$PWD/firefox command firefox --headless "$@" &> /dev/null &
    wait_until grep 'GET /ui/.*\.js' firefox.moz_log
    kill $!
}

chromium() {
    command chromium --headless --no-sandbox --dump-dom "$@" 2> /dev/null | grep '<title>.*Palisade' > /dev/null
}
