//! Checks the certificate of a PostgreSQL server, or of a store for buckets.
//!
//! rustls follows the rules of the web. Many private certificates break them, and psql and the AWS CLI accept these: they are
//! their own authority, have version 1, or have the host only as their common name. So they pass here as well, but only if
//! `sslrootcert` or `AWS_CA_BUNDLE` contains the certificate itself or its direct issuer.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::{Certificate, Version};

/// How much of the certificate is checked. Each level includes the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    Nothing,
    Authority,
    Name,
}

#[derive(Debug)]
pub(crate) struct Verifier {
    check: Check,
    roots: RootCertStore,
    /// The roots for which the rules of psql apply.
    private_roots: Vec<Certificate>,
    algorithms: WebPkiSupportedAlgorithms,
}

#[allow(
    deprecated,
    reason = "the nodes use ring as well, and these servers need no post-quantum key exchange"
)]
pub(crate) fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

impl Verifier {
    pub(crate) fn new(check: Check, authorities: Vec<CertificateDer<'static>>) -> Self {
        let private_roots = authorities.iter().filter_map(|der| parse(der).ok()).collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities);
        let algorithms = provider().signature_verification_algorithms;
        Self { check, roots, private_roots, algorithms }
    }

    /// Adds authorities for which only the rules of the web apply.
    pub(crate) fn with_public(mut self, authorities: Vec<CertificateDer<'static>>) -> Self {
        self.roots.add_parsable_certificates(authorities);
        self
    }

    /// Applies only the rules of the web.
    pub(crate) fn public(self) -> Self {
        Self { private_roots: Vec::new(), ..self }
    }

    fn is_trusted_directly(&self, certificate: &Certificate, now: UnixTime) -> bool {
        let is_version_1 = certificate.tbs_certificate().version() == Version::V1;
        let mut roots = self.private_roots.iter().filter(|root| is_valid(root, now));
        is_valid(certificate, now)
            && roots.any(|root| root == certificate || (is_version_1 && self.has_issued(root, certificate)))
    }

    fn has_issued(&self, root: &Certificate, certificate: &Certificate) -> bool {
        let signed = certificate.tbs_certificate();
        let signature = certificate.signature().raw_bytes();
        signed.issuer() == root.tbs_certificate().subject()
            && signed.to_der().is_ok_and(|message| has_signed(root, self.algorithms.all, &message, signature))
    }

    fn has_common_name(&self, certificate: &Certificate, name: &ServerName<'_>) -> bool {
        let signed = certificate.tbs_certificate();
        let common_name = signed.subject().common_name().ok().flatten();
        !self.private_roots.is_empty()
            && matches!(signed.get_extension::<SubjectAltName>(), Ok(None))
            && common_name.is_some_and(|common| common.value().eq_ignore_ascii_case(&name.to_str()))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = parse(der)?;
        let for_web = || ParsedCertificate::try_from(der).map_err(|_| CertificateError::UnknownIssuer);
        if self.check != Check::Nothing && !self.is_trusted_directly(&certificate, now) {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &for_web()?,
                &self.roots,
                intermediates,
                now,
                algorithms,
            )?;
        }
        if self.check == Check::Name && !self.has_common_name(&certificate, name) {
            verify_server_name(&for_web().map_err(|_| CertificateError::NotValidForName)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut schemes = self.algorithms.mapping.iter();
        let (_, algorithms) =
            schemes.find(|(scheme, _)| *scheme == signed.scheme).ok_or(CertificateError::BadSignature)?;
        if !has_signed(&parse(der)?, algorithms, message, signed.signature()) {
            return Err(CertificateError::BadSignature.into());
        }
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(&parse(der)?).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse(der: &CertificateDer<'_>) -> Result<Certificate, CertificateError> {
    Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)
}

fn is_valid(certificate: &Certificate, now: UnixTime) -> bool {
    let validity = certificate.tbs_certificate().validity();
    let (from, until) = (validity.not_before.to_unix_duration(), validity.not_after.to_unix_duration());
    (from.as_secs()..=until.as_secs()).contains(&now.as_secs())
}

fn public_key(certificate: &Certificate) -> Option<SubjectPublicKeyInfoDer<'static>> {
    Some(certificate.tbs_certificate().subject_public_key_info().to_der().ok()?.into())
}

fn has_signed(
    signer: &Certificate,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Some(key) = public_key(signer) else { return false };
    let Ok(key) = webpki::RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}
