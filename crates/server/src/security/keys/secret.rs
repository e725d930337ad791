//! One secret of the cluster key, and the keys that are derived from it with HKDF-SHA256.

use palisade_core::ids::ClusterId;
use ring::{hkdf, hmac};
use zeroize::Zeroizing;

use super::authority::Authority;
use crate::security::signer::Signer;

pub(super) type SecretBytes = Zeroizing<[u8; 32]>;

pub(super) struct Secret {
    /// 1 for the first secret of a cluster. Each rotation adds 1.
    pub(super) number: u32,
    pub(super) bytes: SecretBytes,
    /// 8 hexadecimal digits that identify the secret without revealing it.
    pub(super) id: String,
    pub(super) access_tokens: hmac::Key,
    /// The key for the MAC with which a node proves to its peers that it has the cluster key.
    pub(super) node_proofs: hmac::Key,
    pub(super) signer: Signer,
    pub(super) client_authority: Authority,
    pub(super) peer_authority: Authority,
}

impl Secret {
    /// Derives all keys. The texts that are passed to `derive` must never change, because existing contexts and sequencers depend
    /// on them.
    pub(super) fn new(cluster: ClusterId, number: u32, bytes: SecretBytes) -> Self {
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, &cluster.0).extract(&*bytes);
        let derive = |purpose: &str| {
            let mut key = SecretBytes::default();
            let info = [b"palisade 1 ", purpose.as_bytes()];
            let filled = extracted.expand(&info, hkdf::HKDF_SHA256).and_then(|output| output.fill(&mut *key));
            filled.expect("HKDF-SHA256 can produce 32 bytes");
            key
        };
        let id = base16ct::lower::encode_string(&derive("id")[..4]);
        let authority = |port: &str| {
            // One in 4 billion derived values is too large for a P-256 key. In that case, derive another one.
            let mut attempts = (0..).map(|attempt| derive(&format!("{port} authority {attempt}")));
            let name = format!("Palisade {port} authority {id}");
            attempts.find_map(|key| Authority::new(&name, &key)).expect("an endless search finds a valid key")
        };
        Self {
            number,
            bytes,
            access_tokens: hmac::Key::new(hmac::HMAC_SHA256, &*derive("access tokens")),
            node_proofs: hmac::Key::new(hmac::HMAC_SHA256, &*derive("node proofs")),
            signer: Signer::new(&derive("sequencers")),
            client_authority: authority("client"),
            peer_authority: authority("peer"),
            id,
        }
    }
}
