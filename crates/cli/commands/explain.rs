//! `palisade explain`: the meaning of an error name or exit code, and what to do. It needs no cluster.

use clap::Args;
use palisade_proto::convert::ErrorName;
use palisade_proto::convert::error::Row;
use serde_json::{Value, json};

use super::Failure;
use super::client_errors::{self, ClientError};
use super::columns::{self, with_prose};
use crate::args::Globals;
use crate::exit::{self, Exit};
use crate::output::Output;

const SCHEMA: &str = "palisade.explain/1";

/// `palisade explain`
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  palisade explain LOCK_HELD
  palisade explain 123
  palisade explain            lists all names

Exit codes: 0 explained, 5 there is no such name or code.")]
pub(crate) struct ExplainArgs {
    /// Error name such as LOCK_HELD, or exit code [default: list all error names]
    pub(crate) code: Option<String>,
}

pub(crate) fn run(globals: &Globals, arguments: &ExplainArgs) -> Result<Exit, Failure> {
    let Some(code) = &arguments.code else {
        let rows: Vec<Row> = ErrorName::ALL.map(ErrorName::row).into();
        let of_clients: Vec<ClientError> = client_errors::all().collect();
        let to_text = |_| format!("{}\n\n{}", list(&rows), client_list(&of_clients));
        Output::new(globals).report(SCHEMA, to_text, || with_client_errors(&rows, &of_clients))?;
        return Ok(Exit::OK);
    };
    if let Ok(number) = code.parse::<u8>() {
        return explain_exit_code(globals, number);
    }
    if let Some(error) = client_errors::all().find(|error| error.name.eq_ignore_ascii_case(code)) {
        let text = format!(
            "{}   reported by a client library\n\n{}",
            error.name,
            explanation(error.meaning, error.advice)
        );
        Output::new(globals).report(SCHEMA, |_| text, || with_client_errors(&[], &[error]))?;
        return Ok(Exit::OK);
    }
    let Some(row) = ErrorName::parse(&code.to_ascii_uppercase()).map(ErrorName::row) else {
        let unknown = anyhow::anyhow!("there is no error {code:?}. List all names with: palisade explain");
        return Err(Failure::new(Exit::NOT_FOUND, unknown));
    };
    Output::new(globals).report(SCHEMA, |_| details(&row), || document(&[row], None))?;
    Ok(Exit::OK)
}

/// Prints the meaning of an exit code, and all errors that lead to it.
fn explain_exit_code(globals: &Globals, number: u8) -> Result<Exit, Failure> {
    let Some(meaning) = exit::meaning(number) else {
        let unknown = anyhow::anyhow!(
            "palisade has no exit code {number}. If `palisade lock` returned it, it is the exit code of your command"
        );
        return Err(Failure::new(Exit::NOT_FOUND, unknown));
    };
    let rows: Vec<Row> =
        ErrorName::ALL.map(ErrorName::row).into_iter().filter(|row| row.exit == number).collect();
    let to_text = |_: Output| {
        let first = columns::sentence(format!("exit code {number}: {meaning}"));
        if rows.is_empty() { first } else { format!("{first}\n\n{}", list(&rows)) }
    };
    Output::new(globals).report(SCHEMA, to_text, || document(&rows, Some((number, meaning))))?;
    Ok(Exit::OK)
}

fn list(rows: &[Row]) -> String {
    with_prose(
        ["NAME", "EXIT", "MEANING"],
        rows.iter().map(|row| [row.name.to_owned(), row.exit.to_string(), plain(row.meaning)]),
    )
}

/// Returns the explanation of one error: its status codes, its meaning and what to do.
fn details(row: &Row) -> String {
    let Row { name, code, http, exit, meaning, advice } = row;
    format!("{name}   gRPC {code:?}, HTTP {http}, exit code {exit}\n\n{}", explanation(meaning, advice))
}

fn explanation(meaning: &str, advice: &str) -> String {
    let advice = columns::sentence(format!("What to do: {}", plain(advice)));
    format!("{}\n{advice}", columns::sentence(plain(meaning)))
}

fn client_list(errors: &[ClientError]) -> String {
    with_prose(
        ["CLIENT ERROR", "MEANING"],
        errors.iter().map(|error| [error.name.to_owned(), plain(error.meaning)]),
    )
}

/// The errors of clients have no status codes, so they are in a list of their own.
fn with_client_errors(rows: &[Row], errors: &[ClientError]) -> Value {
    let errors = errors.iter().map(
        |error| json!({ "name": error.name, "meaning": plain(error.meaning), "advice": plain(error.advice) }),
    );
    let mut document = document(rows, None);
    document["client_errors"] = errors.collect();
    document
}

/// Removes the Markdown of bold text. Backticks stay, because they separate commands and names from the text.
fn plain(text: &str) -> String {
    text.replace("**", "")
}

fn document(rows: &[Row], exit: Option<(u8, &str)>) -> Value {
    let errors = rows.iter().map(|row| {
        json!({
            "name": row.name,
            "grpc": format!("{:?}", row.code),
            "http": row.http,
            "exit": row.exit,
            "meaning": plain(row.meaning),
            "advice": plain(row.advice),
        })
    });
    let mut document = json!({ "errors": errors.collect::<Vec<_>>() });
    if let (Some((code, meaning)), Value::Object(fields)) = (exit, &mut document) {
        fields.insert("exit".to_owned(), json!({ "code": code, "meaning": meaning }));
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_keeps_backticks_and_drops_bold() {
        let row = Row { meaning: "Run `palisade status`.", advice: "**Stop.**", ..ErrorName::NotHeld.row() };
        let text = details(&row);
        assert!(text.starts_with("NOT_HELD   gRPC FailedPrecondition, HTTP 409, exit code 1"), "{text}");
        assert!(text.ends_with("\nRun `palisade status`.\nWhat to do: Stop."), "{text}");
        assert_eq!(document(&[row], None)["errors"][0]["exit"], 1);
    }

    #[test]
    fn all_documented_exit_codes_have_a_meaning() {
        let page = include_str!("../../../docs/reference/errors.md");
        let codes = page.split("## Exit codes").nth(1).unwrap().split("\n## ").next().unwrap();
        let cells = codes.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" |"));
        let mut seen = 0;
        for (cell, rest) in cells {
            for number in cell.split([',', '–']).filter_map(|word| word.trim().parse::<u8>().ok()) {
                // Skip rows with a range of codes. Those are the exit codes of the user's command, which have no fixed meaning.
                if cell.contains('–') {
                    continue;
                }
                let meaning = exit::meaning(number).unwrap_or_else(|| panic!("{number} has no meaning"));
                assert!(rest.contains(meaning), "{number}: {meaning:?} is not on the page: {rest}");
                seen += 1;
            }
        }
        // Without this check, the test would also pass if the page's format changed and no row was found.
        assert_eq!(seen, 13);
        assert!(exit::meaning(42).is_none());
    }
}
