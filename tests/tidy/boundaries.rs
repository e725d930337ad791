//! Checks that only certain crates and files use clocks, sockets, random numbers and certain libraries. So a library can be
//! replaced by changing few files, and the simulation tests can replace clocks, network and random numbers.
//!
//! Also checks that no file contains a path that exists only on a developer's machine, such as a home directory.

use super::{Text, assert_none, has_word, sources, texts};

/// Names that only some files may use.
struct Rule {
    words: &'static [&'static str],
    /// Only lines that also contain this text are checked. An empty text selects all lines.
    context: &'static str,
    /// The files whose path starts with one of these may use the words.
    allowed_paths: &'static [&'static str],
}

/// The storage engines may read the clock, because they time real disk operations, even in a simulation. Fence statistics may
/// read the clock, because no decision depends on them.
const RULES: [Rule; 6] = [
    Rule { words: &["openraft"], context: "", allowed_paths: &["crates/raft/"] },
    Rule {
        words: &["sled"],
        context: "sled::",
        allowed_paths: &["crates/raft/", "crates/fence/src/adapters/sled"],
    },
    Rule { words: &["bincode"], context: "", allowed_paths: &["crates/raft/src/codec"] },
    Rule {
        words: &["Instant", "SystemTime"],
        context: "std::time::",
        allowed_paths: &[
            "crates/host/",
            "crates/testkit/",
            "crates/cli/",
            "crates/fence/src/stats/",
            "crates/raft/src/engine/sled/",
            "crates/raft/src/engine/segments/",
        ],
    },
    Rule {
        words: &["rand", "getrandom"],
        context: "::",
        allowed_paths: &["crates/host/", "crates/testkit/", "crates/raft/"],
    },
    Rule {
        words: &["TcpListener", "TcpStream", "UdpSocket", "UnixListener", "UnixStream", "ToSocketAddrs"],
        context: "",
        allowed_paths: &["crates/host/", "crates/testkit/", "crates/cli/"],
    },
];

/// Returns the numbered lines of a file without comments, up to its tests.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().take_while(|line| line.trim() != "#[cfg(test)]").enumerate();
    lines.map(|(at, line)| (at + 1, line.split("//").next().unwrap_or(line)))
}

fn is_test(path: &str) -> bool {
    path.ends_with("/tests.rs") || path.contains("/tests/")
}

fn check_boundaries(files: &[Text]) -> Vec<String> {
    let mut problems = Vec::new();
    for file in files.iter().filter(|file| !is_test(&file.path)) {
        for rule in
            RULES.iter().filter(|rule| !rule.allowed_paths.iter().any(|path| file.path.starts_with(path)))
        {
            for (at, line) in code_lines(&file.text) {
                for word in
                    rule.words.iter().filter(|word| line.contains(rule.context) && has_word(line, word))
                {
                    problems.push(format!(
                        "{}:{at}: `{word}` may only be used in {}",
                        file.path,
                        rule.allowed_paths.join(", ")
                    ));
                }
            }
        }
    }
    problems
}

/// Returns the first folder of an absolute path in `line` that is specific to a developer's machine. A match in the middle of a
/// path or a URL doesn't count.
fn machine_path(line: &str) -> Option<&'static str> {
    const FOLDERS: [&str; 4] = ["/home/", "/root/", "/Users/", "/work/"];
    FOLDERS.into_iter().find(|folder| {
        line.match_indices(folder)
            .any(|(at, _)| !line[..at].ends_with(|c: char| c.is_alphanumeric() || ".-_".contains(c)))
    })
}

fn check_machine_paths(files: &[Text]) -> Vec<String> {
    let lines = files
        .iter()
        .flat_map(|file| file.text.lines().enumerate().map(move |(at, line)| (file, at + 1, line)));
    let found = lines.filter_map(|(file, at, line)| Some((file, at, machine_path(line)?)));
    found
        .map(|(file, at, folder)| format!("{}:{at}: `{folder}` exists on one machine only", file.path))
        .collect()
}

#[test]
fn clocks_sockets_and_libraries_are_used_in_one_place() {
    assert_none(&check_boundaries(&sources()));
}

#[test]
fn no_file_names_a_path_of_one_machine() {
    let files: Vec<Text> =
        texts("").into_iter().filter(|file| !file.path.starts_with("tests/tidy/")).collect();
    assert_none(&check_machine_paths(&files));
}

#[test]
fn a_name_in_the_wrong_file_is_found() {
    let check =
        |path: &str, text: &str| check_boundaries(&[Text { path: path.into(), text: text.into() }]).len();
    assert_eq!(check("crates/server/src/node.rs", "use openraft::Raft;"), 1);
    assert_eq!(check("crates/server/src/node.rs", "let db = sled::open(path);"), 1);
    assert_eq!(check("crates/raft/src/state_machine.rs", "bincode::serialize(&entry)"), 1);
    assert_eq!(check("crates/server/src/node.rs", "use std::time::{Duration, Instant};"), 1);
    assert_eq!(check("crates/client/src/session.rs", "let jitter = rand::random();"), 1);
    assert_eq!(check("crates/client/src/session.rs", "TcpStream::connect(address)"), 1);
    assert_eq!(check("crates/raft/src/codec.rs", "bincode::serialize(&entry)"), 0);
    assert_eq!(check("crates/server/src/node.rs", "use std::time::Duration; // not Instant"), 0);
    assert_eq!(
        check("crates/server/src/node.rs", "fn a() {}\n#[cfg(test)]\nmod tests { use openraft::Raft; }"),
        0
    );
}

#[test]
fn a_path_of_one_machine_is_found() {
    let check = |text: &str| check_machine_paths(&[Text { path: "a.toml".into(), text: text.into() }]).len();
    assert_eq!(check("path = \"/work/main\""), 1);
    assert_eq!(check("let home = \"/home/me/palisade\";"), 1);
    assert_eq!(check("https://example.org/work/palisade"), 0);
}
