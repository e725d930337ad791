//! Connects to the first server of the settings that accepts the connection.

use std::future::poll_fn;
use std::time::Duration;

use palisade_host::names;
use tokio_postgres::config::{ChannelBinding, TargetSessionAttrs};
use tokio_postgres::error::Severity;
use tokio_postgres::{AsyncMessage, Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::settings::Server;
use super::{DatabaseError, Settings, tls};
use crate::exit::Exit;

/// Time for each server, unless `connect_timeout` is set. psql would wait forever, but a holder keeps others waiting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the connection, and a text that says where it leads.
pub(crate) async fn connect(settings: &Settings) -> Result<(Client, String), DatabaseError> {
    let mut last = DatabaseError::usage("the settings of PostgreSQL have no host");
    for server in settings.servers()? {
        let (database, user) = (settings.database()?, settings.user()?);
        let place = format!("the database {database} at {}:{} as {user}", server.host, server.port);
        last = match connect_to(settings, &server).await {
            Ok(client) => return Ok((client, place)),
            Err(error) => error.during(format_args!("connect to {place}")),
        };
        tracing::info!("{last}");
        if !last.is_temporary() {
            break;
        }
    }
    Err(last)
}

async fn connect_to(settings: &Settings, server: &Server<'_>) -> Result<Client, DatabaseError> {
    let mut config = config(settings, server)?;
    let (modes, tls) = tls::prepare(settings, server)?;
    let limit = timeout(settings)?;
    if server.address.is_none()
        && !server.host.starts_with('/')
        && let Ok(Some(address)) = tokio::time::timeout(limit, names::host_from_modules(server.host)).await
    {
        config.hostaddr(address);
    }
    let mut refused = None;
    for mode in modes {
        let connecting = tokio::time::timeout(limit, start(config.ssl_mode(*mode), tls.clone())).await;
        let late = |_| DatabaseError::new(Exit::UNAVAILABLE, format!("no response within {limit:?}"));
        match connecting.map_err(late)? {
            // pg_hba.conf or the handshake has refused this mode, so the next one may work.
            Err(error) if error.state == "28000" || error.exit == Exit::USAGE => {
                refused = refused.or(Some(error))
            }
            result => return result,
        }
    }
    Err(refused.expect("there is at least one mode"))
}

async fn start(config: &Config, tls: MakeRustlsConnect) -> Result<Client, DatabaseError> {
    let (client, mut connection) = config.connect(tls).await?;
    // This task ends when the client is dropped. If the connection breaks, the client's calls fail.
    tokio::spawn(async move {
        while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
            if let AsyncMessage::Notice(notice) = message
                && notice.parsed_severity() == Some(Severity::Warning)
            {
                let text = notice.message().trim_start_matches("palisade: ").replace(char::is_control, " ");
                say!("palisade: warning: {text}");
            }
        }
    });
    Ok(client)
}

fn config(settings: &Settings, server: &Server<'_>) -> Result<Config, DatabaseError> {
    let invalid = |keyword: &str, value: &str| {
        DatabaseError::usage(format!("the setting {keyword} has the invalid value {value:?}"))
    };
    let mut config = Config::new();
    config.host(server.host).port(server.port).user(settings.user()?).dbname(settings.database()?);
    config.application_name("palisade");
    if let Some(address) = server.address {
        config.hostaddr(address.parse().map_err(|_| invalid("hostaddr", address))?);
    }
    if let Some(password) = settings.password(server)? {
        config.password(password);
    }
    if let Some(options) = settings.get("options") {
        config.options(options);
    }
    if matches!(settings.get("target_session_attrs"), Some("read-write" | "primary")) {
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    }
    config.channel_binding(match settings.get("channel_binding").unwrap_or("prefer") {
        "disable" => ChannelBinding::Disable,
        "prefer" => ChannelBinding::Prefer,
        "require" => ChannelBinding::Require,
        other => return Err(invalid("channel_binding", other)),
    });
    Ok(config)
}

fn timeout(settings: &Settings) -> Result<Duration, DatabaseError> {
    match settings.get("connect_timeout").map(|text| text.trim().parse::<i32>()) {
        Some(Ok(seconds @ 1..)) => Ok(Duration::from_secs(seconds.unsigned_abs().into())),
        Some(Ok(_)) | None => Ok(CONNECT_TIMEOUT),
        Some(Err(_)) => Err(DatabaseError::usage("connect_timeout must be a whole number of seconds")),
    }
}
