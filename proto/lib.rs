//! Provides the proto files of Palisade in compiled form. The crate `palisade-proto` generates its types from them.

/// All files as an encoded `FileDescriptorSet`, with their comments.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/palisade.bin"));
