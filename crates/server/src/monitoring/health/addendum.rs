//! The part of a node's status that `NodeStatusResponse` can't carry, because a released message gains no fields. It travels as
//! JSON in the metadata of the response, which earlier releases ignore.

use serde::{Deserialize, Serialize};
use tonic::metadata::{MetadataMap, MetadataValue};

const HEADER: &str = "palisade-status-bin";
/// Each text is cut off here, so that the header stays below the limit of 16 KiB.
const TEXT_BYTES_MAX: usize = 1_000;

/// A field has its default value if the node's release doesn't send it.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Addendum {
    /// The most disk space that the node's log and snapshots can need.
    pub(crate) disk_bytes_max: u64,
    /// Names a damaged file of the log.
    pub(crate) log_damage: String,
    pub(crate) can_repair_log: bool,
    pub(crate) log_repairs: u64,
    /// What is wrong with the file of the cluster key.
    pub(crate) invalid_key: String,
    /// What is wrong with the files of the admin's certificates.
    pub(crate) invalid_certificate: String,
    /// Why clients can't use the address that the node gives them.
    pub(crate) client_address: String,
}

impl Addendum {
    pub(crate) fn attach_to(mut self, metadata: &mut MetadataMap) {
        for text in [
            &mut self.log_damage,
            &mut self.invalid_key,
            &mut self.invalid_certificate,
            &mut self.client_address,
        ] {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        metadata
            .insert_bin(HEADER, MetadataValue::from_bytes(&serde_json::to_vec(&self).unwrap_or_default()));
    }

    pub(crate) fn of(metadata: &MetadataMap) -> Self {
        let json = metadata.get_bin(HEADER).and_then(|value| value.to_bytes().ok());
        json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }
}
