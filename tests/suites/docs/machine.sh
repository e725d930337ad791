# Prepares the isolated environment in which a test runs the commands of one documentation page. It also defines the functions
# that the scripts in setup/ use.
#
# terminal.rs reads this file into a shell that has its own namespaces. REPOSITORY is the checkout, and PROGRAMS is the folder
# with the built `palisade`.

# bin/ has a `cargo` that uses the built programs instead of compiling them.
path_without_programs=$REPOSITORY/tests/suites/docs/bin:$PATH:/usr/sbin
export PATH=$PROGRAMS:$PROGRAMS/examples:$path_without_programs
export XDG_CONFIG_HOME=$PWD/.config
# A reader has a terminal, but this shell has a pipe.
export PALISADE_ANNOUNCE=1
unset PALISADE_CONTEXT PALISADE_ENDPOINTS
ip link set lo up
hostname host-1

# Repeats a command until it succeeds. terminal.rs limits the time.
wait_until() {
    until "$@" &> /dev/null; do sleep 0.1; done
}

# Starts `palisade dev`, which selects its own context. A page without a script in setup/ gets only this.
start_dev_cluster() {
    "$(type -P palisade)" dev "$@" &> dev.log &
    dev_cluster=$!
    # Otherwise, a `wait` on the page would also wait for the cluster.
    disown
    wait_until grep 'wrote the context' dev.log
    command palisade status --wait-ready --timeout 60s > /dev/null
}

# Starts PostgreSQL on its usual socket. It refuses to run as root, so it gets a user namespace in which it is another user.
start_postgres() {
    local programs as_other=(unshare --map-user=1000 --map-group=1000)
    programs=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort --version-sort | tail -n 1)
    use_private_folder /run
    mkdir /run/postgresql
    "${as_other[@]}" "$programs/initdb" -U postgres -A trust --no-sync -D postgres
    "${as_other[@]}" "$programs/postgres" -D postgres -k /run/postgresql &> postgres.log &
    export PGPORT=5432
    wait_until pg_isready
}

# Sends SIGTERM to a process, and waits until it has ended.
stop_process() {
    kill "$1"
    wait_until test ! -e "/proc/$1"
}

stop_dev_cluster() {
    stop_process "$dev_cluster"
    rm dev.log
}

# Starts the example service at 127.0.0.1:8080. It accepts orders only from the newest holder of the lock in the first argument.
start_example_service() {
    fenced_service --listen 127.0.0.1:8080 --lock "$1" --data orders.txt &> service.log &
    disown
    wait_until grep 'listening on' service.log
}

# Creates an executable shell script. The first argument is its name, and the second one its text.
write_script() {
    printf '#!/bin/sh\nset -e\n%s\n' "$2" > "$1"
    chmod +x "$1"
}

# Creates the job that the pages use for drills. It writes to the example service. In the first of a drill's two runs,
# it freezes between its claim and its write.
write_drill_job() {
    write_script my-job.sh '
        post() { curl -sS -f -H "Palisade-Sequencer: $PALISADE_SEQUENCER" -d "an order" "http://127.0.0.1:8080$1"; }
        post /claim
        [ "$PALISADE_DRILL" != first ] || kill -STOP 0
        post /orders'
}

# Replaces a folder of the system by the folder with the same path below ./system, so that a page can write to it.
use_private_folder() {
    mkdir -p "system$1"
    mount --bind "system$1" "$1"
}

# Takes the programs out of PATH, for a page that builds them and sets PATH itself.
remove_programs_from_path() {
    PATH=$path_without_programs
}

# Adds the addresses of the three machines that the pages use, and lets nodes write to /var/lib.
add_three_machines() {
    for number in 1 2 3; do ip address add "10.0.0.$number/32" dev lo; done
    use_private_folder /var/lib
}

# Runs the `palisade serve` command that a page shows for n1 once for each of its members, in the background.
serve_on_each_machine() {
    local number word words
    for number in $(grep -oP 'n\K\d(?==)' <<< "$*"); do
        words=()
        for word in "$@"; do
            case ${words[*]: -1} in
                --name) word=n$number ;;
                --listen | --peer-listen) word=${word/.1:/.$number:} ;;
                --data-dir) word+=-n$number ;;
            esac
            words+=("$word")
        done
        command palisade "${words[@]}" &> "n$number.log" &
        wait_until grep 'started the node' "n$number.log"
    done
}

# Lets a page continue after `palisade dev` and `palisade serve`, which a reader would leave running in other terminals.
run_servers_in_background() {
    palisade() {
        # A command that ends with `&` runs in a subshell, and needs no help.
        if [[ $BASHPID == "$$" && $1 == dev ]]; then
            start_dev_cluster "${@:2}"
        elif [[ $BASHPID == "$$" && $1 == serve ]]; then
            serve_on_each_machine "$@"
        else
            command palisade "$@"
        fi
    }
}
