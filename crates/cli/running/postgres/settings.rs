//! Finds the database as psql does. `DATABASE_URL` comes first, then the service file, and then the `PG*` variables.

use std::path::{Path, PathBuf};

use palisade_host::names;

use super::DatabaseError;
use super::connection_string::{self, Parameters};
use super::files;

/// The keywords of libpq that matter here, with their variables.
pub(super) const VARIABLES: [(&str, &str); 22] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("service", "PGSERVICE"),
    ("options", "PGOPTIONS"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("gssencmode", "PGGSSENCMODE"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("requirepeer", "PGREQUIREPEER"),
    ("require_auth", "PGREQUIREAUTH"),
];
/// Ignoring one of these would make a connection less safe than the user has asked for.
const UNSUPPORTED: [&str; 4] = ["sslcrl", "sslcrldir", "requirepeer", "require_auth"];
/// Builds of libpq differ in the folder where they look for the socket.
const SOCKET_FOLDERS: [&str; 3] = ["/var/run/postgresql", "/run/postgresql", "/tmp"];

/// How to connect. It has no `Debug`, because it contains the password.
#[derive(Clone)]
pub(crate) struct Settings {
    parameters: Parameters,
    /// `DATABASE_URL` or the service has `options`. Drivers then ignore `PGOPTIONS`.
    pub(super) has_own_options: bool,
}

/// One of the servers that the settings list.
pub(super) struct Server<'a> {
    /// A name, an address, or the folder of a socket.
    pub(super) host: &'a str,
    /// If set, the host is only the name in the certificate and in the password file.
    pub(super) address: Option<&'a str>,
    pub(super) port: u16,
}

impl Server<'_> {
    pub(super) fn is_socket(&self) -> bool {
        self.host.starts_with('/') && self.address.is_none()
    }
}

impl Settings {
    pub(crate) fn from_environment() -> Result<Self, DatabaseError> {
        Self::from_url(database_url(&variables()?)?)
    }

    /// Returns the settings for a further database. The text is its URL, or its name on the same server.
    pub(super) fn further(&self, text: &str) -> Result<Self, DatabaseError> {
        if !text.is_empty() && !text.contains([':', '=', '@']) {
            return Ok(self.with("dbname", text));
        }
        let invalid = |reason: &str| DatabaseError::usage(format!("--fence-also is invalid: {reason}"));
        let url = connection_string::parse(text).map_err(|reason| invalid(&reason))?;
        Self::from_url(
            url.filter(|url| !url.is_empty()).ok_or_else(|| invalid("it names no database of PostgreSQL"))?,
        )
    }

    fn from_url(url: Parameters) -> Result<Self, DatabaseError> {
        let mut parameters = variables()?;
        let mut own = match url.get("service").or(parameters.get("service")) {
            Some(name) => files::service(name).map_err(DatabaseError::usage)?,
            None => Parameters::new(),
        };
        own.extend(url);
        let has_own_options = own.contains_key("options");
        parameters.extend(own);
        parameters.retain(|_, value| !value.is_empty());
        let settings = Self { parameters, has_own_options };
        settings.check_support()?;
        Ok(settings)
    }

    fn check_support(&self) -> Result<(), DatabaseError> {
        let gss = (self.get("gssencmode") == Some("require")).then_some("gssencmode");
        match UNSUPPORTED.into_iter().find(|keyword| self.get(keyword).is_some()).or(gss) {
            Some(keyword) => Err(DatabaseError::usage(format!(
                "palisade cannot connect to PostgreSQL with the setting {keyword}; remove it"
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn get(&self, keyword: &str) -> Option<&str> {
        self.parameters.get(keyword).map(String::as_str)
    }

    /// Returns the file that a keyword names, or else the default in the home folder.
    pub(super) fn file(&self, keyword: &str, default: &str) -> PathBuf {
        self.get(keyword).map_or_else(|| files::in_home(default), PathBuf::from)
    }

    pub(super) fn with(&self, keyword: &str, value: &str) -> Self {
        let mut settings = self.clone();
        settings.parameters.insert(keyword.to_owned(), value.to_owned());
        settings
    }

    pub(super) fn user(&self) -> Result<String, DatabaseError> {
        let own = || whoami::username().ok().or_else(|| Some(names::user_from_modules()?.name));
        let user = self.get("user").map(str::to_owned).or_else(own);
        user.ok_or_else(|| DatabaseError::usage("this process has no user name; set PGUSER"))
    }

    pub(super) fn database(&self) -> Result<String, DatabaseError> {
        self.get("dbname").map_or_else(|| self.user(), |name| Ok(name.to_owned()))
    }

    pub(super) fn password(&self, server: &Server<'_>) -> Result<Option<String>, DatabaseError> {
        if let Some(password) = self.get("password") {
            return Ok(Some(password.to_owned()));
        }
        let host = if SOCKET_FOLDERS.contains(&server.host) { "localhost" } else { server.host };
        let file = self.file("passfile", ".pgpass");
        Ok(files::password(&file, [host, &server.port.to_string(), &self.database()?, &self.user()?]))
    }

    pub(super) fn servers(&self) -> Result<Vec<Server<'_>>, DatabaseError> {
        let list = |keyword| self.get(keyword).unwrap_or("").split(',').map(str::trim).collect::<Vec<_>>();
        let (hosts, addresses, ports) = (list("host"), list("hostaddr"), list("port"));
        let count = hosts.len().max(addresses.len());
        if ports.len() != 1 && ports.len() != count {
            let text = format!("the settings of PostgreSQL have {count} hosts, but {} ports", ports.len());
            return Err(DatabaseError::usage(text));
        }
        let server = |at: usize| {
            let port = parse_port(ports[at.min(ports.len() - 1)])?;
            let address = addresses.get(at).copied().filter(|address| !address.is_empty());
            let host = hosts.get(at).copied().filter(|host| !host.is_empty());
            Ok(Server { host: host.or(address).unwrap_or_else(|| socket_folder(port)), address, port })
        };
        (0..count).map(server).collect()
    }
}

fn variables() -> Result<Parameters, DatabaseError> {
    let mut parameters = Parameters::new();
    for (keyword, name) in VARIABLES {
        parameters.extend(variable(name)?.map(|value| (keyword.to_owned(), value)));
    }
    Ok(parameters)
}

/// An empty variable counts as missing.
pub(super) fn variable(name: &str) -> Result<Option<String>, DatabaseError> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    let text = value.map(|value| value.into_string()).transpose();
    text.map_err(|_| DatabaseError::usage(format!("the variable {name} isn't UTF-8")))
}

fn database_url(variables: &Parameters) -> Result<Parameters, DatabaseError> {
    let Some(text) = variable("DATABASE_URL")? else { return Ok(Parameters::new()) };
    let parsed = connection_string::parse(&text)
        .map_err(|reason| DatabaseError::usage(format!("DATABASE_URL is invalid: {reason}")))?;
    match parsed {
        Some(parameters) => Ok(parameters),
        None if ["host", "dbname", "service"].iter().any(|keyword| variables.contains_key(*keyword)) => {
            Ok(Parameters::new())
        }
        None => Err(DatabaseError::usage(
            "DATABASE_URL isn't for PostgreSQL; change it, or set PGHOST and PGDATABASE",
        )),
    }
}

fn parse_port(text: &str) -> Result<u16, DatabaseError> {
    if text.is_empty() {
        return Ok(5432);
    }
    text.parse().map_err(|_| {
        DatabaseError::usage(format!("the port of PostgreSQL must be a number, but is {text:?}"))
    })
}

fn socket_folder(port: u16) -> &'static str {
    let has_socket = |folder: &&str| Path::new(folder).join(format!(".s.PGSQL.{port}")).exists();
    SOCKET_FOLDERS.into_iter().find(has_socket).unwrap_or(SOCKET_FOLDERS[0])
}
