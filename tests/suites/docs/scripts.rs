//! Tests commands that need a machine of their own, but are on no page.

use crate::terminal::Terminal;
use crate::{DEFAULT_SETUP, page};

/// The example scripts hold a lock with three HTTP calls. These are commands and their output, written like those of a page.
///
/// The first command creates `short.py`, a copy of `lock.py` with a lease of 6 s. So a job of 9 s needs renewals. One job sends SIGTERM to its script, which must keep the lock
/// until the job has ended. In the last
/// command, an admin breaks the lock while the job runs. The next renewal notices it.
const PAGE: &str = r#"
```console
$ sed 's/TTL_MS = 30_000/TTL_MS = 6_000/' examples/lock.py > short.py; grep -c 'TTL_MS = 6_000' short.py
1
$ first=$(bash examples/lock.sh sh -c 'echo $TOKEN'); echo "exit code $?"
exit code 0
$ second=$(python3 short.py sh -c 'sleep 9; echo $TOKEN'); echo "exit code $?"
exit code 0
$ test "$second" -gt "$first" && echo the token has risen
the token has risen
$ bash examples/lock.sh sh -c 'exit 7'; echo "exit code $?"
exit code 7
$ (SCRIPT=$BASHPID exec bash examples/lock.sh sh -c 'kill $SCRIPT; sleep 2; palisade who nightly > /dev/null && echo still held')
still held
$ python3 short.py sh -c 'exit 7'; echo "exit code $?"
exit code 7
$ python3 short.py sh -c 'palisade admin break nightly --yes --lock-delay 0s > /dev/null; sleep 60'; echo "exit code $?"
…
…the lock was lost…
exit code 1
$ python3 short.py sh -c 'sleep 1; kill $PPID; sleep 60; echo still running' | cat; echo "exit code ${PIPESTATUS[0]}"
exit code 143
```
"#;

/// Without `--mount-proc`, `/proc` has the process IDs of another namespace.
const FOREIGN_PROC: &str = r#"
```sh
unshare --pid --fork palisade drill nightly --when ready -- \
    bash -c '[ $PALISADE_DRILL = second ] && exec touch ran; echo ready; until [ -e ran ]; do sleep 0.1; done; exit 4'
```
"#;

fn run(page: &str) {
    let mut terminal = Terminal::open(DEFAULT_SETUP).unwrap_or_else(|problem| panic!("{problem}"));
    for step in page::steps(page).unwrap() {
        terminal.run(&step).unwrap_or_else(|problem| panic!("{problem}"));
    }
}

#[test]
fn scripts_run_a_command_under_a_lock() {
    run(PAGE);
}

#[test]
fn drill_freezes_its_command_with_a_foreign_proc() {
    run(FOREIGN_PROC);
}
