//! Recognizes the data of the release 6f68d71, which this program can't read.
//!
//! That release also called its format version 1, so the version byte doesn't tell the two apart. Its identity record
//! does: it has an incarnation of 16 bytes, where today's has a token base and a flag. Bytes that decode as one of the
//! two records never decode as the other, because their lengths differ.

use palisade_core::ids::{ClusterId, ClusterName, NodeId, NodeName};
use serde::Deserialize;

/// The identity record of 6f68d71. Its fields must never change.
#[derive(Debug, Deserialize)]
pub(crate) struct EarlierIdentity {
    _node: NodeId,
    _name: NodeName,
    _cluster: ClusterName,
    /// `None` until the node had applied the bootstrap of the cluster.
    pub(crate) cluster_id: Option<ClusterId>,
    _incarnation: Option<[u8; 16]>,
}

#[cfg(test)]
mod tests {
    use palisade_core::token::TokenBase;

    use super::*;
    use crate::codec::{seal, unseal};
    use crate::engine::Identity;

    #[test]
    fn an_identity_decodes_only_in_its_own_format() {
        let (name, cluster) = (NodeName::new("n1").expect("valid"), ClusterName::new("test").expect("valid"));
        for cluster_id in [None, Some(ClusterId([7; 16]))] {
            let earlier = seal(&(NodeId(5), &name, &cluster, cluster_id, cluster_id.map(|_| [1_u8; 16])));
            assert_eq!(unseal(&earlier, "it").map(|found: EarlierIdentity| found.cluster_id), Ok(cluster_id));
            assert!(unseal::<Identity>(&earlier, "it").is_err());
            for has_joined in [false, true] {
                let token_base = cluster_id.and(TokenBase::new(1));
                let new = Identity::new(NodeId(5), name.clone(), cluster.clone());
                let current = seal(&Identity { cluster_id, token_base, has_joined, ..new });
                assert!(unseal::<EarlierIdentity>(&current, "it").is_err());
            }
        }
    }
}
