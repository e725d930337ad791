//! Tests the exit codes of usage errors and of an unreachable cluster, and the structure of the help.

use super::palisade;

#[test]
fn usage_errors_of_lock_and_elect_return_125() {
    let code = |arguments: &[&str]| palisade().args(arguments).output().unwrap().status.code();
    // `lock` and `elect` return the exit code of the command that they run. So their own errors need a separate code.
    assert_eq!(code(&["lock", "nightly", "--no-such-flag", "--", "true"]), Some(125));
    assert_eq!(code(&["lock"]), Some(125));
    assert_eq!(code(&["elect", "nightly"]), Some(125));
    assert_eq!(code(&["who"]), Some(2));
    assert_eq!(code(&["who", "lock", "--no-such-flag"]), Some(2));
    assert_eq!(code(&["who", "--help"]), Some(0));
}

#[test]
fn without_a_cluster_queries_return_3_and_lock_125() {
    // Nothing listens on port 1.
    let run = |arguments: &[&str]| {
        palisade()
            .args(["--endpoints", "127.0.0.1:1", "--timeout", "300ms"])
            .args(arguments)
            .output()
            .unwrap()
    };
    for query in [&["status"][..], &["who", "nightly"], &["locks"], &["check", "a.b.c"]] {
        let output = run(query);
        assert_eq!(output.status.code(), Some(3), "{query:?}: {}", String::from_utf8_lossy(&output.stderr));
        assert!(output.stdout.is_empty(), "{query:?}");
    }
    assert_eq!(run(&["lock", "nightly", "--", "true"]).status.code(), Some(125));
}

#[test]
fn help_groups_the_commands_and_hides_rare_options() {
    let help =
        |arguments: &[&str]| String::from_utf8(palisade().args(arguments).output().unwrap().stdout).unwrap();
    let program = help(&["--help"]);
    let position = |text: &str| program.find(text).unwrap_or_else(|| panic!("no {text:?} in {program}"));
    let order = [
        "\nUse locks:\n",
        "\n  lock ",
        "\nInspect locks:\n",
        "\n  who ",
        "\nGlobal options:\n",
        "--endpoints",
    ];
    assert!(order.map(position).is_sorted(), "{program}");
    let (short, long) = (help(&["lock", "-h"]), help(&["lock", "--help"]));
    for (option, is_common) in
        [("--wait", true), ("--nonblock", true), ("--lock-delay", true), ("--kill-after", false)]
    {
        assert_eq!(
            short.contains(&format!("{option} ")) || short.contains(&format!("{option}\n")),
            is_common,
            "{short}"
        );
        assert!(long.contains(option), "{long}");
    }
}
