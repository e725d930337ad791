//! Checks the history that a run of this suite has left in a folder: `check-history FOLDER [--untraced]`.
//!
//! With `--untraced`, the nodes have written no trace of their entries, so it compares only the calls with each other.

use std::path::PathBuf;
use std::process::ExitCode;

use palisade_testkit::history::History;

fn main() -> ExitCode {
    let Some(folder) = std::env::args_os().nth(1).map(PathBuf::from) else {
        eprintln!("usage: check-history FOLDER [--untraced]");
        return ExitCode::from(2);
    };
    let is_traced = std::env::args_os().nth(2).is_none_or(|option| option != "--untraced");
    let read = if is_traced { History::read } else { History::read_calls };
    let history = match read(&folder) {
        Ok(history) => history,
        Err(why) => {
            eprintln!("could not read the history in {}: {why}", folder.display());
            return ExitCode::from(2);
        }
    };
    let mut violations = history.check_calls();
    if is_traced {
        violations.extend(history.check().violations);
    }
    println!(
        "{} entries, {} calls, {} violations",
        history.entries(),
        history.calls().len(),
        violations.len()
    );
    violations.iter().for_each(|violation| println!("{violation}"));
    ExitCode::from(u8::from(!violations.is_empty()))
}
