//! `palisade explain`: the meaning of an error name or exit code, and what to do. It needs no cluster.

use clap::Args;
use palisade_proto::convert::ErrorName;
use palisade_proto::convert::error::Row;
use serde_json::{Value, json};

use crate::args::Globals;
use crate::display::columns::{self, with_prose};
use crate::exit::failure::Failure;
use crate::exit::{self, Exit};
use crate::help::topics::client_errors::{self, ClientError};
use crate::output::Output;

const SCHEMA: &str = "palisade.explain/1";

/// `palisade explain`
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 explained, 5 no such name or code.")]
pub(crate) struct ExplainArgs {
    /// Error name, such as LOCK_HELD, or exit code [default: list all error names]
    pub(crate) code: Option<String>,
}

pub(crate) fn run(globals: &Globals, arguments: &ExplainArgs) -> Result<Exit, Failure> {
    let Some(code) = &arguments.code else {
        let rows: Vec<Row> = ErrorName::ALL.map(ErrorName::row).into();
        let of_clients = client_errors::of_clients();
        let of_resources = client_errors::of_resources();
        let lists = [
            list(&rows),
            other_list("CLIENT ERROR", &of_clients),
            other_list("RESOURCE ERROR", &of_resources),
        ];
        Output::new(globals).report(
            SCHEMA,
            |_| lists.join("\n\n"),
            || with_others(&rows, &of_clients, &of_resources),
        )?;
        return Ok(Exit::OK);
    };
    if let Ok(number) = code.parse::<u8>() {
        return explain_exit_code(globals, number);
    }
    let named =
        |errors: Vec<ClientError>| errors.into_iter().find(|error| error.name.eq_ignore_ascii_case(code));
    if let Some(error) = named(client_errors::of_clients()) {
        let text = other_details(&error, "a client library");
        Output::new(globals).report(SCHEMA, |_| text, || with_others(&[], &[error], &[]))?;
        return Ok(Exit::OK);
    }
    if let Some(error) = named(client_errors::of_resources()) {
        let text = other_details(&error, "a resource that checks tokens");
        Output::new(globals).report(SCHEMA, |_| text, || with_others(&[], &[], &[error]))?;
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

fn other_details(error: &ClientError, reporter: &str) -> String {
    format!("{}   reported by {reporter}\n\n{}", error.name, explanation(error.meaning, error.advice))
}

fn other_list(heading: &str, errors: &[ClientError]) -> String {
    with_prose([heading, "MEANING"], errors.iter().map(|error| [error.name.to_owned(), plain(error.meaning)]))
}

/// The errors of clients and resources have no exit codes, so they are in lists of their own.
fn with_others(rows: &[Row], of_clients: &[ClientError], of_resources: &[ClientError]) -> Value {
    let to_json = |error: &ClientError| json!({ "name": error.name, "meaning": plain(error.meaning), "advice": plain(error.advice) });
    let mut document = document(rows, None);
    document["client_errors"] = of_clients.iter().map(to_json).collect();
    document["resource_errors"] = of_resources.iter().map(to_json).collect();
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
    fn all_documented_error_names_are_explained() {
        let others = client_errors::of_clients().into_iter().chain(client_errors::of_resources());
        let known: Vec<&str> =
            others.map(|error| error.name).chain(ErrorName::ALL.map(ErrorName::as_str)).collect();
        let is_name = |word: &&str| {
            word.len() > 3 && word.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
        };
        let tables = [
            include_str!("../../../docs/reference/errors.md"),
            include_str!("../../../docs/fence/test-a-service.md"),
            include_str!("../../../docs/reference/mysql.md"),
        ];
        let in_rows = tables
            .iter()
            .flat_map(|page| page.lines())
            .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        let in_text = tables[0].split("## Resource errors").nth(1).unwrap().split('`').skip(1).step_by(2);
        let documented: Vec<&str> = in_rows.chain(in_text).filter(is_name).collect();
        let missing: Vec<_> = documented.iter().filter(|name| !known.contains(name)).collect();
        assert!(missing.is_empty(), "{missing:?}");
        assert!(client_errors::of_resources().iter().all(|error| documented.contains(&error.name)));
    }
}
