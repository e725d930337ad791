//! Shows what the clients have noticed during a test run, such as a write that production would refuse.
//!
//! Test runners hide the output of tests that pass. So the clients append their lines to a file, which is printed at the end.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub(super) const VARIABLE: &str = "PALISADE_TEST_NOTES";
/// Each process of a test run repeats the lines of the others, so the file can be much longer than what is printed.
const BYTES_MAX: u64 = 16 << 20;
/// Each key has its own line, and more of them would hide the result of the tests. The lines about tables are all printed.
const SKIPS_MAX: usize = 50;

pub(super) struct Notes {
    pub(super) path: PathBuf,
}

impl Notes {
    pub(super) fn create_in(folder: &Path) -> io::Result<Self> {
        let path = folder.join("notes");
        File::create(&path)?;
        Ok(Self { path })
    }

    pub(super) fn print(&self) {
        let mut bytes = Vec::new();
        if let Err(error) =
            File::open(&self.path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes))
        {
            say!("palisade: could not read which writes this test run made without a token: {error}");
        }
        let text = String::from_utf8_lossy(&bytes);
        let (skips, others): (BTreeSet<&str>, BTreeSet<&str>) =
            text.lines().partition(|line| line.contains(" was skipped, "));
        for line in others.iter().chain(skips.iter().take(SKIPS_MAX)) {
            say!("{}", line.replace(char::is_control, " "));
        }
        if skips.len() > SKIPS_MAX {
            say!("palisade: this test run has {} more lines about skipped jobs", skips.len() - SKIPS_MAX);
        }
    }
}
