# shellcheck shell=bash
# The scripts in this folder share these settings.

# These programs run for seconds, so the optimizing compiler and parallel garbage collection would only cost CPU time.
jvm_options=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData)

compile() {
    # Debian's jar files refer to optional jars that may be missing, so warnings about the class path and their classes are off.
    javac "${jvm_options[@]/#/-J}" --release 17 -encoding UTF-8 -g -proc:none -Xlint:all,-path,-classfile -Werror "$@"
}

run_java() {
    java "${jvm_options[@]}" "$@"
}

# Copies the SQL of the fences into a folder of classes.
copy_sql() {
    cp "$(dirname "${BASH_SOURCE[0]}")"/../../crates/fence/src/adapters/{postgres,mysql,sqlite,sqlite_upgrade}.sql "$1/palisade"
}
