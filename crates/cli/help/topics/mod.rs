//! Help pages about topics instead of commands, such as `palisade help fencing`.
//!
//! The pages are wrapped at 80 columns, so their commands have `term_width = 0`, with which clap doesn't wrap them again.

pub(crate) mod client_errors;

use std::io::Write;

use crate::exit::Exit;
use crate::exit::failure::Failure;

pub(crate) const FENCING: &str = include_str!("fencing.txt");
pub(crate) const EXIT_CODES: &str = include_str!("exit-codes.txt");
pub(crate) const ENVIRONMENT: &str = include_str!("environment.txt");
/// This is the manual's page itself, so that the two can't disagree. `.dockerignore` must let it into the image's build.
pub(crate) const LOST_QUORUM: &str = include_str!("../../../../docs/operate/lost-quorum.md");

/// Prints a page for a command such as `palisade fencing`. Clap itself prints it for `palisade help fencing`.
pub(crate) fn show(page: &str) -> Result<Exit, Failure> {
    std::io::stdout().lock().write_all(page.as_bytes())?;
    Ok(Exit::OK)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit;

    #[test]
    fn the_page_explains_all_exit_codes() {
        let codes = (0..=255).filter_map(|code| Some((code, exit::meaning(code)?)));
        for (code, meaning) in codes {
            let line = EXIT_CODES.lines().find(|line| line.trim_start().starts_with(&format!("{code} ")));
            assert!(line.is_some_and(|line| line.contains(meaning)), "{code} {meaning}");
        }
    }
}
