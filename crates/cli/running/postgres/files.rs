//! Reads the files of libpq: the password file and the service file.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use palisade_host::{input, names};

use super::connection_string::Parameters;

/// The keywords that a service can have, up to PostgreSQL 18.
const KEYWORDS: &str = "application_name authtype channel_binding client_encoding connect_timeout dbname fallback_application_name \
    gssdelegation gssencmode gsslib host hostaddr keepalives keepalives_count keepalives_idle keepalives_interval krbsrvname \
    load_balance_hosts max_protocol_version min_protocol_version oauth_client_id oauth_client_secret oauth_issuer oauth_scope \
    options passfile password port replication require_auth requirepeer scram_client_key scram_server_key ssl_max_protocol_version \
    ssl_min_protocol_version sslcert sslcertmode sslcompression sslcrl sslcrldir sslkey sslkeylogfile sslmode sslnegotiation \
    sslpassword sslrootcert sslsni target_session_attrs tcp_user_timeout tty user";

pub(super) fn in_home(name: &str) -> PathBuf {
    let home = std::env::home_dir().or_else(|| Some(names::user_from_modules()?.home));
    home.unwrap_or_default().join(name)
}

/// Returns the password for a host, port, database and user. As in psql, a file that others can read is ignored.
pub(super) fn password(file: &Path, wanted: [&str; 4]) -> Option<String> {
    if file.metadata().ok()?.permissions().mode() & 0o077 != 0 {
        say!(
            "palisade: warning: ignoring {}, because others can read it; run chmod 600 on it",
            file.display()
        );
        return None;
    }
    let text = input::read_text(file)
        .inspect_err(|error| say!("palisade: warning: could not read {}: {error}", file.display()));
    find_password(&text.ok()?, wanted)
}

fn find_password(text: &str, wanted: [&str; 4]) -> Option<String> {
    text.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let mut fields = fields(line).into_iter();
        let matches =
            wanted.iter().all(|wanted| fields.next().is_some_and(|field| field == "*" || field == *wanted));
        fields.next().filter(|_| matches)
    })
}

/// Splits a line of the password file at each colon that has no backslash before it.
fn fields(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => field.push(characters.next().unwrap_or('\\')),
            ':' => fields.push(std::mem::take(&mut field)),
            other => field.push(other),
        }
    }
    fields.push(field);
    fields
}

/// Returns the parameters of a service from the user's file, or else from that of the system.
pub(super) fn service(name: &str) -> Result<Parameters, String> {
    let named = std::env::var_os("PGSERVICEFILE").map(PathBuf::from);
    if let Some(missing) = named.as_ref().filter(|file| !file.exists()) {
        return Err(format!("the file {} of PGSERVICEFILE doesn't exist", missing.display()));
    }
    let own = named.unwrap_or_else(|| in_home(".pg_service.conf"));
    let system = std::env::var_os("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".into());
    let files = [own, Path::new(&system).join("pg_service.conf")];
    for file in files.iter().filter(|file| file.exists()) {
        let text =
            input::read_text(file).map_err(|error| format!("could not read {}: {error}", file.display()))?;
        let found = find_service(&text, name).map_err(|error| format!("in {}, {error}", file.display()))?;
        if let Some(parameters) = found {
            return Ok(parameters);
        }
    }
    Err(format!("the service {name:?} is neither in {} nor in {}", files[0].display(), files[1].display()))
}

/// If we skipped a line that psql refuses, the other settings could lead to another database. No error repeats a line, because it
/// could have a password.
fn find_service(text: &str, name: &str) -> Result<Option<Parameters>, String> {
    let mut lines =
        (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let heading = format!("[{name}]");
    if !lines.any(|(_, line)| line.starts_with(&heading)) {
        return Ok(None);
    }
    let mut parameters = Parameters::new();
    for (number, line) in lines.take_while(|(_, line)| !line.starts_with('[')) {
        let pair = line.split_once('=').map(|(keyword, value)| (keyword.trim(), value.trim()));
        let Some((keyword, value)) =
            pair.filter(|(keyword, _)| KEYWORDS.split_whitespace().any(|known| known == *keyword))
        else {
            return Err(format!(
                "line {number} isn't KEYWORD=VALUE with a keyword of libpq, such as dbname in lower case"
            ));
        };
        // As in libpq, the first value counts.
        parameters.entry(keyword.to_owned()).or_insert_with(|| value.to_owned());
    }
    Ok(Some(parameters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_matching_line_has_the_password() {
        let text = "#db:*:*:*:comment\r\ndb:5432:shop\r\ndb:*:shop:a\\:b:p\\:\\\\w\r\n*:*:*:*:any\r\n";
        assert_eq!(find_password(text, ["db", "1", "shop", "a:b"]).unwrap(), r"p:\w");
        assert_eq!(find_password(text, ["db", "5432", "shop", "c"]).unwrap(), "any");
        assert_eq!(find_password("db:*:*:*:x", ["other", "1", "shop", "c"]), None);
    }

    #[test]
    fn service_ends_at_the_next_heading() {
        let text = "[a] # first\nhost=one\n\n# port=1\nhost=three\n[b]\nHOST=two";
        assert_eq!(find_service(text, "a"), Ok(Some(Parameters::from([("host".into(), "one".into())]))));
        assert_eq!(find_service(text, "c"), Ok(None));
    }

    #[test]
    fn line_that_psql_refuses_is_an_error() {
        for line in ["DBNAME=shop", "database=shop", "dbname: shop", "service=other", "; password=secret"] {
            let error = find_service(&format!("[a]\n{line}"), "a").unwrap_err();
            assert!(error.starts_with("line 2 ") && !error.contains("secret"), "{error}");
        }
    }
}
