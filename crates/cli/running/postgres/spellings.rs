//! Translates the URL parameters of other drivers to those of libpq.
//!
//! Most of them tune a driver or its pool, and mean nothing here. But if we ignored one that chooses the server, the database, the
//! schema or TLS, we could protect the wrong table, or send the password in plain text.

use super::connection_string::{Parameters, split_port};
use super::settings::VARIABLES;

/// An unknown parameter with one of these words in its name is refused.
const DECISIVE: &str = "ssl tls cert crypt secure host addr port server sock instance endpoint service database dbname dsn schema";
/// These words make it harmless again.
const HARMLESS: &str = "timeout timezone version balance recheck metadata report support log cache prepare cursor binding \
    sslcompression sslsni sslnegotiation sslpassword sslcertmode gsslib";

pub(super) fn translate(pairs: Vec<(String, String)>) -> Result<Parameters, String> {
    let mut parameters = Parameters::new();
    let mut servers = Vec::new();
    for (keyword, value) in pairs {
        // SQLAlchemy repeats `host=HOST:PORT` for several servers.
        match split_port(&value).ok().filter(|(host, port)| !port.is_empty() && !host.starts_with('/')) {
            Some((host, port)) if keyword == "host" => servers.push((host.to_owned(), port.to_owned())),
            _ => parameters
                .extend(translate_one(&keyword, value)?.map(|(name, value)| (name.to_owned(), value))),
        }
    }
    if !servers.is_empty() {
        let (hosts, ports): (Vec<_>, Vec<_>) = servers.into_iter().unzip();
        parameters.extend([("host".to_owned(), hosts.join(",")), ("port".to_owned(), ports.join(","))]);
    }
    Ok(parameters)
}

/// Returns `None` for a parameter that doesn't matter.
fn translate_one(keyword: &str, value: String) -> Result<Option<(&'static str, String)>, String> {
    let name = plain(keyword);
    if let Some((known, _)) = VARIABLES.iter().find(|(known, _)| plain(known) == name) {
        return Ok(Some((known, value)));
    }
    let has_word = |words: &str| words.split_whitespace().any(|word| name.contains(word));
    Ok(match (name.as_str(), value.to_ascii_lowercase().as_str()) {
        ("database" | "databasename" | "db", _) => Some(("dbname", value)),
        ("username", _) => Some(("user", value)),
        ("schema", _) => Some(("search_path", format!("\"{}\"", value.replace('"', "\"\"")))),
        ("currentschema" | "searchpath" | "schemasearchpath", _) => Some(("search_path", value)),
        ("ssl", "true" | "1" | "require" | "no-verify") => Some(("ssl", "require".to_owned())),
        ("ssl", mode @ ("verify-ca" | "verify-full")) => Some(("ssl", mode.to_owned())),
        ("sslaccept", "strict") => Some(("ssl", "verify-full".to_owned())),
        ("targetservertype", "primary" | "master" | "preferprimary") => {
            Some(("target_session_attrs", "primary".to_owned()))
        }
        ("ssl", "false" | "0" | "disable" | "allow" | "prefer")
        | ("sslaccept", "accept_invalid_certs")
        | ("sslfactory", "org.postgresql.ssl.nonvalidatingfactory" | "org.postgresql.ssl.libpqfactory")
        | ("targetservertype", "any") => None,
        _ if has_word(DECISIVE) && !has_word(HARMLESS) => {
            return Err(format!(
                "palisade doesn't understand its parameter {keyword:?}, which may choose the server, the database or TLS; write it as for psql"
            ));
        }
        _ => None,
    })
}

fn plain(keyword: &str) -> String {
    keyword.to_ascii_lowercase().replace(['_', '-'], "")
}
