//! A certificate authority whose key is derived from the cluster key.
//!
//! Its signatures are deterministic (RFC 6979), so every node computes the same CA certificate, byte for byte. The authority uses
//! P-256, because some TLS libraries reject Ed25519 certificates.

use p256::ecdsa::signature::Signer;
use p256::ecdsa::{Signature, SigningKey};
use palisade_host::tls::Certificate;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SanType, SignatureAlgorithm, date_time_ymd,
};
use zeroize::Zeroizing;

use super::error::KeyError;

pub(super) struct Authority {
    params: CertificateParams,
    key: SigningKey,
    /// The public key as an uncompressed point.
    public: Vec<u8>,
}

impl Authority {
    /// Returns `None` if `key` isn't a valid private key.
    pub(super) fn new(name: &str, key: &[u8; 32]) -> Option<Self> {
        let key = SigningKey::from_slice(key).ok()?;
        let public = key.verifying_key().to_sec1_point(false).as_bytes().to_vec();
        let mut params = params(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Some(Self { params, key, public })
    }

    /// Returns the self-signed certificate of this authority in PEM format.
    pub(super) fn certificate(&self) -> String {
        self.certificate_signed_by(self)
    }

    /// Returns a certificate for this authority that `issuer` has signed, in PEM format.
    pub(super) fn certificate_signed_by(&self, issuer: &Self) -> String {
        let signed = self.params.signed_by(self, &Issuer::from_params(&issuer.params, issuer));
        signed.expect("the parameters of an authority are valid").pem()
    }

    /// Issues a certificate for a node, with a new random key. `intermediates` is appended to the certificate chain. It is in PEM
    /// format, and may be empty.
    pub(super) fn issue(&self, names: Vec<SanType>, intermediates: &str) -> Result<Certificate, KeyError> {
        let mut params = params("Palisade node");
        params.subject_alt_names = names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // The default of rcgen is P-384, which would make each handshake several times slower.
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let chain = params.signed_by(&key, &Issuer::from_params(&self.params, self))?.pem() + intermediates;
        Ok(Certificate::from_pem(&chain, &Zeroizing::new(key.serialize_pem()))?)
    }
}

/// Returns the parameters of a certificate that is always valid, so that neither age nor a wrong clock stops a cluster.
fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (date_time_ymd(1970, 1, 1), date_time_ymd(9999, 12, 31));
    // Python 3.13 and other strict verifiers require this extension.
    params.use_authority_key_identifier_extension = true;
    params
}

impl PublicKeyData for Authority {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for Authority {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: Signature = self.key.sign(message);
        Ok(signature.to_der().as_bytes().to_vec())
    }
}
