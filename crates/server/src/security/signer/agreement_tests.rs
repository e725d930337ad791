//! Tests that recomputing signatures accepts exactly the sequencers that `verify_strict` accepts.

use std::collections::BTreeMap;

use ed25519_dalek::hazmat::{ExpandedSecretKey, raw_sign};
use ed25519_dalek::{Signature, VerifyingKey};
use proptest::prelude::*;
use sha2::Sha512;

use super::tests::{CLUSTER, held_sequencer};
use super::*;

/// The order of Ed25519's group, with the lowest byte first.
const ORDER: [u8; 32] =
    *b"\xed\xd3\xf5\x5c\x1a\x63\x12\x58\xd6\x9c\xf7\xa2\xde\xf9\xde\x14\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x10";

/// Returns the same signature with the group's order added to its scalar. A lax verifier accepts that.
fn malleated(mut signature: [u8; 64]) -> [u8; 64] {
    let mut carry = 0;
    for (byte, order) in signature[32..].iter_mut().zip(ORDER) {
        let [low, high] = (u16::from(*byte) + u16::from(order) + carry).to_le_bytes();
        (*byte, carry) = (low, high.into());
    }
    signature
}

/// Returns a valid signature that differs from the deterministic one, as a hardware module with random nonces would make it.
fn with_other_nonce(secret: &[u8; 32], public: &VerifyingKey, input: &str) -> [u8; 64] {
    let mut expanded = ExpandedSecretKey::from(secret);
    expanded.hash_prefix[0] ^= 1;
    raw_sign::<Sha512>(&expanded, input.as_bytes(), public).to_bytes()
}

/// Returns sets in which the key of `signer` is current, the second key of a rotation, imported and retired.
fn key_sets(signer: &Signer, other: &Signer) -> [KeySet; 4] {
    let (own, others) = (KeySet::new(CLUSTER, [signer]), KeySet::new(CLUSTER, [other]));
    let imported = others.clone().with(&BTreeMap::from([(signer.id.clone(), signer.public)]));
    let retired = others.clone().with_retired(&own.retire_missing(&others, u64::MAX));
    [own, KeySet::new(CLUSTER, [other, signer]), imported, retired]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn recomputing_agrees_with_strict_verification(secrets: [[u8; 32]; 2], bit in 0..512usize, number: u32) {
        let [secret, other_secret] = secrets;
        let other = Signer::new(&other_secret);
        for key in [SigningKey::new(&secret), SigningKey::portable(&secret)] {
            let signer = Signer::with_key(key);
            let public = VerifyingKey::from_bytes(&signer.public).unwrap();
            let input_of = |sequencer| signer.header.unsigned(&SequencerClaims::from(&sequencer));
            let input = input_of(held_sequencer());
            let lock = palisade_core::ids::LockName::new(&format!("other/{number}")).unwrap();
            let tampered = input_of(Sequencer { lock, ..held_sequencer() });
            let genuine = signer.key.sign(input.as_bytes());
            let mut flipped = genuine;
            flipped[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(signer.reproduces(&input, &genuine));
            for (input, signature, is_valid) in [
                (&input, genuine, true),
                (&input, with_other_nonce(&secret, &public, &input), true),
                (&input, flipped, false),
                (&input, malleated(genuine), false),
                (&input, other.key.sign(input.as_bytes()), false),
                (&input, [0; 64], false),
                (&tampered, genuine, false),
            ] {
                let strict = public.verify_strict(input.as_bytes(), &Signature::from_bytes(&signature));
                prop_assert_eq!(strict.is_ok(), is_valid);
                for keys in key_sets(&signer, &other) {
                    let verified = SequencerVerifier::new(2).verify(&sequencer_text::attach(input, &signature), &keys);
                    prop_assert_eq!(verified.is_ok(), is_valid, "{:?}", keys);
                }
            }
        }
    }
}

#[test]
fn an_imported_key_with_the_id_of_an_own_one_is_not_recomputed() {
    let (signer, other) = (Signer::new(&[5; 32]), Signer::new(&[6; 32]));
    let keys = KeySet::new(CLUSTER, [&signer]).with(&BTreeMap::from([(signer.id.clone(), other.public)]));
    assert!(SequencerVerifier::new(2).verify(&signer.sign(&held_sequencer()), &keys).is_err());
}
