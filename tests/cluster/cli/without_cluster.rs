//! Tests commands that need no cluster: help topics, man pages, completions, `config` and `explain`.

use std::process::Output;

use serde_json::Value;

use super::palisade;

/// Runs `palisade`, which must succeed.
fn run(arguments: &[&str]) -> Output {
    let output = palisade().args(arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

fn text(arguments: &[&str]) -> String {
    String::from_utf8(run(arguments).stdout).unwrap()
}

fn json(arguments: &[&str]) -> Value {
    serde_json::from_slice(&run(arguments).stdout).unwrap()
}

#[test]
fn topics_have_help_pages() {
    let page = text(&["help", "fencing"]);
    assert!(page.starts_with("Fencing: why a lock alone is not enough"), "{page}");
    assert!(!page.contains("Usage:"), "{page}");
    assert_eq!(page, text(&["fencing"]));
    assert!(text(&["help", "exit-codes"]).contains("123  the lock was lost"));
    assert!(text(&["help", "environment"]).contains("PALISADE_ENDPOINTS"));
    let help = text(&["--help"]);
    assert!(help.contains("palisade help fencing") && !help.contains("  fencing "), "{help}");
}

#[test]
fn man_pages_and_completions_cover_all_commands() {
    let folder = tempfile::tempdir().unwrap();
    run(&["man", "--dir", folder.path().to_str().unwrap()]);
    let lock = std::fs::read_to_string(folder.path().join("palisade-lock.1")).unwrap();
    assert!(lock.contains(".TH palisade-lock 1"), "{lock}");
    assert!(folder.path().join("palisade-config-show.1").exists());
    assert!(text(&["man"]).contains(".TH palisade 1"));
    for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        assert!(text(&["completions", shell]).contains("wait-ready"), "{shell}");
    }
}

#[test]
fn config_shows_the_origin_of_each_option() {
    let serve = ["serve", "--name", "n1", "--members", "n1=127.0.0.1:7171"];
    let arguments = [&["-o", "json", "config", "show", "--origin", "--"], &serve[..]].concat();
    let output = palisade().env("PALISADE_STREAMS_MAX", "7").args(&arguments).output().unwrap();
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    let setting = |name: &str| {
        let settings = document["settings"].as_array().unwrap();
        let setting = settings.iter().find(|setting| setting["name"] == name).unwrap();
        (setting["values"][0].as_str().map(str::to_owned), setting["origin"].as_str().unwrap())
    };
    assert_eq!(setting("--name"), (Some("n1".to_owned()), "flag"));
    assert_eq!(setting("--streams-max"), (Some("7".to_owned()), "environment"));
    assert_eq!(setting("--listen"), (Some("127.0.0.1:7170".to_owned()), "default"));
    assert_eq!(setting("--data-dir"), (None, "not set"), "`config show` accepts a missing required option");
    assert_eq!(setting("--timeout"), (Some("10s".to_owned()), "default"));

    // Without another command, it shows its own options.
    let own = json(&["-o", "json", "--timeout", "3s", "config", "show"]);
    let timeout = own["settings"].as_array().unwrap().iter().find(|setting| setting["name"] == "--timeout");
    assert_eq!(timeout.unwrap()["origin"], "flag");
}

#[test]
fn errors_and_exit_codes_are_explained() {
    assert!(text(&["explain", "not_held"]).contains("Stop the work that needs the lock."));
    assert!(text(&["explain", "session_ended"]).contains("which is in `ended`"));
    for name in ["UNAVAILABLE", "TLS_FAILED", "BAD_CONTEXT", "LOCK_LOST", "NOT_RENEWED", "UNLOCKED", "FORKED"]
    {
        assert!(text(&["explain", &name.to_lowercase()]).contains("What to do: "), "{name}");
        assert_eq!(json(&["-o", "json", "explain", name])["client_errors"][0]["name"], name);
    }
    let lost = json(&["-o", "json", "explain", "123"]);
    assert_eq!(
        lost["exit"]["meaning"],
        "the lock was lost while the command ran, so the command was stopped"
    );
    assert!(text(&["explain", "6"]).contains("LOCK_HELD"));
    assert!(text(&["explain"]).lines().count() > 20);
    // The exit code 5 means that something was not found.
    assert_eq!(palisade().args(["explain", "NO_SUCH_NAME"]).output().unwrap().status.code(), Some(5));
    assert_eq!(palisade().args(["explain", "42"]).output().unwrap().status.code(), Some(5));
}
