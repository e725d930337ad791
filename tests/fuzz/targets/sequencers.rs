//! Verifies sequencers and signed floors, and reads the public keys for them.
//!
//! An input to repair has the header and the claims as two parts in JSON, which the target encodes and signs.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ed25519_dalek::{Signer, SigningKey};
use palisade_core::sequencer::{ALGORITHM, FLOOR_TYPE, SEQUENCER_TYPE, SequencerClaims, issuer};
use palisade_core::sequencer_text::attach;
use palisade_core::signed_floor::FloorClaims;
use palisade_fence::error::FenceError;
use palisade_fence::keys::{KeySet, key_id};
use palisade_fence::verifier::Verifier;
use serde_json::{Value, json};

use super::scenario::{CLUSTER, INCARNATION};
use super::{Accepted, RAW, REPAIRED, SEPARATOR, split_parts, split_repair, with_first};

static KEY: LazyLock<SigningKey> = LazyLock::new(|| SigningKey::from_bytes(&[7; 32]));
static KEYS: LazyLock<KeySet> = LazyLock::new(|| KeySet::of([KEY.verifying_key().as_bytes()]).unwrap());

pub(super) fn run(input: &[u8]) -> Accepted {
    let text = match split_repair(input)? {
        (true, parts) => sign(&encode(parts)),
        (false, text) => str::from_utf8(text).ok()?.to_owned(),
    };
    let verifier = Verifier::new(CLUSTER, KEYS.clone());
    let (purpose, mut verified) = match (verifier.verify(&text), verifier.floor(&text)) {
        (Ok(sequencer), Err(_)) => (SEQUENCER_TYPE, json!(SequencerClaims::from(sequencer.statement()))),
        (Err(_), Ok(floor)) => (FLOOR_TYPE, json!(FloorClaims::from(floor.statement()))),
        (Ok(_), Ok(_)) => panic!("{text} is both a sequencer and a floor"),
        (Err(first), Err(second)) => {
            [first, second].iter().for_each(check_error);
            return None;
        }
    };
    // Ed25519 is deterministic, so each signed part has only one valid text.
    let (signed, _) = text.rsplit_once('.').unwrap();
    assert_eq!(text, sign(signed), "a text that the cluster hasn't signed is accepted");
    let (header, claims) = signed.split_once('.').unwrap();
    let [header, claims] = [header, claims]
        .map(|part| serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap());
    // serde also reads a list of the values. The cluster never signs one.
    if header.is_object() && claims.is_object() {
        assert_eq!(header, header_for(purpose));
        // Hexadecimal digits can have either case.
        assert!(verified["inc"].as_str().unwrap().eq_ignore_ascii_case(claims["inc"].as_str().unwrap()));
        verified["inc"] = claims["inc"].clone();
        assert_eq!(verified, claims, "the verifier returns other claims than were signed");
    }
    Some(())
}

fn check_error(error: &FenceError) {
    use FenceError::{Forged, Malformed, UnknownKey, WrongCluster, WrongPurpose};
    let is_expected = matches!(
        error,
        Forged | Malformed(_) | UnknownKey { .. } | WrongCluster { .. } | WrongPurpose { .. }
    );
    assert!(is_expected, "wrong kind of error: {error:?}");
}

fn encode(parts: &[u8]) -> String {
    split_parts(parts).iter().map(|part| URL_SAFE_NO_PAD.encode(part)).collect::<Vec<_>>().join(".")
}

fn sign(signed: &str) -> String {
    attach(signed, &KEY.sign(signed.as_bytes()).to_bytes())
}

fn header_for(purpose: &str) -> Value {
    json!({ "alg": ALGORITHM, "typ": purpose, "kid": key_id(KEY.verifying_key().as_bytes()) })
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let (iss, inc) = (issuer(CLUSTER), INCARNATION.to_string());
    let sequencer = json!({
        "iss": iss, "inc": inc, "sub": "orders/é", "slot": 1, "mode": "s", "token": 8, "grant": 9,
        "sid": 5, "num": 2, "client": "one", "granted_at_us": 17,
    });
    let floor = json!({ "iss": iss, "inc": inc, "sub": "a", "slot": 0, "floor": 24 });
    let both_forms = |(purpose, claims): (&str, Value)| {
        let parts = [header_for(purpose), claims].map(|part| part.to_string().into_bytes()).join(SEPARATOR);
        [with_first(RAW, sign(&encode(&parts))), with_first(REPAIRED, parts)]
    };
    [(SEQUENCER_TYPE, sequencer), (FLOOR_TYPE, floor)].into_iter().flat_map(both_forms).collect()
}

/// Each key of the set must be in the document as an Ed25519 key for signatures.
pub(super) fn run_keys(input: &[u8]) -> Accepted {
    let written = KeySet::from_jwks(str::from_utf8(input).ok()?).ok()?.to_jwks();
    assert_eq!(KeySet::from_jwks(&written).expect("the library's own document").to_jwks(), written);
    // The library skips unknown fields without decoding them, so it accepts more than this parser.
    let document: Value = serde_json::from_slice(input).ok()?;
    let listed = document["keys"].as_array().filter(|keys| keys.iter().all(Value::is_object))?;
    for key in serde_json::from_str::<Value>(&written).unwrap()["keys"].as_array().unwrap() {
        let is_same = |other: &Value| {
            ["kty", "crv", "kid", "x"].iter().all(|name| other[name] == key[name])
                && (other["use"].is_null() || other["use"] == "sig")
        };
        assert!(listed.iter().any(is_same), "{key} isn't in the document");
    }
    Some(())
}

pub(super) fn key_seeds() -> Vec<Vec<u8>> {
    let other = SigningKey::from_bytes(&[8; 32]).verifying_key();
    let both = KeySet::of([KEY.verifying_key().as_bytes(), other.as_bytes()]).unwrap();
    vec![KEYS.to_jwks().into(), both.to_jwks().into()]
}
