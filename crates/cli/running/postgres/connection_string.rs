//! Parses `DATABASE_URL`, which is a URL or a list such as `host=db dbname=orders`.
//!
//! No error repeats a part of the text, because any part of a malformed one could be the password.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use super::spellings::translate;

/// Values by the keywords of libpq, such as `host` and `sslmode`.
pub(super) type Parameters = BTreeMap<String, String>;

const ESCAPE: &str = "write special characters in a password as %XX, for example %2F for /";

/// Returns `None` if the URL is for another kind of database.
pub(super) fn parse(text: &str) -> Result<Option<Parameters>, String> {
    let text = text.trim();
    // `docker run --env-file` keeps the quotes around a value.
    let unquoted = ['"', '\''].into_iter().find_map(|quote| text.strip_circumfix(quote, quote));
    let text = unquoted.unwrap_or(text);
    match text.split_once("://").filter(|(scheme, _)| !scheme.contains('=')) {
        // SQLAlchemy adds the driver to the scheme, and Django has one for PostGIS.
        Some((scheme, rest)) => match scheme.to_lowercase().trim_start_matches("jdbc:").split('+').next() {
            Some("postgres" | "postgresql" | "postgis" | "pgsql" | "psql") => parse_url(rest).map(Some),
            // Otherwise the `PG*` variables would choose the database.
            _ if scheme.contains("postgres") => {
                Err("it must start with postgresql://, without a stray quote".to_owned())
            }
            _ => Ok(None),
        },
        None if text.starts_with("sqlite") || text.starts_with("file:") => Ok(None),
        None => parse_list(text).map(Some),
    }
}

fn parse_url(text: &str) -> Result<Parameters, String> {
    let (text, query) = text.split_once('?').unwrap_or((text, ""));
    let (authority, database) = text.split_once('/').unwrap_or((text, ""));
    if database.contains('@') {
        return Err(format!("it has an @ after the host; {ESCAPE}"));
    }
    let (login, servers) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let servers: Vec<_> = servers.split(',').map(split_port).collect::<Result<_, _>>()?;
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.into_iter().unzip();
    let hosts = hosts.join(",");
    let ports = if ports.concat().is_empty() { String::new() } else { ports.join(",") };
    let mut pairs = vec![
        ("user", user),
        ("password", password),
        ("host", &hosts),
        ("port", &ports),
        ("dbname", database),
    ];
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let pair = pair.split_once('=').filter(|(keyword, _)| !keyword.contains('@'));
        pairs.push(pair.ok_or_else(|| format!("a parameter isn't KEYWORD=VALUE; {ESCAPE}"))?);
    }
    pairs.retain(|(_, value)| !value.is_empty());
    let decoded = pairs.into_iter().map(|(keyword, value)| Ok((decode(keyword)?, decode(value)?)));
    translate(decoded.collect::<Result<_, String>>()?)
}

pub(super) fn split_port(server: &str) -> Result<(&str, &str), String> {
    let (host, port) = match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, rest)) => (address, rest.trim_prefix(':')),
        None => server.split_once(':').unwrap_or((server, "")),
    };
    if !port.is_empty() && port.parse::<u16>().is_err() {
        return Err(format!("the port isn't a number; {ESCAPE}"));
    }
    Ok((host, port))
}

fn decode(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| "a %XX in it isn't UTF-8".to_owned())
}

fn parse_list(mut text: &str) -> Result<Parameters, String> {
    let mut pairs = Vec::new();
    while !text.is_empty() {
        let (keyword, rest) = text
            .split_once('=')
            .map(|(keyword, rest)| (keyword.trim_end(), rest.trim_start()))
            .filter(|(keyword, _)| keyword.chars().all(|c| c.is_ascii_lowercase() || c == '_'))
            .ok_or(
                "it is neither a URL such as postgresql://USER@HOST/DATABASE, nor a list of KEYWORD=VALUE",
            )?;
        let (value, rest) = take_value(rest)?;
        pairs.push((keyword.to_owned(), value));
        text = rest.trim_start();
    }
    translate(pairs)
}

/// Returns a value without its quotes and backslashes, and the text after it.
fn take_value(text: &str) -> Result<(String, &str), String> {
    let is_quoted = text.starts_with('\'');
    let mut characters = text[usize::from(is_quoted)..].chars();
    let mut value = String::new();
    loop {
        match characters.next() {
            Some('\\') => value.extend(characters.next()),
            Some('\'') if is_quoted => break,
            Some(space) if space.is_whitespace() && !is_quoted => break,
            Some(other) => value.push(other),
            None if is_quoted => return Err("a quote isn't closed".to_owned()),
            None => break,
        }
    }
    Ok((value, characters.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        let pairs = parse(text).unwrap().unwrap().into_iter();
        pairs.map(|(keyword, value)| format!("{keyword}={value}")).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn urls_and_lists_give_the_keywords_of_libpq() {
        for (text, expected) in [
            ("postgres://", ""),
            (
                "postgresql+psycopg://a%40b:p@ss%2F@db:6432/shop\n",
                "dbname=shop|host=db|password=p@ss/|port=6432|user=a@b",
            ),
            ("postgresql://[::1]:1,b/?sslmode=require", "host=::1,b|port=1,|sslmode=require"),
            ("postgresql://a,b", "host=a,b"),
            ("'postgresql://db/shop'", "dbname=shop|host=db"),
            ("postgresql://?host=a:1&host=[::1]:2&database=shop", "dbname=shop|host=a,::1|port=1,2"),
            ("postgresql://?host=/cloudsql/a:b:c&schema=App", "host=/cloudsql/a:b:c|search_path=\"App\""),
            ("jdbc:postgresql://?currentSchema=a,b&sslMode=require", "search_path=a,b|sslmode=require"),
            ("postgres://?serverVersion=16&socket_timeout=5&pgbouncer=true&pool_max_conns=4&ssl=false", ""),
            ("postgresql:///shop?host=%2Ftmp&user=a@b", "dbname=shop|host=/tmp|user=a@b"),
            (r"host = db password='it\'s a://b' dbname=a\ b", "dbname=a b|host=db|password=it's a://b"),
        ] {
            assert_eq!(shown(text), expected);
        }
        assert_eq!(parse("mysql://db/shop"), Ok(None));
    }

    #[test]
    fn errors_hide_the_password() {
        for text in [
            "postgres://a:1/secret@db",
            "postgres://a:secret/x@db",
            "postgres://a:1?secret@db/shop?sslmode=require",
            "postgres://a:secret?@db",
            "a:secret@db",
            "\"postgres://a:secret@db",
            "postgres://db?ssl=secret",
            "postgres://db?socketFactory=secret",
            "password='secret",
            "password=my secret host=db",
        ] {
            assert!(!parse(text).unwrap_err().contains("secret"), "{text}");
        }
    }
}
