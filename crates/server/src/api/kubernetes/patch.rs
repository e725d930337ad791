//! Applies the body of a `PATCH` to a Lease. The result is the Lease that a `PUT` with the same meaning would send.
//!
//! Unlike a `PUT`, a patch can leave out the holder and the version. A node must not renew or release a hold for an unknown
//! writer, so such a patch must show in another way which hold it means.

use axum::http::StatusCode;
use json_patch::jsonptr::Pointer;
use json_patch::{AddOperation, PatchOperation, ReplaceOperation, TestOperation, merge};
use serde_json::{Map, Value, json};

use super::Status;
use super::body::{self, Format, WantedLease};
use crate::api::input;

const HOLDER: &str = "/spec/holderIdentity";
const SECONDS: &str = "/spec/leaseDurationSeconds";
const ACQUIRE_TIME: &str = "/spec/acquireTime";
const RENEW_TIME: &str = "/spec/renewTime";
const VERSION: &str = "/metadata/resourceVersion";
/// An elector needs about six operations. Each can copy a text as large as the body.
const OPERATIONS_MAX: usize = 64;
/// The longest path in a Lease has four parts. A much longer one could nest objects until the stack overflows.
const PATH_PARTS_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum PatchType {
    /// A list of operations (RFC 6902).
    Json,
    /// A partial Lease (RFC 7386). A strategic merge differs only for lists, and a node stores none.
    Merge,
    /// Like `Merge`, but it also creates a Lease. A node doesn't track which manager owns a field.
    Apply,
}

impl PatchType {
    pub(in crate::api) fn of(media_type: &str) -> Result<Self, Status> {
        match media_type.to_ascii_lowercase().as_str() {
            "application/json-patch+json" => Ok(Self::Json),
            "application/merge-patch+json" | "application/strategic-merge-patch+json" => Ok(Self::Merge),
            "application/apply-patch+yaml" => Ok(Self::Apply),
            _ => Err(Status::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "the header Content-Type of a patch must be application/json-patch+json, application/merge-patch+json, \
                 application/strategic-merge-patch+json or application/apply-patch+yaml",
            )),
        }
    }
}

pub(in crate::api) enum Patch {
    Operations(Vec<PatchOperation>),
    Fields(Value),
}

impl Patch {
    pub(in crate::api) fn decode(patch_type: PatchType, bytes: &[u8]) -> Result<Self, Status> {
        let malformed = |why: String| Status::bad_request(format!("could not read the patch: {why}"));
        let value: Value = input::parse_json(bytes).map_err(malformed)?;
        if patch_type != PatchType::Json {
            return check_fields(&value).map(|()| Self::Fields(value));
        }
        let operations: Vec<PatchOperation> =
            serde_json::from_value(value).map_err(|why| malformed(why.to_string()))?;
        if operations.len() > OPERATIONS_MAX {
            let count = operations.len();
            return Err(Status::invalid(format!(
                "a patch can have {OPERATIONS_MAX} operations, but has {count}"
            )));
        }
        Ok(Self::Operations(operations))
    }

    /// Returns the Lease that the writer wants. `is_by_holder` gets the current holder, and says whether the headers or the
    /// query show that the request comes from it.
    pub(in crate::api) fn apply(
        &self,
        current: &Value,
        is_by_holder: impl Fn(&str) -> bool,
    ) -> Result<WantedLease, Status> {
        let mut lease = current.clone();
        match self {
            Self::Fields(fields) => merge(&mut lease, fields),
            Self::Operations(operations) => operations.iter().try_for_each(|each| apply(each, &mut lease))?,
        }
        if !self.names(HOLDER) && !self.names(RENEW_TIME) {
            return Err(Status::invalid(
                "a patch must set holderIdentity or renewTime, because Palisade stores no labels or annotations",
            ));
        }
        // fabric8 releases with a holder of `null`, which its serializer leaves out. Only its release has both these fields.
        if !self.names(HOLDER)
            && self.names(ACQUIRE_TIME)
            && self.names(SECONDS)
            && lease.pointer(SECONDS) == Some(&json!(1))
        {
            merge(&mut lease, &json!({ "spec": { "holderIdentity": null } }));
        }
        let names_version = self.names(VERSION) && !text(&lease, VERSION).is_empty();
        if text(&lease, VERSION).is_empty() {
            merge(&mut lease, &json!({ "metadata": { "resourceVersion": text(current, VERSION) } }));
        }
        let wanted = body::decode(Format::Json, lease.to_string().as_bytes())?;
        let holder = text(current, HOLDER);
        if holder.is_empty() {
            self.check_for_free_lease(&wanted)?;
        } else if !names_version && !self.names_writer(&wanted, holder) && !is_by_holder(holder) {
            return Err(Status::conflict(format!(
                "the Lease is held by {holder:?}; its holder must send holderIdentity, resourceVersion, or its identity as \
                 fieldManager"
            )));
        }
        Ok(wanted)
    }

    fn check_for_free_lease(&self, wanted: &WantedLease) -> Result<(), Status> {
        if !self.names(HOLDER) {
            // The writer would take a success for a renewal.
            return Err(Status::conflict("the Lease is free; set holderIdentity to acquire it"));
        }
        if !wanted.identity().is_empty() && !self.names(SECONDS) {
            return Err(Status::invalid("a patch that acquires a Lease must set leaseDurationSeconds"));
        }
        Ok(())
    }

    /// Returns whether the patch says who writes it. A release only does so if it tests the holder first.
    fn names_writer(&self, wanted: &WantedLease, holder: &str) -> bool {
        let tests_holder = |each: &PatchOperation| matches!(each, PatchOperation::Test(test) if test.path == HOLDER && test.value == holder);
        (self.names(HOLDER) && !wanted.identity().is_empty())
            || matches!(self, Self::Operations(operations) if operations.iter().any(tests_holder))
    }

    /// Returns whether the patch sets, removes or tests the field at this path.
    fn names(&self, path: &str) -> bool {
        match self {
            Self::Fields(fields) => fields.pointer(path).is_some(),
            Self::Operations(operations) => operations.iter().any(|each| {
                path.strip_prefix(each.path().as_str())
                    .and_then(|rest| value_of(each).pointer(rest))
                    .is_some()
            }),
        }
    }
}

fn value_of(operation: &PatchOperation) -> &Value {
    match operation {
        PatchOperation::Add(AddOperation { value, .. })
        | PatchOperation::Replace(ReplaceOperation { value, .. })
        | PatchOperation::Test(TestOperation { value, .. }) => value,
        PatchOperation::Remove(_) | PatchOperation::Copy(_) | PatchOperation::Move(_) => &Value::Null,
    }
}

/// Unlike `json_patch::patch`, this treats a missing field like `null`. A node doesn't store every field, so one that the writer
/// expects can be missing.
fn apply(operation: &PatchOperation, lease: &mut Value) -> Result<(), Status> {
    let path = operation.path();
    let invalid = || Status::invalid(format!("{:?} is not the path of a field in a Lease", path.as_str()));
    if !(1..=PATH_PARTS_MAX).contains(&path.count()) {
        return Err(invalid());
    }
    let value = match operation {
        PatchOperation::Test(test) => return compare(test, lease),
        PatchOperation::Copy(copy) => source(&copy.from, lease)?.clone(),
        PatchOperation::Move(moved) => source(&moved.from, lease)?.take(),
        other => value_of(other).clone(),
    };
    path.assign(lease, value).map(drop).map_err(|_| invalid())
}

/// Refuses objects and lists, because each copy of one could double the size of the Lease.
fn source<'a>(from: &Pointer, lease: &'a mut Value) -> Result<&'a mut Value, Status> {
    let found = lease.pointer_mut(from.as_str()).filter(|value| value.is_string() || value.is_number());
    found.ok_or_else(|| Status::invalid("`from` must be the path of a text or a number in the Lease"))
}

fn compare(test: &TestOperation, lease: &Value) -> Result<(), Status> {
    let path = test.path.as_str();
    let is_equal = match lease.pointer(path) {
        Some(found) => *found == test.value,
        None => test.value.is_null() || test.value == "",
    };
    is_equal
        .then_some(())
        .ok_or_else(|| Status::conflict(format!("the test of {path:?} failed; read the Lease again")))
}

fn check_fields(patch: &Value) -> Result<(), Status> {
    if !patch.is_object() {
        return Err(Status::bad_request("a patch of this type must be a JSON object"));
    }
    let objects = [patch, &patch["spec"]].into_iter().filter_map(Value::as_object);
    match objects.flat_map(Map::keys).find(|key| key.starts_with('$')) {
        Some(key) => {
            Err(Status::invalid(format!("Palisade doesn't support the directive {key:?} in a patch")))
        }
        None => Ok(()),
    }
}

fn text<'a>(lease: &'a Value, path: &str) -> &'a str {
    lease.pointer(path).and_then(Value::as_str).unwrap_or_default()
}
