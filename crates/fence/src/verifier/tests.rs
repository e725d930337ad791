//! Tests which sequencers and signed floors the `Verifier` accepts, and its cache.

use palisade_core::sequencer::FLOOR_TYPE;

use super::*;
use crate::conformance::SigningCluster;
use crate::keys::key_id;

const LOCK: &str = "orders/shard-7";

/// A sequencer that was signed with the Ed25519 key whose 32 secret bytes are all 1. Another implementation has verified it.
const KNOWN: &str = include_str!("known_sequencer.txt");

fn valid_sequencer(cluster: &SigningCluster) -> String {
    cluster.sign(&cluster.header(), &cluster.statement(LOCK, 0, Mode::Exclusive, 34))
}

#[test]
fn known_sequencer_is_still_valid() {
    let cluster = SigningCluster::new(1);
    assert_eq!(
        KNOWN.trim_end(),
        valid_sequencer(&cluster),
        "the format of sequencers must not change, because deployed resources rely on it"
    );
    let presented = cluster.verifier().verify(KNOWN.trim_end()).unwrap();
    assert_eq!(presented.statement(), &cluster.statement(LOCK, 0, Mode::Exclusive, 34));
    assert_eq!(presented.issuer(), Some("palisade:01010101010101010101010101010101"));
    assert_eq!(presented.lock().as_str(), LOCK);
    assert_eq!(presented.token().get(), 34);
    assert_eq!(presented.sequencer(), Some(KNOWN.trim_end()));
    assert!(presented.check().is_ok());
}

#[test]
fn sequencer_with_any_changed_byte_is_rejected() {
    let cluster = SigningCluster::new(1);
    let text = valid_sequencer(&cluster);
    // The cache must not accept a changed sequencer either.
    cluster.verifier().verify(&text).unwrap();
    for at in 0..text.len() {
        // Change only the lower 7 bits, so that the text stays valid UTF-8.
        for flip in (0..7).map(|bit| 1_u8 << bit) {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= flip;
            let altered = String::from_utf8(bytes).unwrap();
            assert!(cluster.verifier().verify(&altered).is_err(), "byte {at}: {altered}");
        }
        let mut shorter = text.clone();
        shorter.remove(at);
        assert!(cluster.verifier().verify(&shorter).is_err(), "without byte {at}");
    }
}

#[test]
fn unknown_key_and_invalid_signature_are_distinguished() {
    let (ours, theirs) = (SigningCluster::new(1), SigningCluster::new(2));
    let statement = ours.statement(LOCK, 0, Mode::Exclusive, 34);
    let unknown = theirs.sign(&theirs.header(), &statement);
    match ours.verifier().verify(&unknown) {
        Err(FenceError::UnknownKey { kid }) => assert_eq!(kid, theirs.header().kid),
        other => panic!("{other:?}"),
    }
    let forged = theirs.sign(&ours.header(), &statement);
    assert!(matches!(ours.verifier().verify(&forged), Err(FenceError::Forged)));
}

#[test]
fn other_types_and_algorithms_are_rejected() {
    let cluster = SigningCluster::new(1);
    let statement = cluster.statement(LOCK, 0, Mode::Exclusive, 34);
    let headers =
        [(FLOOR_TYPE, "EdDSA"), ("JWT", "EdDSA"), (SEQUENCER_TYPE, "none"), (SEQUENCER_TYPE, "HS256")];
    for (typ, alg) in headers {
        let mut header = cluster.header();
        (header.typ, header.alg) = (typ.to_owned(), alg.to_owned());
        let outcome = cluster.verifier().verify(&cluster.sign(&header, &statement));
        assert!(matches!(outcome, Err(FenceError::WrongPurpose { .. })), "{typ} {alg}: {outcome:?}");
    }
    let unsigned = valid_sequencer(&cluster).rsplit_once('.').map(|(input, _)| format!("{input}.")).unwrap();
    assert!(matches!(cluster.verifier().verify(&unsigned), Err(FenceError::Malformed(_))));
}

#[test]
fn floor_and_sequencer_are_not_interchangeable() {
    let cluster = SigningCluster::new(1);
    let floor = cluster.floor(LOCK, 0, 35);
    let verified = cluster.verifier().floor(&floor).unwrap();
    assert_eq!((verified.statement().lock.as_str(), verified.statement().floor.get()), (LOCK, 35));
    assert!(matches!(cluster.verifier().verify(&floor), Err(FenceError::WrongPurpose { .. })));
    assert!(matches!(
        cluster.verifier().floor(&valid_sequencer(&cluster)),
        Err(FenceError::WrongPurpose { .. })
    ));
    let theirs = SigningCluster::new(2).floor(LOCK, 0, 35);
    assert!(matches!(cluster.verifier().floor(&theirs), Err(FenceError::UnknownKey { .. })));
    // The key is valid, but the claims name another cluster.
    let mut other = cluster.floor_statement(LOCK, 0, 35);
    other.cluster = ClusterId([9; 16]);
    let result = cluster.verifier().floor(&cluster.sign_floor(&other));
    assert!(matches!(result, Err(FenceError::WrongCluster { .. })));
}

#[test]
fn signed_sequencer_with_invalid_claims_is_rejected() {
    let cluster = SigningCluster::new(1);
    let statement = cluster.statement(LOCK, 0, Mode::Exclusive, 34);
    // An unknown JWT claim, a repeated one, and four with invalid values.
    let alterations = [
        (r#"{"iss""#, r#"{"exp":4102444800,"iss""#),
        (r#"{"iss""#, r#"{"token":35,"iss""#),
        (r#""mode":"x""#, r#""mode":"exclusive""#),
        (r#""sub":"orders/shard-7""#, r#""sub":"""#),
        (r#""slot":0"#, r#""slot":"0""#),
        (r#""inc":"01"#, r#""inc":"zz"#),
    ];
    for (from, to) in alterations {
        let text = cluster.sign_altered(&statement, |claims| {
            assert!(claims.contains(from), "{from} in {claims}");
            claims.replacen(from, to, 1)
        });
        let outcome = cluster.verifier().verify(&text);
        assert!(matches!(outcome, Err(FenceError::Malformed(_))), "{to}: {outcome:?}");
    }
}

#[test]
fn sequencer_of_another_cluster_is_rejected() {
    let cluster = SigningCluster::new(1);
    let mut statement = cluster.statement(LOCK, 0, Mode::Exclusive, 34);
    statement.cluster = ClusterId([9; 16]);
    match cluster.verifier().verify(&cluster.sign(&cluster.header(), &statement)) {
        Err(FenceError::WrongCluster { presented, .. }) => assert_eq!(presented, issuer(ClusterId([9; 16]))),
        other => panic!("{other:?}"),
    }
}

#[test]
fn cached_sequencer_of_a_removed_key_is_rejected() {
    let cluster = SigningCluster::new(1);
    let text = valid_sequencer(&cluster);
    cluster.verifier().verify(&text).unwrap();
    let other = SigningCluster::new(2);
    let key = ed25519_dalek::SigningKey::from_bytes(&[2; 32]).verifying_key();
    assert_eq!(other.header().kid, key_id(key.as_bytes()));
    cluster.verifier().replace_keys(KeySet::of([key.as_bytes()]).unwrap());
    assert!(matches!(cluster.verifier().verify(&text), Err(FenceError::UnknownKey { .. })));
    // A different key with the same ID must not validate the cached sequencer.
    let jwks =
        KeySet::of([key.as_bytes()]).unwrap().to_jwks().replace(&other.header().kid, &cluster.header().kid);
    cluster.verifier().replace_keys(KeySet::from_jwks(&jwks).unwrap());
    assert!(matches!(cluster.verifier().verify(&text), Err(FenceError::Forged)));
}

#[test]
fn cache_is_limited_and_keeps_used_sequencers() {
    let cluster = SigningCluster::new(1);
    let key = ed25519_dalek::SigningKey::from_bytes(&[1; 32]).verifying_key();
    let keys = KeySet::of([key.as_bytes()]).unwrap();
    let held = cluster.exclusive(LOCK, 34);
    let mut cache = Cache::default();
    let digest = |number: u32| -> [u8; 32] { Sha256::digest(number.to_be_bytes()).into() };
    for number in 0..u32::try_from(3 * CACHE_MAX).unwrap() {
        cache.insert(digest(number), Arc::clone(&held.verified));
        assert!(
            cache.find(&digest(0), &keys).is_some(),
            "a used sequencer was dropped after {number} others"
        );
        assert!(cache.new.len() + cache.old.len() <= CACHE_MAX);
    }
    assert!(cache.find(&digest(1), &keys).is_none());
}

#[test]
fn rejection_affects_clones_but_not_a_new_verification() {
    let cluster = SigningCluster::new(1);
    let held = cluster.exclusive(LOCK, 34);
    let clone = held.clone();
    held.rejected(Token::new(41).unwrap());
    assert!(
        matches!(clone.check(), Err(NotHolding::Rejected { lowest_accepted, .. }) if lowest_accepted.get() == 41)
    );
    // If the same text is verified again, the result doesn't count as rejected. Its token must be compared with the high-water
    // mark again, because an admin may have reset the mark.
    assert!(cluster.exclusive(LOCK, 34).check().is_ok());
}
