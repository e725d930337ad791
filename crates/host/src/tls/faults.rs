//! Puts the failures of TLS handshakes into words, for the side that connects and for the port that accepts.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription, CertificateError, Error};

use super::issuer::Untrusted;
use crate::mismatch::NOT_A_CLIENT_PORT;

/// Why a port couldn't complete a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum HandshakeFault {
    /// The caller's certificate has expired, or isn't valid yet.
    ExpiredCertificate,
    InvalidCertificate,
    MissingCertificate,
    /// The caller doesn't accept the port's certificate.
    RejectedByCaller,
    NotTls,
    /// For example, the caller doesn't support TLS 1.3.
    Incompatible,
}

impl HandshakeFault {
    pub const ALL: &[Self] = &[
        Self::ExpiredCertificate,
        Self::InvalidCertificate,
        Self::MissingCertificate,
        Self::RejectedByCaller,
        Self::NotTls,
        Self::Incompatible,
    ];

    /// Returns `None` if the connection has just ended, as those of TCP health checks do.
    pub(super) fn of(error: &io::Error) -> Option<Self> {
        use CertificateError::{ExpiredContext, NotValidYetContext};
        let Some(error) = tls_error(error) else {
            // `PortSettings::name_in` has rejected the certificate.
            return (error.kind() == ErrorKind::InvalidData).then_some(Self::InvalidCertificate);
        };
        Some(match error {
            Error::InvalidCertificate(
                ExpiredContext { .. } | NotValidYetContext { .. } | CertificateError::Expired,
            ) => Self::ExpiredCertificate,
            Error::InvalidCertificate(_) => Self::InvalidCertificate,
            Error::NoCertificatesPresented => Self::MissingCertificate,
            Error::AlertReceived(alert) if is_about_certificate(*alert) => Self::RejectedByCaller,
            Error::InvalidMessage(_) => Self::NotTls,
            _ => Self::Incompatible,
        })
    }

    /// Returns the name for metrics and logs.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ExpiredCertificate => "expired_certificate",
            Self::InvalidCertificate => "invalid_certificate",
            Self::MissingCertificate => "missing_certificate",
            Self::RejectedByCaller => "rejected_by_caller",
            Self::NotTls => "not_tls",
            Self::Incompatible => "incompatible",
        }
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

fn is_about_certificate(alert: AlertDescription) -> bool {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateUnknown, DecryptError, UnknownCA,
        UnsupportedCertificate,
    };
    matches!(
        alert,
        BadCertificate
            | CertificateExpired
            | CertificateUnknown
            | DecryptError
            | UnknownCA
            | UnsupportedCertificate
    )
}

/// Rewords the TLS error of an outgoing connection, and keeps all others. "It" is the port that was called.
pub(super) fn for_caller(error: io::Error) -> io::Error {
    let text = match tls_error(&error) {
        Some(Error::InvalidCertificate(why)) => invalid_certificate(why),
        // Client ports accept callers without a certificate, and nodes always present one.
        Some(Error::AlertReceived(AlertDescription::CertificateRequired)) => format!("{NOT_A_CLIENT_PORT}; it has answered CertificateRequired"),
        Some(Error::AlertReceived(AlertDescription::CertificateExpired)) => {
            "it rejects the caller's certificate as expired or not valid yet; renew that certificate, or correct the clocks".to_owned()
        }
        Some(Error::AlertReceived(alert)) if is_about_certificate(*alert) => format!(
            "it rejects the caller's certificate ({alert:?}); check that a CA in its ca.crt has issued that certificate for client \
             authentication"
        ),
        Some(Error::AlertReceived(alert)) => {
            format!("it ended the TLS handshake ({alert:?}); check that this is a Palisade node, and not a proxy that terminates TLS")
        }
        Some(Error::InvalidMessage(_)) => "it runs without TLS, so it is a node with --insecure, a metrics port or another service; \
             check the address, and use TLS on both sides or on neither"
            .to_owned(),
        Some(_) | None => return error,
    };
    io::Error::new(ErrorKind::InvalidData, text)
}

fn invalid_certificate(why: &CertificateError) -> String {
    match why {
        CertificateError::Other(other) if other.0.is::<Untrusted>() => other.to_string(),
        CertificateError::ExpiredContext { .. } => {
            "its certificate has expired; renew it, or correct this machine's clock".to_owned()
        }
        CertificateError::NotValidYetContext { .. } => {
            "its certificate isn't valid yet; check the clocks".to_owned()
        }
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            "its certificate has no subject alternative names, and a common name doesn't count; issue one with the node's host name or IP \
             address in subjectAltName"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { .. } => format!(
            "{why}; connect to one of these names, set `server_name` in the context, or add the name to the node's certificate"
        ),
        _ => format!("its certificate is invalid: {}", describe(why)),
    }
}

/// Says what is wrong with a certificate, which is the "it".
pub(super) fn describe(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "no authority in ca.crt has issued it"
        }
        CertificateError::ExpiredContext { .. } => "it has expired",
        CertificateError::NotValidYetContext { .. } => "it isn't valid yet",
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "it is a CA certificate; use that CA to issue a separate one with CA:FALSE"
            }
            Some(webpki::Error::UnsupportedCertVersion) => {
                "it is an X.509 v1 certificate; issue one with subjectAltName, for example with -extfile of `openssl x509`"
            }
            _ => return other.to_string(),
        },
        other => return other.to_string(),
    };
    text.to_owned()
}

/// Like [`describe`], for any error of a certificate that this process has loaded.
pub(super) fn describe_own(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(why) => describe(why),
        Error::InconsistentKeys(_) => "it doesn't belong to the private key".to_owned(),
        other => other.to_string(),
    }
}
