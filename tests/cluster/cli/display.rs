//! Tests how commands look on a terminal: the keys of `top`, the width of tables, and the state of the terminal afterwards.
#![cfg(target_os = "linux")] // Needs `Terminal`.

use std::time::Duration;

use palisade_testkit::live::{Live, hold};

use super::terminal::{COLUMNS, Terminal};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn top_filters_by_prefix_and_restores_the_terminal() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let _guards = (hold(&session, "jobs").await, hold(&session, "orders").await);
    // Enter ends the input of the prefix, and q ends `top`. Ctrl-C ends it immediately. `stty -g` prints
    // the settings that `top` must restore.
    for quit_keys in ["\rq", "\x03"] {
        let terminal = Terminal::script(&live, "stty -g; $palisade top; echo code=$?; stty -g");
        terminal.page(|page| page.contains("jobs ") && page.contains("orders ")).await;
        terminal.type_text("/or");
        terminal.page(|page| page.contains("Prefix: or_") && !page.contains("jobs ")).await;
        terminal.type_text(quit_keys);
        let shown = terminal.output().await;
        // These codes switch to the alternate screen and back.
        assert!(shown.contains("\x1b[?1049h") && shown.contains("\x1b[?1049l"), "{shown:?}");
        let after = shown.rsplit("code=0").next().unwrap().trim();
        assert!(
            after.contains(':') && shown.starts_with(after),
            "the terminal settings have changed: {shown:?}"
        );
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn arrow_keys_scroll_the_locks_of_top() {
    const DOWN: &str = "\x1b[B";
    const UP: &str = "\x1b[A";
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let _guards = (hold(&session, "jobs").await, hold(&session, "orders").await);
    // The page has room for only one of the two locks.
    let terminal = Terminal::palisade(&live, &["top", "--limit", "1"]);
    for (key, shown, hidden) in
        [("", "jobs ", "orders "), (DOWN, "orders ", "jobs "), (UP, "jobs ", "orders ")]
    {
        terminal.type_text(key);
        terminal.page(|page| page.contains(shown) && !page.contains(hidden)).await;
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_fit_the_terminal_and_are_complete_in_a_pipe() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let name = format!("orders/{}/shard-7", "europe/".repeat(8));
    let _guard = hold(&session, &name).await;
    for command in ["status", "doctor", "locks", "sessions", "top --once", "explain", "explain 3"] {
        let shown = Terminal::script(&live, &format!("$palisade --color never {command}")).output().await;
        assert!(shown.lines().count() > 1, "{command}: {shown}");
        for line in shown.lines() {
            assert!(line.trim_end().chars().count() <= usize::from(COLUMNS), "{command}: {line:?}");
        }
    }
    let shown = Terminal::script(&live, "$palisade locks").output().await;
    assert!(shown.contains("orders/") && shown.contains('…') && !shown.contains(&name), "{shown}");
    let shown = Terminal::script(&live, "$palisade locks | cat").output().await;
    assert!(shown.contains(&name) && shown.contains("QUEUE"), "{shown}");
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn narrow_terminals_break_no_word_and_name_the_hidden_columns() {
    let live = Live::start(1).await;
    let script = "$palisade -q lock orders/shard-7 --once monday -- sh -c \"$palisade who orders/shard-7; $palisade check\"; \
                  $palisade watch orders/shard-7 --from 0 --count 2; $palisade history orders/shard-7";
    let shown = Terminal::script(&live, &format!("export NO_COLOR=1; {script}")).output().await;
    assert!(
        shown.contains("held by") && shown.contains("CURRENT") && shown.contains("(too narrow for TOKEN"),
        "{shown}"
    );
    assert!(shown.lines().all(|line| line.trim_end().chars().count() <= usize::from(COLUMNS)), "{shown}");
}
