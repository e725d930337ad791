//! Compiles the proto files with a pure Rust compiler, so that no `protoc` is needed.

use std::path::Path;
use std::{env, fs};

use prost::Message;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=palisade");
    let files = [
        "palisade/v1/lock_service.proto",
        "palisade/raft/v1/peer.proto",
        "palisade/raft/v1/relay.proto",
        "palisade/raft/v1/state.proto",
    ];
    let descriptors = protox::compile(files, [env::var("CARGO_MANIFEST_DIR")?])?;
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("palisade.bin"), descriptors.encode_to_vec())?)
}
