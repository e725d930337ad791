//! Reads and writes backup files, and answers queries from them.

pub(crate) mod file;
mod parser;
pub(crate) mod queries;
