//! Checks the history that a run of this suite has left in a folder: `check-history FOLDER`.

use std::path::PathBuf;
use std::process::ExitCode;

use palisade_testkit::history::History;

fn main() -> ExitCode {
    let Some(folder) = std::env::args_os().nth(1).map(PathBuf::from) else {
        eprintln!("usage: check-history FOLDER");
        return ExitCode::from(2);
    };
    let history = match History::read(&folder) {
        Ok(history) => history,
        Err(why) => {
            eprintln!("could not read the history in {}: {why}", folder.display());
            return ExitCode::from(2);
        }
    };
    let violations = history.check().violations;
    println!(
        "{} entries, {} calls, {} violations",
        history.entries(),
        history.calls().len(),
        violations.len()
    );
    violations.iter().for_each(|violation| println!("{violation}"));
    ExitCode::from(u8::from(!violations.is_empty()))
}
