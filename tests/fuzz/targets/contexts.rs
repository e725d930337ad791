//! Parses the files of contexts.

use std::collections::BTreeSet;
use std::path::Path;

use palisade_client::{Context, ContextError};
use palisade_host::input::decode_text;
use serde_json::{Value, json};

use super::Accepted;

const PATH: &str = "/contexts/fuzz.json";
const SECRET: &str = "7f3a91c2";

pub(super) fn run(input: &[u8]) -> Accepted {
    let text = decode_text(input).ok()?;
    let context = Context::parse(&text, Path::new(PATH)).map_err(|error| check_error(&text, &error)).ok()?;
    let endpoints: BTreeSet<_> = context.endpoints.iter().collect();
    assert_eq!(endpoints.len(), context.endpoints.len(), "an endpoint is repeated");
    assert!(!endpoints.iter().any(|endpoint| endpoint.contains([',', ' ', '\r', '\n'])), "{endpoints:?}");
    let authority = context.authority.as_deref().unwrap_or_default();
    assert!(!authority.contains("-----BEGIN PRIVATE KEY"), "the authority keeps a private key");
    // With `token_file`, this would read any file of the machine.
    if context.token_file.is_none()
        && let Ok(Some(token)) = context.access_token()
    {
        assert!(context.authority.is_some(), "the access token would be sent without TLS");
        assert!(!token.contains([' ', '\r', '\n']), "the access token can add a header");
    }
    // Each reading removes one scheme from an endpoint, so invalid endpoints can change.
    let again = Context::parse(&context.to_json(), Path::new(PATH)).expect("the library's own file");
    assert!(Context { endpoints: context.endpoints.clone(), ..again } == context, "{}", context.to_json());
    Some(())
}

fn check_error(text: &str, error: &ContextError) {
    assert!(matches!(error, ContextError::Read { .. }), "wrong kind of error: {error:?}");
    let document: Value = serde_json::from_str(text).unwrap_or_default();
    if document["token"].to_string().contains(SECRET) && text.matches(SECRET).count() == 1 {
        assert!(!error.to_string().contains(SECRET), "the error shows the access token: {error}");
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let section = |label| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
    let (authority, key) = (section("CERTIFICATE"), section("PRIVATE KEY"));
    let token = format!("{SECRET}.{}", "x".repeat(100));
    let documents = [
        json!({ "endpoints": ["https://a:7170/", "b:7170, [::1]:7170"], "authority": authority, "token": token }),
        json!({ "endpoints": [], "authority": key + &authority, "server_name": "a", "key_file": "../key" }),
        json!({ "endpoints": ["http://a:1", "a:2"], "token_file": "token", "certificate_file": "/c" }),
    ];
    let utf16 = format!("\u{feff}{}", documents[0]).encode_utf16().flat_map(u16::to_be_bytes).collect();
    documents.iter().map(|document| document.to_string().into()).chain([utf16]).collect()
}
