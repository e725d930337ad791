//! Parses backup files, and restores their items.

#[path = "../../../crates/cli/backups/parser.rs"]
mod parser;

use std::io::Cursor;

use palisade_core::ids::Principal;
use palisade_core::table::LockTable;
use palisade_proto::convert::backup::{self, Line};
use palisade_proto::v1;
use palisade_server::backup_page;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::scenario::{self, NOW};
use super::{Accepted, RAW, REPAIRED, split_repair, with_first};

pub(super) fn run(input: &[u8]) -> Accepted {
    let (is_repaired, body) = split_repair(input)?;
    let file = if is_repaired { with_end(body) } else { body.to_vec() };
    let (header, lines) = parse(&file)?;
    assert_eq!(parser::read_header(Box::new(Cursor::new(file.clone()))), Some(header));
    // This blank changes no value, so only the checksum can notice it.
    let at = file.iter().position(|byte| *byte == b'{').unwrap() + 1;
    assert!(parse(&[&file[..at], b" ", &file[at..]].concat()).is_none(), "a changed file is accepted");
    let mut table = scenario::busy_table().clone();
    for line in lines {
        let text = line.to_json();
        assert_eq!(Line::parse(&text).expect("the program's own line").to_json(), text);
        if line.to_item(NOW).expect("the parser has checked the item").is_some() {
            let request = v1::RestoreRequest { lines: vec![text], finishes: false };
            let command = backup::restore(Principal::root(), &request, NOW).expect("a checked line");
            scenario::apply(&mut table, &scenario::envelope(command));
        }
    }
    check_backup_of(&table);
    Some(())
}

fn parse(file: &[u8]) -> Option<(v1::BackupHeader, Vec<Line>)> {
    let mut lines = Vec::new();
    match parser::parse(Box::new(Cursor::new(file.to_vec())), |line| lines.push(line)) {
        Ok(header) => Some((header, lines)),
        Err(error) => {
            let message = format!("{error:#}");
            assert!(!message.contains(char::is_control), "the file can control the terminal: {message:?}");
            None
        }
    }
}

/// Adds the last line, which has the number of items and the checksum.
fn with_end(body: &[u8]) -> Vec<u8> {
    let body = [body, b"\n"].concat();
    let items = body.iter().filter(|byte| **byte == b'\n').count() - 1;
    let end = parser::end_of(items as u64, Sha256::new_with_prefix(&body));
    [body, format!("{end}\n").into()].concat()
}

/// Checks that the items in a backup of this table can be restored.
pub(super) fn check_backup_of(table: &LockTable) {
    for item in table.backup_items(None, usize::MAX) {
        let text = Line::from(item).to_json();
        let read = Line::parse(&text).and_then(|line| line.to_item(NOW));
        assert!(read.is_ok(), "a backup would have the line {text}: {read:?}");
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let table = scenario::late_table();
    let first = json!({ "backup": backup::header(table) }).to_string();
    let mut page = backup_page(table, "").unwrap();
    let mut lines = page.lines;
    while !page.next.is_empty() {
        page = backup_page(table, &page.next).unwrap();
        lines.append(&mut page.lines);
    }
    let whole = format!("{first}\n{}", lines.join("\n"));
    let single = lines.iter().map(|line| with_first(REPAIRED, format!("{first}\n{line}")));
    single.chain([with_first(REPAIRED, &whole), with_first(RAW, with_end(whole.as_bytes()))]).collect()
}
