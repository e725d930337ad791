//! Tests the example scripts, which hold a lock with three HTTP calls.

use crate::terminal::Terminal;
use crate::{DEFAULT_SETUP, page};

/// The commands and their expected output, written like an example in the docs.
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

#[test]
fn scripts_run_a_command_under_a_lock() {
    let mut terminal = Terminal::open(DEFAULT_SETUP).unwrap_or_else(|problem| panic!("{problem}"));
    for step in page::steps(PAGE).unwrap() {
        terminal.run(&step).unwrap_or_else(|problem| panic!("{problem}"));
    }
}
