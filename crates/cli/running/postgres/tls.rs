//! Turns `sslmode` and the files of certificates into the TLS settings of a connection.

use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::settings::Server;
use super::{DatabaseError, Settings};
use crate::running::certificates::{Check, Verifier, provider};

const ROOT_FILE: &str = ".postgresql/root.crt";

/// Returns the modes to try, in their order, and what makes the handshake.
pub(super) fn prepare(
    settings: &Settings,
    server: &Server<'_>,
) -> Result<(&'static [SslMode], MakeRustlsConnect), DatabaseError> {
    let mode = if server.is_socket() { "disable" } else { mode(settings) };
    let (modes, check): (&[SslMode], _) = match mode {
        "disable" => (&[SslMode::Disable], Check::Nothing),
        "allow" => (&[SslMode::Disable, SslMode::Require], Check::Nothing),
        "prefer" => (&[SslMode::Prefer, SslMode::Disable], Check::Nothing),
        "require" if settings.get("sslrootcert") == Some("system") => (&[SslMode::Require], Check::Name),
        // As in psql, a file of authorities turns `require` into `verify-ca`.
        "require" if settings.file("sslrootcert", ROOT_FILE).exists() => {
            (&[SslMode::Require], Check::Authority)
        }
        "require" | "no-verify" => (&[SslMode::Require], Check::Nothing),
        "verify-ca" => (&[SslMode::Require], Check::Authority),
        "verify-full" => (&[SslMode::Require], Check::Name),
        other => {
            return Err(DatabaseError::usage(format!(
                "sslmode must be disable, allow, prefer, require, verify-ca or verify-full, but is {other:?}"
            )));
        }
    };
    let identity = if mode == "disable" { None } else { identity(settings)? };
    Ok((modes, MakeRustlsConnect::new(config(settings, check, identity)?)))
}

/// Returns `sslmode`, or the mode of the parameter `ssl` if that demands more.
fn mode(settings: &Settings) -> &str {
    let default = if settings.get("sslrootcert") == Some("system") { "verify-full" } else { "prefer" };
    match (settings.get("sslmode").unwrap_or(default), settings.get("ssl")) {
        ("disable" | "allow" | "prefer" | "require" | "no-verify", Some(stricter)) => stricter,
        ("verify-ca", Some("verify-full")) => "verify-full",
        (mode, _) => mode,
    }
}

fn config(
    settings: &Settings,
    check: Check,
    identity: Option<CertifiedKey>,
) -> Result<ClientConfig, DatabaseError> {
    let verifier = match settings.get("sslrootcert") {
        _ if check == Check::Nothing => Verifier::new(check, Vec::new()),
        // Anybody can get a certificate from a public authority, so only the name proves something.
        Some("system") => Verifier::new(Check::Name, rustls_native_certs::load_native_certs().certs).public(),
        _ => Verifier::new(check, certificates("sslrootcert", &settings.file("sslrootcert", ROOT_FILE))?),
    };
    let versions = match settings.get("ssl_min_protocol_version") {
        Some("TLSv1.3") => &[&rustls::version::TLS13],
        _ => rustls::ALL_VERSIONS,
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(versions)
        .map_err(|error| DatabaseError::usage(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    Ok(match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    })
}

/// Returns the client's certificate with its key, if there is one.
fn identity(settings: &Settings) -> Result<Option<CertifiedKey>, DatabaseError> {
    let file = settings.file("sslcert", ".postgresql/postgresql.crt");
    if !file.exists() {
        return Ok(None);
    }
    let key_file = settings.file("sslkey", ".postgresql/postgresql.key");
    let key =
        PrivateKeyDer::from_pem_file(&key_file).map_err(|error| unreadable("sslkey", &key_file, error))?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key)
        .map_err(|error| unreadable("sslkey", &key_file, error))?;
    Ok(Some(CertifiedKey::new(certificates("sslcert", &file)?, key)))
}

fn certificates(keyword: &str, file: &Path) -> Result<Vec<CertificateDer<'static>>, DatabaseError> {
    match CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(found) if found.is_empty() => Err(unreadable(keyword, file, "it has no certificate in PEM")),
        found => found.map_err(|error| unreadable(keyword, file, error)),
    }
}

fn unreadable(keyword: &str, file: &Path, error: impl std::fmt::Display) -> DatabaseError {
    DatabaseError::usage(format!("could not read the {keyword} {}: {error}", file.display()))
}
