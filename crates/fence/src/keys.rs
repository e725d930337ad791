//! Reads the cluster's public keys from a JWKS document. They verify sequencers, the signed proofs of grants.
//!
//! You fetch the document yourself, for example from `/.well-known/jwks.json` of any node. [`KeyRefresh`] repeats this
//! regularly, and after [`FenceError::UnknownKey`](crate::error::FenceError::UnknownKey).

mod refresh;

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ed25519_dalek::VerifyingKey;
use palisade_core::ids::KeyId;
use palisade_core::sequencer_text;
use serde::Deserialize;
use sha2::{Digest, Sha256};

pub use self::refresh::{AGE_MAX, KeyRefresh, PAUSE, RefreshTiming};

/// Maximum size of a JWKS document in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 64 * 1_024;
/// Maximum number of keys in a document, including those of other types.
pub const KEYS_MAX: usize = 256;

/// The public keys of a cluster, by key ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(BTreeMap<KeyId, VerifyingKey>);

/// The reason why a JWKS document or a key was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The document is longer than [`DOCUMENT_BYTES_MAX`].
    #[error("the key document has {0} bytes, but the maximum is {DOCUMENT_BYTES_MAX}")]
    TooLong(usize),
    /// The document has more keys than [`KEYS_MAX`].
    #[error("the key document has {0} keys, but the maximum is {KEYS_MAX}")]
    TooMany(usize),
    /// The text is not a JSON document with a list of `keys`.
    #[error("this is not a JWKS document: {0}")]
    Document(String),
    /// The ID or the bytes of an Ed25519 key are invalid, or the key is weak, which means that anybody could forge its
    /// signatures.
    #[error("key {0:?} is not a usable Ed25519 public key")]
    Key(String),
    /// Two different keys have the same ID.
    #[error("the key document has two different keys with the ID {0:?}")]
    Repeated(String),
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Jwk>,
}

// Other fields are ignored. In particular, `alg` must not choose the algorithm that verifies signatures.
#[derive(Deserialize)]
struct Jwk {
    kty: Option<String>,
    crv: Option<String>,
    r#use: Option<String>,
    kid: Option<String>,
    x: Option<String>,
}

/// Returns the ID of a public key, which is its thumbprint (RFC 7638).
pub fn key_id(public: &[u8; 32]) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(sequencer_text::thumbprint_input(public)))
}

impl KeySet {
    /// Reads a JWKS document. Ignores keys of other types, for other uses, and without an ID. It also ignores
    /// invalid and weak keys, so that one of them doesn't make a resource reject every holder.
    pub fn from_jwks(document: &str) -> Result<Self, KeyError> {
        if document.len() > DOCUMENT_BYTES_MAX {
            return Err(KeyError::TooLong(document.len()));
        }
        let document: Document =
            serde_json::from_str(document).map_err(|error| KeyError::Document(error.to_string()))?;
        if document.keys.len() > KEYS_MAX {
            return Err(KeyError::TooMany(document.keys.len()));
        }
        let mut keys = Self::default();
        for key in document.keys {
            let is_ed25519 = key.kty.as_deref() == Some("OKP") && key.crv.as_deref() == Some("Ed25519");
            let is_for_signatures = key.r#use.as_deref().is_none_or(|purpose| purpose == "sig");
            let Some(kid) = key.kid.filter(|_| is_ed25519 && is_for_signatures) else { continue };
            let public = key.x.and_then(|x| URL_SAFE_NO_PAD.decode(x).ok()?.try_into().ok());
            let Some(public) = public else { continue };
            if let Err(repeated @ KeyError::Repeated(_)) = keys.insert(&kid, &public) {
                return Err(repeated);
            }
        }
        Ok(keys)
    }

    /// Creates a set from public keys. Their thumbprints become the IDs.
    pub fn of<'a>(public: impl IntoIterator<Item = &'a [u8; 32]>) -> Result<Self, KeyError> {
        let mut keys = Self::default();
        public.into_iter().try_for_each(|public| keys.insert(&key_id(public), public))?;
        Ok(keys)
    }

    fn insert(&mut self, kid: &str, public: &[u8; 32]) -> Result<(), KeyError> {
        let unusable = || KeyError::Key(kid.to_owned());
        let id = KeyId::new(kid).map_err(|_| unusable())?;
        let key = VerifyingKey::from_bytes(public).map_err(|_| unusable())?;
        // With a weak key, anybody can make signatures that are valid for almost every message.
        if key.is_weak() {
            return Err(unusable());
        }
        match self.0.insert(id, key) {
            Some(other) if other != key => Err(KeyError::Repeated(kid.to_owned())),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the keys as a JWKS document.
    pub fn to_jwks(&self) -> String {
        sequencer_text::jwks(self.0.iter().map(|(id, key)| (id, key.as_bytes())))
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the set has no keys. Then no sequencer can be verified.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, kid: &str) -> Option<&VerifyingKey> {
        self.0.get(&KeyId::new(kid).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The example public key (the field `x` of its JWK) and its thumbprint, from RFC 8037, appendix A.2 and A.3.
    const X: &str = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
    const THUMBPRINT: &str = "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k";

    fn public() -> [u8; 32] {
        URL_SAFE_NO_PAD.decode(X).unwrap().try_into().unwrap()
    }

    #[test]
    fn key_id_is_the_thumbprint() {
        assert_eq!(key_id(&public()), THUMBPRINT);
    }

    #[test]
    fn key_set_can_be_read_from_its_own_document() {
        let keys = KeySet::of([&public()]).unwrap();
        assert!(keys.get(THUMBPRINT).is_some());
        assert!(keys.get("other").is_none());
        assert_eq!(KeySet::from_jwks(&keys.to_jwks()), Ok(keys));
    }

    #[test]
    fn keys_of_other_types_and_uses_are_ignored() {
        let document = format!(
            r#"{{"keys":[{{"kty":"RSA","kid":"a","n":"AQAB"}},{{"kty":"OKP","crv":"X25519","kid":"b","x":"{X}"}},
            {{"kty":"OKP","crv":"Ed25519","use":"enc","kid":"c","x":"{X}"}},{{"kty":"OKP","crv":"Ed25519","x":"{X}"}},
            {{"kty":"OKP","crv":"Ed25519","kid":"mine","x":"{X}","note":1}}],"more":true}}"#
        );
        let keys = KeySet::from_jwks(&document).unwrap();
        assert_eq!(keys.len(), 1);
        assert!(keys.get("mine").is_some());
    }

    #[test]
    fn unusable_keys_are_skipped_and_long_documents_rejected() {
        let key = |kid: &str, x: &str| format!(r#"{{"kty":"OKP","crv":"Ed25519","kid":"{kid}","x":"{x}"}}"#);
        let document = |x: &str| format!(r#"{{"keys":[{},{}]}}"#, key("k", x), key(THUMBPRINT, X));
        // The neutral element of the curve. As a key, it is weak.
        let identity = URL_SAFE_NO_PAD.encode({
            let mut point = [0; 32];
            point[0] = 1;
            point
        });
        for bad in ["", "AAAA", &format!("{X}="), &identity] {
            assert_eq!(KeySet::from_jwks(&document(bad)), KeySet::of([&public()]), "{bad}");
        }
        assert!(matches!(KeySet::from_jwks("[]"), Err(KeyError::Document(_))));
        assert!(matches!(KeySet::from_jwks(&" ".repeat(DOCUMENT_BYTES_MAX + 1)), Err(KeyError::TooLong(_))));
        let many = format!(r#"{{"keys":[{}]}}"#, vec!["{}"; KEYS_MAX + 1].join(","));
        assert_eq!(KeySet::from_jwks(&many), Err(KeyError::TooMany(KEYS_MAX + 1)));
    }

    #[test]
    fn two_keys_with_the_same_id_are_rejected() {
        let other = URL_SAFE_NO_PAD.encode(ed25519_dalek::SigningKey::from_bytes(&[7; 32]).verifying_key());
        let document = format!(
            r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"k","x":"{X}"}},
            {{"kty":"OKP","crv":"Ed25519","kid":"k","x":"{other}"}}]}}"#
        );
        assert_eq!(KeySet::from_jwks(&document), Err(KeyError::Repeated("k".into())));
    }
}
