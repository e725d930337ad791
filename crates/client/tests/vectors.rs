//! Checks that this client calculates the local lease (how long it relies on a session) like the clients of the other
//! languages. They all test against the expected values in `clients/vectors.json`.
//!
//! A test in `src/wire.rs` checks the section `answers`. The other sections are for the clients that use HTTP.

use std::time::Duration;

use palisade_client::ClientConfig;
use palisade_client::deadline::LocalLease;
use palisade_client::host::Moment;

#[test]
fn default_local_lease_matches_the_vectors() {
    let vectors: serde_json::Value =
        serde_json::from_str(include_str!("../../../clients/vectors.json")).expect("JSON");
    let cases = vectors["lease"]["cases"].as_array().expect("a list");
    assert!(!cases.is_empty());
    let (config, sent) = (ClientConfig::new(["a:1"]), Moment::from_nanos(5_000_000_000));
    for case in cases {
        let millis = |field: &str| case[field].as_u64().expect("a number");
        let lease = LocalLease::new(Duration::from_millis(millis("ttl_ms")), config.drift, config.margin);
        for (field, time) in [
            ("safe_ms", lease.deadline(sent).since(sent)),
            ("first_safe_ms", lease.initial_deadline(sent).since(sent)),
            ("renew_ms", lease.keepalive_interval()),
        ] {
            assert_eq!(time.as_millis(), u128::from(millis(field)), "{field} of {case}");
        }
    }
}
