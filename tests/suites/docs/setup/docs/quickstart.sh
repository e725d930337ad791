# shellcheck shell=bash
# Prepares the test of docs/quickstart.md, whose first command is `palisade dev`.
palisade() {
    # The page kills its background commands by their process IDs, so each must be the binary itself.
    [[ $BASHPID == "$$" ]] || exec "$(type -P palisade)" "$@"
    case $1 in
        dev) start_dev_cluster "${@:2}" ;;
        # Unlike a reader, the test could reach the next commands before Bob's job has saved its sequencer.
        watch) command palisade "$@" && wait_until test -s bob.jwt ;;
        *) command palisade "$@" ;;
    esac
}
