//! Makes Ed25519 signatures with the fastest library that runs on this processor.
//!
//! The leader signs each grant of an HTTP client while later log entries wait. graviola needs less than half of ring's time for
//! that, but runs only on newer processors. Ed25519 uses no random numbers, so both libraries make the same signatures.

use ring::signature::{Ed25519KeyPair, KeyPair};

pub(super) enum SigningKey {
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    Fast(graviola::signing::eddsa::Ed25519SigningKey),
    Portable(Ed25519KeyPair),
}

impl SigningKey {
    pub(super) fn new(secret: &[u8; 32]) -> Self {
        #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
        if graviola::util::is_cpu_supported() {
            let key = graviola::signing::eddsa::Ed25519SigningKey::from_bytes(secret);
            return Self::Fast(key.expect("any 32 bytes are a valid seed"));
        }
        Self::portable(secret)
    }

    pub(super) fn portable(secret: &[u8; 32]) -> Self {
        Self::Portable(Ed25519KeyPair::from_seed_unchecked(secret).expect("any 32 bytes are a valid seed"))
    }

    pub(super) fn public(&self) -> [u8; 32] {
        match self {
            #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
            Self::Fast(key) => key.public_key().as_bytes(),
            Self::Portable(key) => key.public_key().as_ref().try_into().expect("a public key has 32 bytes"),
        }
    }

    pub(super) fn sign(&self, message: &[u8]) -> [u8; 64] {
        match self {
            #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
            Self::Fast(key) => key.sign(message),
            Self::Portable(key) => key.sign(message).as_ref().try_into().expect("a signature has 64 bytes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    /// The lengths end at each position of SHA-512's blocks.
    #[test]
    fn nodes_with_different_processors_make_the_same_signatures() {
        let mut message = Vec::new();
        for length in 0..700 {
            let secret: [u8; 32] = Sha256::digest(&message).into();
            let (chosen, portable) = (SigningKey::new(&secret), SigningKey::portable(&secret));
            assert_eq!(chosen.public(), portable.public());
            assert_eq!(chosen.sign(&message), portable.sign(&message), "{length} bytes");
            message.push(secret[0]);
        }
    }
}
