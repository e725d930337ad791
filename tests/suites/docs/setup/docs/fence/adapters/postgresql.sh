start_dev_cluster
remove_programs_from_path

# PostgreSQL refuses to run as root, so it gets a user namespace in which it is another user.
as_postgres() {
    unshare --map-user=1000 --map-group=1000 "$(pg_bin)/$1" "${@:2}"
}
pg_bin() {
    printf '%s\n' /usr/lib/postgresql/*/bin | sort --version-sort | tail -n 1
}
use_private_folder /run
mkdir /run/postgresql
as_postgres initdb -U postgres -A trust --no-sync -D postgres
as_postgres postgres -D postgres -k /run/postgresql &> postgres.log &
export PGPORT=5432
wait_until pg_isready
