//! Reads the bodies of Kubernetes' Leases, as JSON, as protobuf and as patches.

use palisade_core::ids::LockName;
use palisade_server::decoders::{Lease, json_lease, patched_lease, protobuf_lease};
use serde_json::{Value, json};

use super::Accepted;

const NAMESPACE: &str = "team";
const PREFIX: &str = "kube/team/";
const MAGIC: &[u8] = b"k8s\0";

const PATCH_TYPES: [&str; 3] =
    ["application/json-patch+json", "application/merge-patch+json", "application/apply-patch+yaml"];

pub(super) fn run(input: &[u8]) -> Accepted {
    let patched = PATCH_TYPES.map(|media_type| patch(media_type, input));
    whole(input).or(patched.into_iter().flatten().next())
}

fn patch(media_type: &str, input: &[u8]) -> Accepted {
    let apply = |spec: Value| {
        let current = json!({ "metadata": { "name": "a", "resourceVersion": "17" }, "spec": spec });
        let patched = patched_lease(NAMESPACE, &current, media_type, input);
        patched.map_err(|status| assert!(matches!(status, 400 | 409 | 422), "{status}")).ok()
    };
    let free = apply(json!({ "leaseDurationSeconds": 1 })).inspect(check);
    let held = apply(json!({ "holderIdentity": "pod-1", "leaseDurationSeconds": 15, "renewTime": "now" }))
        .inspect(check);
    free.or(held).map(drop)
}

fn whole(input: &[u8]) -> Accepted {
    let read = if input.starts_with(MAGIC) { protobuf_lease } else { json_lease };
    let lease =
        read(NAMESPACE, input).map_err(|status| assert!(matches!(status, 400 | 422), "{status}")).ok()?;
    check(&lease);
    Some(())
}

fn check(lease: &Lease) {
    // With a slash, two Leases could share a lock.
    let name = lease.lock.strip_prefix(PREFIX).expect("the lock is in the namespace of the path");
    assert!(!name.is_empty() && !name.contains('/') && LockName::new(&lease.lock).is_ok(), "{lease:?}");
    assert_eq!(json_lease(NAMESPACE, &to_json(lease)).as_ref(), Ok(lease));
    assert_eq!(protobuf_lease(NAMESPACE, &to_protobuf(lease)).as_ref(), Ok(lease));
}

fn to_json(lease: &Lease) -> Vec<u8> {
    let name = &lease.lock[PREFIX.len()..];
    let document = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": { "name": name, "namespace": NAMESPACE, "resourceVersion": lease.version, "labels": {} },
        "spec": { "holderIdentity": lease.identity, "leaseDurationSeconds": lease.seconds, "renewTime": null },
    });
    document.to_string().into()
}

/// Uses the field numbers of Kubernetes, and none of the server's declarations.
fn to_protobuf(lease: &Lease) -> Vec<u8> {
    let kind = [field(1, "coordination.k8s.io/v1"), field(2, "Lease")].concat();
    let metadata = [field(1, &lease.lock[PREFIX.len()..]), field(3, NAMESPACE), field(6, &lease.version)];
    let spec = [field(1, &lease.identity), vec![2 << 3], varint(lease.seconds as u64), field(4, [8, 1])];
    let body = [field(1, metadata.concat()), field(2, spec.concat())].concat();
    [MAGIC, &field(1, kind), &field(2, body)].concat()
}

/// Encodes a field that has a length.
fn field(number: u8, value: impl AsRef<[u8]>) -> Vec<u8> {
    [&[number << 3 | 2], &varint(value.as_ref().len() as u64)[..], value.as_ref()].concat()
}

fn varint(number: u64) -> Vec<u8> {
    match number {
        ..0x80 => vec![number as u8],
        _ => [vec![number as u8 | 0x80], varint(number >> 7)].concat(),
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let lease = |name, version: &str, identity: &str, seconds| Lease {
        lock: format!("{PREFIX}{name}"),
        version: version.into(),
        identity: identity.into(),
        seconds,
    };
    let leases = [lease("scheduler.v1", "17", "pod-é", 15), lease("a", "", "", -1)];
    let patches = [
        json!({ "metadata": { "resourceVersion": "17" }, "spec": { "holderIdentity": null, "renewTime": "later" } }),
        json!([
            { "op": "test", "path": "/spec/holderIdentity", "value": "pod-1" },
            { "op": "copy", "from": "/spec/renewTime", "path": "/spec/acquireTime" },
            { "op": "move", "from": "/spec/acquireTime", "path": "/metadata/annotations/a~1b" },
            { "op": "replace", "path": "/spec/leaseDurationSeconds", "value": 1 },
            { "op": "remove", "path": "/spec/holderIdentity" },
        ]),
        json!([{ "op": "add", "path": "/spec", "value": { "holderIdentity": "b", "leaseDurationSeconds": 9 } }]),
    ];
    let bodies = leases.iter().flat_map(|lease| [to_json(lease), to_protobuf(lease)]);
    bodies.chain(patches.map(|patch| patch.to_string().into_bytes())).collect()
}
