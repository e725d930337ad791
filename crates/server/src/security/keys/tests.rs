//! Tests of the key file and of access tokens. `tests/cluster/security` tests the certificates with real nodes.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use palisade_core::ids::Principal;
use palisade_host::{Host, SystemEntropy};
use tempfile::TempDir;

use super::*;

#[test]
fn a_key_file_is_private_and_is_never_overwritten() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("cluster.key");
    let key = ClusterKey::generate(&Host::system());
    key.create(&path).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o600);
    assert!(matches!(ClusterKey::generate(&Host::system()).create(&path), Err(KeyError::Exists(_))));
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    let read = ClusterKey::read(&path).unwrap();
    assert_eq!((read.authority(), read.root_token()), (key.authority(), key.root_token()));

    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    key.replace(&path).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o640);
}

#[test]
fn altered_access_tokens_are_rejected() {
    let key = ClusterKey::generate(&Host::system());
    let principal = Principal::new("orders.worker").unwrap();
    let token = key.issue_token(&principal, 7);
    let claims = TokenClaims { principal, generation: 7, key_id: key.key_ids().remove(0) };
    assert_eq!(key.verify_token(&token), Some(claims));
    let foreign = ClusterKey::generate_for(key.cluster_id(), &Host::system()).root_token();
    let (as_root, later) = (token.replace("orders.worker.7", "root.0"), token.replace(".7.", ".8."));
    for altered in [&as_root, &later, &foreign, &token[..token.len() - 3], "pal1.root.0.", ""] {
        assert_eq!(key.verify_token(altered), None, "{altered}");
    }
}

#[test]
fn neighboring_steps_of_a_rotation_accept_each_other() {
    let first = ClusterKey::generate(&Host::system());
    let mut key = first.clone();
    for step in [RotationStep::Add, RotationStep::Switch, RotationStep::Drop] {
        assert_eq!(key.next_step(), step);
        let before = key.clone();
        key.rotate(&SystemEntropy);
        assert!(key.verify_token(&before.root_token()).is_some(), "{step:?}");
        assert!(before.verify_token(&key.root_token()).is_some(), "{step:?}");
    }
    assert_eq!(key.verify_token(&first.root_token()), None);
    assert_eq!((key.cluster_id(), key.key_ids().len()), (first.cluster_id(), 1));
}

/// If this fails, an upgrade would lock out all clients. The values were computed with Python's `hmac`.
#[test]
fn derived_keys_stay_the_same() {
    let keys = [serde_json::json!({ "id": "b346daf8", "number": 1, "secret": "A".repeat(43) })];
    let file = serde_json::json!({ "cluster_id": "01".repeat(16), "created": "", "keys": keys });
    let key = ClusterKey::parse(&file.to_string(), "cluster.key".as_ref()).unwrap();
    assert_eq!(key.root_token(), "pal1.root.0.UNr8JW5DdWazfkwlf9RkSuTpNYuEk2esovj6rFlOaNE");
}

#[test]
fn the_file_keeps_the_latest_64_retired_keys() {
    let mut key = ClusterKey::generate(&Host::system());
    for rotation in 1..=65 {
        for _ in 0..3 {
            key.rotate_keeping_holders(&SystemEntropy, rotation);
        }
    }
    let mut file = Vec::new();
    key.write_to(&mut file).unwrap();
    let read = ClusterKey::parse(&String::from_utf8(file).unwrap(), "cluster.key".as_ref()).unwrap();
    assert_eq!(read.public_keys(), key.public_keys());
    assert!(read.retired.iter().map(|key| key.retired_at).eq((2..=65).rev()));
}

#[test]
fn another_kind_of_file_is_named_in_the_error() {
    for (text, kind) in [("-----BEGIN PRIVATE KEY-----", "a PEM file"), (r#"{"endpoints": []}"#, "a context")]
    {
        let error = ClusterKey::parse(text, "cluster.key".as_ref()).unwrap_err().to_string();
        assert!(error.contains(kind), "{error}");
    }
}
