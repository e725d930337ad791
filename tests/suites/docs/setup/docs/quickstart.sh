# shellcheck shell=bash
# Prepares the test of docs/quickstart.md, whose first command is `palisade dev`. All later commands must be the binary itself,
# because the page kills them by their process IDs.
palisade() {
    unset -f palisade
    start_dev_cluster "${@:2}"
}
