//! Tests of signed sequencers.

use palisade_core::command::{
    Acquire, AcquirePart, Bootstrap, ClusterVersion, Command, Envelope, HoldOptions, LockDelay, Member,
    OpenSession, Wait,
};
use palisade_core::ids::{
    ClientName, ClusterId, ClusterName, Incarnation, KeyHash, LockName, LogIndex, Millis, NodeId, NodeName,
    Principal, RequestNumber, SessionId, WallTime,
};
use palisade_core::limits::Limits;
use palisade_core::mode::Mode;
use palisade_core::token::TokenBase;

use super::*;

const NODE: NodeId = NodeId(7);
pub(super) const CLUSTER: ClusterId = ClusterId([1; 16]);

fn signer() -> (Signer, KeySet) {
    let signer = Signer::new(&[5; 32]);
    let keys = KeySet::new(CLUSTER, [&signer]);
    (signer, keys)
}

fn apply(table: &mut LockTable, command: Command) -> LogIndex {
    let index = LogIndex(table.header().applied.0 + 1);
    table
        .apply(index, &Envelope { wall: WallTime(1_700_000_000_000_000), node: NODE, command, caller: None });
    index
}

fn bootstrapped() -> LockTable {
    let mut table = LockTable::new();
    let bootstrap = Bootstrap {
        cluster: CLUSTER,
        name: ClusterName::new("test").expect("a valid name"),
        incarnation: Incarnation([2; 16]),
        limits: Limits::default(),
        token_base: TokenBase::default(),
        version: ClusterVersion::CURRENT,
        members: vec![Member { node: NODE, name: NodeName::new("a").expect("a valid name") }],
    };
    apply(&mut table, Command::Bootstrap(bootstrap));
    table
}

/// Returns the sequencer of a held lock.
pub(super) fn held_sequencer() -> Sequencer {
    table_with_hold().1
}

fn table_with_hold() -> (LockTable, Sequencer) {
    let mut table = bootstrapped();
    let open = OpenSession {
        key: KeyHash([3; 32]),
        principal: Principal::anonymous(),
        client: ClientName::new("billing-3").expect("a valid name"),
        ttl: Millis(10_000),
    };
    let session = SessionId(apply(&mut table, Command::OpenSession(open)).0);
    let part = AcquirePart {
        lock: LockName::new("orders/7").expect("a valid name"),
        mode: Mode::Exclusive,
        capacity: 1,
        slots: 1,
        delay: LockDelay::Default(Millis(15_000)),
        fenced_by: Vec::new(),
    };
    let acquire = Acquire {
        session,
        number: Some(RequestNumber(1)),
        first_incomplete: RequestNumber(0),
        parts: vec![part],
        wait: Wait::Try,
        task: None,
        options: HoldOptions::default(),
    };
    apply(&mut table, Command::Acquire(acquire));
    let acquisition = AcquisitionId { session, number: RequestNumber(1) };
    let mut sequencers = sequencers(&table, acquisition);
    assert_eq!(sequencers.len(), 1);
    (table, sequencers.remove(0))
}

#[test]
fn the_key_id_is_the_standard_thumbprint() {
    // RFC 8037, appendices A.1 and A.3.
    let secret = URL_SAFE_NO_PAD.decode("nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A").expect("base64");
    let signer = Signer::new(&secret.try_into().expect("32 bytes"));
    assert_eq!(signer.id.as_str(), "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k");
}

#[test]
fn a_sequencer_describes_the_hold() {
    let sequencer = held_sequencer();
    // The token base is 0, and the third log entry granted the lock.
    assert_eq!((sequencer.cluster, sequencer.token.get(), sequencer.grant_index), (CLUSTER, 3, 3));
    assert_eq!((sequencer.lock.as_str(), sequencer.client.as_str()), ("orders/7", "billing-3"));
    assert_eq!(sequencer.granted_at, WallTime(1_700_000_000_000_000));
}

#[test]
fn a_signed_sequencer_is_verified_and_cached() {
    let (signer, keys) = signer();
    let sequencer = held_sequencer();
    let verifier = SequencerVerifier::new(16);
    let text = signer.sign(&sequencer);
    assert_eq!(verifier.recall(&text, &keys), None);
    let verified = verifier.verify(&text, &keys).expect("a valid sequencer");
    assert_eq!(verified, Verified { sequencer, key: signer.id.clone() });
    assert_eq!(verifier.recall(&text, &keys), Some(verified));
}

#[test]
fn an_unknown_key_has_its_own_error() {
    let (signer, _) = signer();
    let result = SequencerVerifier::new(16).verify(&signer.sign(&held_sequencer()), &KeySet::default());
    assert_eq!(result, Err(SequencerError::UnknownKey(signer.id.as_str().to_owned())));
}

#[test]
fn cached_sequencer_is_invalid_once_its_key_is_removed() {
    let (signer, keys) = signer();
    let sequencer = held_sequencer();
    let verifier = SequencerVerifier::new(16);
    let text = signer.sign(&sequencer);
    assert!(verifier.verify(&text, &keys).is_ok());
    assert!(matches!(verifier.verify(&text, &KeySet::default()), Err(SequencerError::UnknownKey(_))));
}

#[test]
fn altered_sequencers_are_rejected() {
    let (signer, keys) = signer();
    let sequencer = held_sequencer();
    let verifier = SequencerVerifier::new(16);
    let forged = |text: &str| matches!(verifier.verify(text, &keys), Err(SequencerError::Forged(_)));
    let text = signer.sign(&sequencer);
    let (input, signature) = text.rsplit_once('.').expect("three parts");
    let (header, _) = input.split_once('.').expect("two parts");

    // Claims with a higher token, with the signature of the original claims.
    let higher = Sequencer {
        token: palisade_core::token::Token::new(1 << 40).expect("a valid token"),
        ..sequencer.clone()
    };
    let other = signer.sign(&higher);
    let other_claims = other.split('.').nth(1).expect("claims");
    assert!(forged(&format!("{header}.{other_claims}.{signature}")));
    // An incomplete signature, and no text at all.
    assert!(forged(&text[..text.len() - 4]));
    assert!(forged(""));

    // Another algorithm and another purpose, both signed with the valid key.
    for (alg, typ) in [("none", SEQUENCER_TYPE), (ALGORITHM, palisade_core::sequencer::FLOOR_TYPE)] {
        let kid = signer.id.as_str().to_owned();
        let header = SequencerHeader { alg: alg.to_owned(), typ: typ.to_owned(), kid };
        let input = sequencer_text::unsigned(&header, &SequencerClaims::from(&sequencer));
        let signature = signer.key.sign(input.as_bytes());
        assert!(forged(&sequencer_text::attach(&input, &signature)), "{alg} {typ}");
    }

    // Another cluster.
    assert!(forged(&signer.sign(&Sequencer { cluster: ClusterId([9; 16]), ..sequencer })));
}

#[test]
fn another_key_with_the_same_id_is_rejected() {
    let (signer, keys) = signer();
    let sequencer = held_sequencer();
    let forger = Signer { key: SigningKey::new(&[6; 32]).into(), ..signer };
    let result = SequencerVerifier::new(16).verify(&forger.sign(&sequencer), &keys);
    assert!(matches!(result, Err(SequencerError::Forged(_))), "{result:?}");
}

#[test]
fn the_cache_is_limited_and_keeps_used_sequencers() {
    let (signer, keys) = signer();
    let sequencer = held_sequencer();
    let verifier = SequencerVerifier::new(4);
    let text = |number| {
        let acquisition = AcquisitionId { number: RequestNumber(number), ..sequencer.acquisition };
        signer.sign(&Sequencer { acquisition, ..sequencer.clone() })
    };
    // Sequencer 1 is looked up again after each new one, so it must stay in the cache.
    for number in 1..=20 {
        assert!(verifier.verify(&text(number), &keys).is_ok());
        assert!(verifier.recall(&text(1), &keys).is_some(), "{number}");
    }
    let known = Vec::from_iter((1..=20).filter(|number| verifier.recall(&text(*number), &keys).is_some()));
    assert_eq!(known, [1, 18, 19, 20]);
}

#[test]
fn the_public_keys_are_a_jwks_document() {
    let (signer, keys) = signer();
    let document: serde_json::Value = serde_json::from_str(&keys.jwks()).expect("the JSON is valid");
    let key = &document["keys"][0];
    assert_eq!((key["kid"].as_str(), key["crv"].as_str()), (Some(signer.id.as_str()), Some("Ed25519")));
    assert_eq!(key["x"].as_str(), Some(URL_SAFE_NO_PAD.encode(signer.public).as_str()));
}

#[test]
fn a_retired_key_is_valid_only_for_earlier_grants() {
    let (signer, keys) = signer();
    let (table, sequencer) = table_with_hold();
    let text = signer.sign(&sequencer);
    let remaining = KeySet::new(CLUSTER, []);
    let retired_at = |index| remaining.clone().with_retired(&keys.retire_missing(&remaining, index));
    let verifier = SequencerVerifier::new(16);
    assert!(verifier.verify(&text, &retired_at(sequencer.grant_index)).is_ok());
    assert!(!is_granted_after(&table, sequencer.acquisition, sequencer.grant_index));
    assert_eq!(retired_at(sequencer.grant_index).jwks(), remaining.jwks());

    let earlier = sequencer.grant_index - 1;
    assert!(matches!(verifier.verify(&text, &retired_at(earlier)), Err(SequencerError::UnknownKey(_))));
    assert!(is_granted_after(&table, sequencer.acquisition, earlier));
}

#[tokio::test]
async fn a_full_verification_queue_refuses_until_it_drains() {
    let (signer, keys) = signer();
    let keys = std::sync::Arc::new(keys);
    let queue = VerificationQueue::new(SequencerVerifier::new(16), Some(1));
    let mut texts = vec!["forged".to_owned(); 20];
    texts[7] = signer.sign(&held_sequencer());
    let verify = || queue.verify(texts.clone(), keys.clone());

    let (first, second) = tokio::join!(verify(), verify());
    let first = first.unwrap();
    assert_eq!(Vec::from_iter((0..20).filter(|at| first[*at].is_ok())), [7]);
    assert_eq!(second, None);
    assert_eq!(verify().await, Some(first));
}

/// 0.3.0 counted requests, with a default of 64, and 0.4.0 counted sequencers, with a default of 4,096.
#[tokio::test]
async fn the_verification_queue_admits_what_each_release_did() {
    let keys = std::sync::Arc::new(signer().1);
    for (limit, size, admitted) in [
        (None, 256, 64),
        (None, 1, 4_096),
        (None, 10, 410),
        (Some(8), 256, 8),
        (Some(100), 256, 100),
        (Some(8), 1, 8),
    ] {
        let queue = VerificationQueue::new(SequencerVerifier::new(16), limit);
        let requests = (0..=admitted).map(|_| queue.verify(vec![String::new(); size], keys.clone()));
        // Nothing is verified before this task yields, and a dropped request keeps its place until then.
        let refused = requests.map(|request| futures_util::FutureExt::now_or_never(request).is_some());
        assert_eq!(
            Vec::from_iter(refused),
            [vec![false; admitted], vec![true]].concat(),
            "{limit:?}, {size}"
        );
    }
}
