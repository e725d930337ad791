//! Notices a command among the names of locks. All words before `--` are locks, so `palisade lock migrate kubectl exec db-0 -- CMD`
//! would take four locks, and run CMD on this machine.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;

use anyhow::bail;

/// Programs that run a command after a `--` of their own, with the words that make them do so.
const LAUNCHERS: [(&str, &[&str]); 16] = [
    ("aws-vault", &["exec"]),
    ("bundle", &["exec"]),
    ("cargo", &["run"]),
    ("docker", &["run", "exec", "compose run", "compose exec", "container run", "container exec"]),
    ("docker-compose", &["run", "exec"]),
    ("doppler", &["run"]),
    ("gcloud", &["compute ssh"]),
    ("incus", &["exec"]),
    ("kubectl", &["exec", "run", "debug"]),
    ("lxc", &["exec"]),
    ("nerdctl", &["run", "exec"]),
    ("npm", &["run", "exec"]),
    ("oc", &["exec", "run", "debug"]),
    ("podman", &["run", "exec"]),
    ("poetry", &["run"]),
    ("uv", &["run"]),
];
/// Hardly anybody gives a lock one of these names.
const WRAPPERS: [&str; 17] = [
    "bash",
    "chroot",
    "doas",
    "flock",
    "ionice",
    "nice",
    "nohup",
    "npx",
    "nsenter",
    "python3",
    "runuser",
    "setsid",
    "sh",
    "ssh",
    "sudo",
    "systemd-run",
    "xargs",
];
/// These can be locks too, so they count only before another word.
const PROGRAMS: [&str; 10] =
    ["env", "git", "heroku", "mise", "op", "pnpm", "su", "timeout", "vagrant", "yarn"];
const RULE: &str = "all words before the first -- are locks and options of palisade";

/// Refuses a launcher in its own form, and warns about other words that look like a command. The first name is always a lock.
pub(crate) fn check(names: &[String], command: &[OsString]) -> anyhow::Result<()> {
    for name in names.iter().filter(|name| is_pasted_option(name)) {
        say!(
            "palisade: warning: {name:?} is used as a lock name, because it has a typographic dash or space; if you meant an option, retype it with plain hyphens"
        );
    }
    let Some(at) = (1..names.len()).find(|at| is_command(&names[*at..])) else { return Ok(()) };
    if command.is_empty() {
        return Ok(());
    }
    let (locks, suspects) = (shell_words::join(&names[..at]), shell_words::join(&names[at..]));
    let last = command[0].to_string_lossy();
    if let Some(launcher) = (at..names.len()).find(|at| is_launcher(&names[*at..])) {
        let mut reordered = names.to_vec();
        reordered[launcher..].rotate_left(1);
        bail!(
            "{RULE}, so `{last}` would run without `{suspects}`\n  \
             for one command, write:  palisade lock {locks} -- {suspects} -- {last} …\n  \
             for {} locks, reorder them:  palisade lock {} -- {last} …",
            names.len(),
            shell_words::join(reordered)
        );
    }
    say!(
        "palisade: warning: {RULE}, including `{suspects}`; if that is a command, write: palisade lock {locks} -- {suspects} -- {last} …"
    );
    Ok(())
}

/// Returns the end of an error about too many locks.
pub(crate) fn advice(names: &[String]) -> String {
    if names.len() > 1 { format!("; {RULE}: {}", shell_words::join(names)) } else { String::new() }
}

/// Returns a hint for a command line that could not be parsed, if options of a command may be the cause.
pub(crate) fn hint(words: &[OsString]) -> Option<String> {
    let own = &words[..words.iter().position(|word| word == "--")?];
    let texts = own.iter().map(|word| word.to_string_lossy().into_owned());
    let after_first_name: Vec<String> = texts.skip_while(|word| word != "lock").skip(2).collect();
    let at = (0..after_first_name.len()).find(|at| is_command(&after_first_name[*at..]))?;
    Some(format!("{RULE}; if `{}` begins the command, write -- before it", after_first_name[at]))
}

/// Word processors and wikis turn `--` into a long dash, and a space into one at which the shell doesn't split words.
fn is_pasted_option(name: &str) -> bool {
    let is_dash = |letter| {
        matches!(letter, '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{fe58}' | '\u{fe63}' | '\u{ff0d}')
    };
    let is_space = |letter: char| {
        !letter.is_ascii() && (letter.is_whitespace() || matches!(letter, '\u{200b}' | '\u{feff}'))
    };
    name.starts_with(is_dash)
        || name.split(is_space).skip(1).any(|word| word.starts_with(is_dash) || word.starts_with('-'))
}

fn program(word: &str) -> &str {
    let is_path = word.starts_with(['/', '.']);
    word.rsplit_once('/').filter(|_| is_path).map_or(word, |(_, name)| name)
}

fn is_launcher(words: &[String]) -> bool {
    let Some((name, forms)) = LAUNCHERS.iter().find(|(name, _)| *name == program(&words[0])) else {
        return false;
    };
    // In `kubectl -n prod exec`, palisade takes -n for its own option, and the namespace stays.
    let starts = if matches!(*name, "kubectl" | "oc") { 1..=2 } else { 1..=1 };
    let has_form = |start: usize, form: &str| {
        form.split(' ').enumerate().all(|(at, word)| words.get(start + at).is_some_and(|own| own == word))
    };
    starts.into_iter().any(|start| forms.iter().any(|form| has_form(start, form)))
}

fn is_command(words: &[String]) -> bool {
    let (word, name) = (&words[0], program(&words[0]));
    let is_known = PROGRAMS.contains(&name) || LAUNCHERS.iter().any(|(launcher, _)| *launcher == name);
    let is_script =
        word.starts_with("./") || word.starts_with("../") || word.ends_with(".sh") || word.ends_with(".py");
    WRAPPERS.contains(&name) || (is_known && words.len() > 1) || is_script || is_program_file(word)
}

/// Users of `flock` name their locks like files, but not like programs.
fn is_program_file(word: &str) -> bool {
    word.contains('/')
        && std::fs::metadata(word).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}
