//! Imitates a bank. It can't compare tokens, but it makes only one transfer for each idempotency key.

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::path::PathBuf;

/// A file with one line per transfer: key, account and amount.
#[derive(Clone, Debug)]
pub(crate) struct Bank(PathBuf);

impl Bank {
    pub(crate) fn at(path: PathBuf) -> Self {
        Self(path)
    }

    /// Makes a transfer, unless there was one with the same key.
    pub(crate) fn transfer(&self, key: &str, account: i64, amount: i64) -> io::Result<()> {
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(&self.0)?;
        file.lock()?;
        let mut transfers = String::new();
        file.read_to_string(&mut transfers)?;
        let seen = transfers.lines().any(|line| line.split(' ').next() == Some(key));
        if !seen {
            file.write_all(format!("{key} {account} {amount}\n").as_bytes())?;
            file.sync_all()?;
        }
        Ok(())
    }
}
