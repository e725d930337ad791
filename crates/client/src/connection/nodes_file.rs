//! Saves what a client has learned about its cluster, for later processes: the addresses of the members, and the token base,
//! which identifies the newest incarnation. `known_nodes.rs` explains how they are used.
//!
//! The file is next to the context file and has the suffix `.nodes`. The client doesn't write to the context file itself,
//! because it could overwrite an access token that an admin has just renewed.

use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::connection::context::{Context, ContextInUse, folder_of};

#[derive(Debug)]
pub(crate) struct NodesFile {
    context: Context,
    context_path: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Content {
    members: Vec<String>,
    token_base: u64,
    /// The endpoints and the certificate authority that the context had when this file was written. If they differ now, the
    /// context may point to another cluster, and `read` ignores the saved members or the token base.
    endpoints: Vec<String>,
    authority: Option<String>,
}

impl NodesFile {
    /// Returns `None` if the context wasn't loaded from a file.
    pub(crate) fn of(in_use: &ContextInUse) -> Option<Self> {
        Some(Self { context_path: in_use.path.clone()?, context: in_use.context.clone() })
    }

    /// Returns the saved members and the token base. The list is empty, or the token base is 0, if that value may belong to
    /// another cluster. `None` if the file is missing or damaged, or if it has another owner than the context file.
    pub(crate) fn read(&self) -> Option<(Vec<String>, u64)> {
        let path = Context::nodes_file(&self.context_path);
        // In a shared folder, another user could create this file and choose where the client connects.
        if path.symlink_metadata().ok()?.uid() != self.context_path.metadata().ok()?.uid() {
            return None;
        }
        let content: Content = serde_json::from_str(&palisade_host::input::read_text(&path).ok()?).ok()?;
        // The token bases of two clusters can't be compared, so the saved one only counts if the cluster is certainly the same.
        // A different authority means another cluster or a rotated key. Without an authority, nothing identifies the cluster.
        let is_same_cluster = content.authority.is_some() && content.authority == self.context.authority;
        let members = if content.endpoints == self.context.endpoints { content.members } else { Vec::new() };
        Some((members, if is_same_cluster { content.token_base } else { 0 }))
    }

    /// Replaces the file in one step, unless another process has saved a newer incarnation.
    pub(crate) fn write(&self, members: &[String], token_base: u64) -> io::Result<()> {
        if self.read().is_some_and(|(_, saved)| saved > token_base) {
            return Ok(());
        }
        let Context { endpoints, authority, .. } = self.context.clone();
        let content = Content { members: members.to_vec(), token_base, endpoints, authority };
        let mut file = tempfile::NamedTempFile::new_in(folder_of(&self.context_path))?;
        file.write_all(&serde_json::to_vec_pretty(&content)?)?;
        file.persist(Context::nodes_file(&self.context_path))?;
        Ok(())
    }
}

impl Context {
    /// Returns where [`Discovery::Saved`](crate::Discovery::Saved) keeps the members for the context at this path.
    pub fn nodes_file(context: &Path) -> PathBuf {
        let mut path = context.as_os_str().to_owned();
        path.push(".nodes");
        path.into()
    }
}

impl ContextInUse {
    /// Returns the endpoints of the context, followed by the other members that are saved next to it.
    pub fn known_endpoints(&self) -> Vec<String> {
        let (mut members, _) = NodesFile::of(self).and_then(|file| file.read()).unwrap_or_default();
        members.retain(|member| !self.context.endpoints.contains(member));
        [self.context.endpoints.clone(), members].concat()
    }
}
