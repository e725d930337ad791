//! Appends the token of a sequencer to a fenced file. It has the names of the release 6f68d71, so it compiles with both releases.

use std::error::Error;

use palisade_core::holding::Holding;
use palisade_fence::adapters::file::FileResource;
use palisade_fence::guard::{Guard, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::verifier::Verifier;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [path, cluster, keys, sequencer] = &arguments[..] else { return Err("PATH CLUSTER JWKS SEQUENCER".into()) };
    let holder = Verifier::new(cluster.parse()?, KeySet::from_jwks(keys)?).verify(sequencer)?;
    let file = if std::fs::exists(path)? { FileResource::open(path)? } else { FileResource::create(path)? };
    let guard = Guard::new(file, Scope::new(cluster.parse()?, holder.lock().clone()));
    Ok(guard.write(&holder, |file| file.append(format!("{}\n", holder.token()).as_bytes()))?)
}
