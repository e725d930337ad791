#!/usr/bin/env bash
# Makes postgres.sql and the clients' copies from the files in crates/fence/postgres. With --check, it only compares them.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
SOURCE=crates/fence/postgres

assemble() {
    local line
    while IFS= read -r line; do
        if [[ $line == '-- include '* ]]; then
            # The file must fit into one argument of a command. So it has tabs, and of the comments only the headings.
            # It also has the abbreviation that install.sql expands, except where installers look for the names of the functions.
            sed -e '/^-- ## /!{/^ *--\( \|$\)/d}' -e '/REPLACE FUNCTION @home@/!s/@home@\.palisade_/@_/g' \
                "$SOURCE/${line#-- include }" | unexpand --first-only --tabs=4
            echo
        else
            printf '%s\n' "$line"
        fi
    done < "$SOURCE/install.sql"
}

for folder in crates/fence/src/adapters clients/go/sql clients/node/sql clients/python/palisade_locks/fence; do
    if [[ ${1:-} != --check ]]; then
        assemble > "$folder/postgres.sql"
    elif ! assemble | cmp -s - "$folder/postgres.sql"; then
        echo "$folder/postgres.sql differs from its source; edit $SOURCE, and run scripts/postgres-sql.sh" >&2
        exit 1
    fi
done
