//! Turns a context into the TLS settings and the `Authorization` header of a connection.

use std::fmt;

use palisade_host::SharedNet;
use palisade_host::tls::{Certificate, ClientTls};
use parking_lot::Mutex;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::connection::context::{Context, ContextError, ContextInUse, read_text};

/// The TLS settings and the access token of one connection. Invariant: there is only an access token if there is TLS.
#[derive(Clone)]
pub(crate) struct Credentials {
    tls: Option<ClientTls>,
    authorization: Option<AsciiMetadataValue>,
    /// If set, a node with another token base refuses the call.
    pub(crate) token_base: Option<u64>,
}

impl Credentials {
    /// Builds the credentials of a context, and reads the certificate, key and token files that it names.
    fn of(context: &Context) -> Result<Self, ContextError> {
        let certificate = match (&context.certificate_file, &context.key_file, &context.authority) {
            (None, None, _) => None,
            (Some(chain), Some(key), Some(_)) => {
                Some(Certificate::from_pem(&read_text(chain)?, &read_text(key)?).map_err(invalid)?)
            }
            _ => return Err(invalid("a certificate needs `certificate_file`, `key_file` and `authority`")),
        };
        let server_name = context.server_name.as_deref();
        let tls =
            context.authority.as_ref().map(|pem| ClientTls::new(pem, server_name, certificate.as_ref()));
        Ok(Self {
            tls: tls.transpose().map_err(invalid)?,
            authorization: context.access_token()?.as_deref().map(bearer).transpose()?,
            token_base: None,
        })
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns a network whose connections use the TLS settings, if there are any.
    pub(crate) fn over(&self, net: SharedNet) -> SharedNet {
        match &self.tls {
            Some(tls) => tls.over(net),
            None => net,
        }
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.authorization {
            request.metadata_mut().insert("authorization", value.clone());
        }
        if let Some(token_base) = self.token_base {
            request.metadata_mut().insert(palisade_proto::TOKEN_BASE_HEADER, token_base.into());
        }
        Ok(request)
    }
}

fn bearer(token: &str) -> Result<AsciiMetadataValue, ContextError> {
    let mut value = AsciiMetadataValue::try_from(format!("Bearer {token}")).map_err(invalid)?;
    // This keeps the value out of the debug messages of the HTTP libraries.
    value.set_sensitive(true);
    Ok(value)
}

fn invalid(reason: impl ToString) -> ContextError {
    ContextError::Invalid(reason.to_string())
}

/// Reads the credentials again for each connection, so that a renewed context needs no restart.
pub(crate) struct CredentialSource {
    origin: ContextInUse,
    last_valid: Mutex<Credentials>,
}

impl fmt::Debug for CredentialSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialSource").field("origin", &self.origin).finish_non_exhaustive()
    }
}

impl CredentialSource {
    pub(crate) fn new(origin: ContextInUse) -> Result<Self, ContextError> {
        Ok(Self { last_valid: Mutex::new(Credentials::of(&origin.context)?), origin })
    }

    /// Returns the current credentials. A file can be incomplete while it is replaced. Then this returns the last valid ones.
    pub(crate) fn load(&self) -> Credentials {
        let loaded = match &self.origin.path {
            Some(path) => Context::read(path).and_then(|context| Credentials::of(&context)),
            None => Credentials::of(&self.origin.context),
        };
        let mut last_valid = self.last_valid.lock();
        match loaded {
            Ok(credentials) => *last_valid = credentials,
            Err(error) => {
                tracing::warn!(%error, "could not load the context again; using its earlier content")
            }
        }
        last_valid.clone()
    }

    /// Returns the words for the context in error messages, with its path if it has one.
    pub(crate) fn describe(&self) -> String {
        match &self.origin.path {
            Some(path) => format!("the context {}", path.display()),
            None => "the context".to_owned(),
        }
    }
}
