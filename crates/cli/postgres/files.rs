//! Reads the files of libpq: the password file and the service file.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use palisade_host::{input, names};

use super::connection_string::Parameters;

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
    let own = std::env::var_os("PGSERVICEFILE").map_or_else(|| in_home(".pg_service.conf"), PathBuf::from);
    let system = std::env::var_os("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".into());
    let files = [own, Path::new(&system).join("pg_service.conf")];
    for file in files.iter().filter(|file| file.exists()) {
        let text =
            input::read_text(file).map_err(|error| format!("could not read {}: {error}", file.display()))?;
        if let Some(parameters) = find_service(&text, name) {
            return Ok(parameters);
        }
    }
    Err(format!("the service {name:?} is neither in {} nor in {}", files[0].display(), files[1].display()))
}

fn find_service(text: &str, name: &str) -> Option<Parameters> {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let heading = format!("[{name}]");
    lines.find(|line| *line == heading)?;
    let pairs = lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
    Some(pairs.map(|(keyword, value)| (keyword.trim().to_owned(), value.trim().to_owned())).collect())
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
        let text = "[a]\nhost=one\n# port=1\n[b]\nhost=two\nport=2";
        assert_eq!(find_service(text, "a").unwrap(), Parameters::from([("host".into(), "one".into())]));
        assert_eq!(find_service(text, "c"), None);
    }
}
