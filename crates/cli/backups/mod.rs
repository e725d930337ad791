//! Reads and writes backup files, and answers queries from them.

pub(crate) mod file;
pub(crate) mod merge;
pub(crate) mod outcome;
mod parser;
pub(crate) mod queries;
